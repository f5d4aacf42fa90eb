//! Drives the operator's leader election.

use standby_operator_core::election::{Call, Holder, LeaseTimes, Verdict, evaluate};
use standby_operator_core::reconciler::limits::LEASE_RETRY_MS;

use super::OperatorEvent;
use crate::api::{ApiRequest, Purpose, Response};
use crate::time::{MS, SECOND, Time};
use crate::workload::Workload;
use crate::world::World;

impl<W: Workload> World<W> {
    /// Ends a step of the election, and schedules the next one.
    pub(super) fn schedule_election(&mut self, which: usize, after: Time) {
        self.update_monitored_host(which);
        let due = self.now + after;
        self.operators[which].election_due = Some(due);
        self.schedule_for_operator(which, after, OperatorEvent::Election(due));
    }

    pub(super) fn election_step(&mut self, which: usize, due: Time) {
        let operator = &mut self.operators[which];
        if operator.election_due != Some(due) {
            return;
        }
        operator.election_due = None;
        if operator.election.is_leader() {
            self.elect(which);
        } else {
            self.read_lease(which);
        }
    }

    fn read_lease(&mut self, which: usize) {
        let election = &self.operators[which].election;
        let limit = election.call_timeout(Call::Read, &LeaseTimes::default());
        let purpose = Purpose::ReadLease(self.operator_now(which));
        self.call(which, purpose, ApiRequest::ReadLease, limit.0);
    }

    /// Evaluates the election, and writes the Lease if it is due.
    fn elect(&mut self, which: usize) {
        let now = self.operator_now(which);
        let operator = &mut self.operators[which];
        let silent_hosts = operator.silent_host.iter().cloned().collect();
        operator.election.set_silent_hosts(silent_hosts);
        let election = &operator.election;
        let times = LeaseTimes::default();
        match evaluate(election, &operator.name, &times, now) {
            Verdict::Lost => self.leadership_lost(which),
            Verdict::Lead { wait } | Verdict::Follow { wait } => {
                self.schedule_election(which, wait.0);
            }
            Verdict::Acquire | Verdict::AcquireEarly | Verdict::Renew => {
                let over = operator.lease_version;
                let request =
                    ApiRequest::WriteLease(over, operator.name.clone(), election.duration(&times));
                let limit = election.call_timeout(Call::Write, &times);
                self.call(which, Purpose::WriteLease(now), request, limit.0);
            }
        }
    }

    /// Stands in for the Lease's annotation, which the simulated API server does not store.
    fn holder_in(&self, answer: &Response) -> Option<Holder> {
        let Response::Lease(Some((name, ..))) = answer else {
            return None;
        };
        let holder = self
            .operators
            .iter()
            .find(|operator| operator.name == *name)?;
        self.profile.early_takeover.then(|| Holder {
            host: format!("h{}", holder.host),
            renew_every: LeaseTimes::default().renew_every,
        })
    }

    /// Suspends a leader that may yet resume. Any other starts again without its state.
    fn leadership_lost(&mut self, which: usize) {
        let now = self.operator_now(which);
        let operator = &mut self.operators[which];
        if operator.election.suspend(&operator.name, now) {
            operator.leading = false;
            self.note(|| format!("operator {which} is suspended"));
            self.fail_actor_calls(which);
            self.wake(which);
            return self.schedule_election(which, 0);
        }
        self.report.leadership_lost += 1;
        let again = self.rng.between(SECOND, 3 * SECOND);
        self.kill_operator(which, Some(again));
    }

    pub(super) fn on_election_response(
        &mut self,
        which: usize,
        purpose: Purpose,
        answer: Response,
    ) {
        let now = self.operator_now(which);
        let times = LeaseTimes::default();
        let described = self.holder_in(&answer);
        let operator = &mut self.operators[which];
        let name = operator.name.clone();
        match (purpose, answer) {
            (Purpose::ReadLease(sent), Response::Lease(lease)) => {
                operator.election.record_read(&times, sent, now);
                operator.lease_version = lease.as_ref().map(|(.., version)| *version);
                if let Some((holder, duration, version)) = lease {
                    operator
                        .election
                        .observe(&holder, &version.to_string(), duration, now);
                    operator.election.observe_holder(described);
                }
                return self.elect(which);
            }
            (Purpose::WriteLease(sent), Response::Written(version)) => {
                let was_suspended = operator.election.is_suspended();
                operator
                    .election
                    .record_write(&name, &version.to_string(), &times, sent, now);
                operator.lease_version = Some(version);
                if was_suspended {
                    operator.leading = true;
                    self.note(|| format!("operator {which} resumes"));
                    self.report.leadership_resumed += 1;
                    self.wake(which);
                } else if !operator.leading {
                    operator.leading = true;
                    if let Some(actor) = &mut operator.actor {
                        actor.take_over();
                    }
                    self.note(|| format!("operator {which} becomes the leader"));
                    self.report.leadership_acquired += 1;
                    self.wake(which);
                }
            }
            // Either another operator wrote the Lease, or the response to our own write was lost.
            (Purpose::WriteLease(_), Response::Conflict) if operator.election.is_leader() => {
                self.read_lease(which);
                return;
            }
            (Purpose::ReadLease(_), Response::Timeout) => {
                operator.election.record_timeout(Call::Read, now);
            }
            (Purpose::WriteLease(_), Response::Timeout) => {
                operator.election.record_timeout(Call::Write, now);
            }
            _ => {}
        }
        let operator = &self.operators[which];
        match evaluate(&operator.election, &name, &times, self.operator_now(which)) {
            Verdict::Lost => self.leadership_lost(which),
            Verdict::Lead { wait } => {
                self.schedule_election(which, wait.0);
            }
            Verdict::Renew => {
                self.schedule_election(which, LEASE_RETRY_MS * MS);
            }
            _ if operator.election.is_suspended() => {
                self.schedule_election(which, LEASE_RETRY_MS * MS);
            }
            _ => self.schedule_election(which, times.retry_every.0),
        }
    }
}
