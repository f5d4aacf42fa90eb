//! Leader election on a Lease: the shell around [`standby_operator_core::lease`]. Every write carries
//! the version it is based on; every wait is on our own monotonic clock.

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use kube::api::{Api, PostParams};
use standby_core::Micros;
use standby_operator_core::lease::{Call, Election, LeaseTimes, Verdict, evaluate};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::clock::Clock;
use crate::http::Readiness;
use crate::k8s::call::{ApiError, Lane, insist, within};
use crate::limits::{LEASE_RETRY_MS, ms};

/// What readiness says of the election.
pub const TOPIC: &str = "election";

/// What this replica stands for election with.
pub struct Candidate {
    /// The leases of the operator's namespace.
    pub leases: Api<Lease>,
    /// The lease's name.
    pub name: String,
    /// Our name.
    pub identity: String,
    /// The times.
    pub times: LeaseTimes,
    /// The clock.
    pub clock: Clock,
    /// Told why this replica can not stand, or leads no more.
    pub readiness: Arc<Readiness>,
}

/// How an election ended.
#[derive(Debug, PartialEq, Eq)]
pub enum Ended {
    /// Leadership was lost: everything that began with it must end.
    Lost,
    /// We were told to stop, and let go of the lease if we held it.
    Stopped,
}

impl Candidate {
    /// Takes part until leadership is lost or `stop`. `leading` becomes true when we lead.
    pub async fn run(self, leading: watch::Sender<bool>, stop: CancellationToken) -> Ended {
        let mut election = Election::default();
        let mut lease: Option<Lease> = None;
        loop {
            let turn = self.turn(&mut election, &mut lease, &leading);
            let Some(wait) = turn.await else {
                let why = "leadership was lost, and this replica begins anew: the lease was taken, or not renewed";
                self.readiness.wait(TOPIC, why);
                return Ended::Lost;
            };
            tokio::select! {
                () = tokio::time::sleep(ms(wait.as_millis())) => {}
                () = stop.cancelled() => {
                    if election.is_leader() {
                        self.release(&election, lease).await;
                    }
                    return Ended::Stopped;
                }
            }
        }
    }

    /// One look and, where due, one write, within what is left of our own time if we lead. None:
    /// leadership is lost.
    async fn turn(
        &self,
        election: &mut Election,
        lease: &mut Option<Lease>,
        leading: &watch::Sender<bool>,
    ) -> Option<Micros> {
        let Some(left) = election.remaining(&self.times, self.clock.now()) else {
            return self.look_and_write(election, lease, leading).await;
        };
        // An answer that comes later than this would come too late: others may lead by then.
        let turn = self.look_and_write(election, lease, leading);
        let wait = tokio::time::timeout(ms(left.as_millis()), turn)
            .await
            .ok()??;
        let left = election.remaining(&self.times, self.clock.now());
        Some(left.map_or(wait, |left| wait.min(left)))
    }

    async fn look_and_write(
        &self,
        election: &mut Election,
        lease: &mut Option<Lease>,
        leading: &watch::Sender<bool>,
    ) -> Option<Micros> {
        if !election.is_leader() {
            if let Err(error) = self.look(election, lease).await {
                warn!(%error, "could not read the election's lease");
                self.readiness.wait(TOPIC, error.to_string());
                return Some(self.times.retry_every);
            }
            self.readiness.ready(TOPIC);
        }
        match evaluate(election, &self.identity, &self.times, self.clock.now()) {
            Verdict::Lost => return None,
            Verdict::Lead { wait } | Verdict::Follow { wait } => return Some(wait),
            Verdict::Acquire | Verdict::Renew => {}
        }
        let first = !election.is_leader();
        match self.write(election, lease).await {
            Ok(()) => {
                self.readiness.ready(TOPIC);
                if first {
                    info!(identity = %self.identity, "leading");
                    leading.send_replace(true);
                }
            }
            Err(error) => {
                warn!(%error, "could not write the election's lease");
                if !error.is_conflict() {
                    self.readiness.wait(TOPIC, error.to_string());
                }
                // Somebody else, or our own write whose answer was lost.
                if error.is_conflict()
                    && let Err(error) = self.look(election, lease).await
                {
                    warn!(%error, "could not read the election's lease");
                }
            }
        }
        match evaluate(election, &self.identity, &self.times, self.clock.now()) {
            Verdict::Lost => None,
            Verdict::Lead { wait } => Some(wait),
            // Little is left of the lease.
            Verdict::Renew => Some(Micros::from_millis(LEASE_RETRY_MS)),
            _ => Some(self.times.retry_every),
        }
    }

    fn lane(&self, election: &Election, call: Call) -> Lane {
        Lane::election(election.call_timeout(call, &self.times).as_millis())
    }

    /// Only silence says that the API server may be slow; a refusal is an answer.
    fn failed(&self, election: &mut Election, call: Call, error: &ApiError) {
        if matches!(error, ApiError::Timeout { .. }) {
            election.record_timeout(call, self.clock.now());
        }
    }

    async fn look(
        &self,
        election: &mut Election,
        lease: &mut Option<Lease>,
    ) -> Result<(), ApiError> {
        let (lane, sent) = (self.lane(election, Call::Read), self.clock.now());
        let found = insist(lane, "read the lease", || self.leases.get_opt(&self.name)).await;
        let found = found.inspect_err(|error| self.failed(election, Call::Read, error))?;
        election.record_read(&self.times, sent, self.clock.now());
        if let Some(found) = &found {
            let spec = found.spec.clone().unwrap_or_default();
            let holder = spec.holder_identity.unwrap_or_default();
            let seconds = spec.lease_duration_seconds.unwrap_or(0);
            let duration = Micros::from_millis(u64::try_from(seconds).unwrap_or(0) * 1_000);
            let version = found.metadata.resource_version.as_deref().unwrap_or("");
            election.observe(&holder, version, duration, self.clock.now());
        }
        *lease = found;
        Ok(())
    }

    /// Writes the lease with our name, against the version last seen.
    async fn write(
        &self,
        election: &mut Election,
        lease: &mut Option<Lease>,
    ) -> Result<(), ApiError> {
        let wanted = self.lease(election, lease.as_ref(), &self.identity);
        let params = PostParams::default();
        let (lane, sent) = (self.lane(election, Call::Write), self.clock.now());
        let written = if lease.is_some() {
            let call = || self.leases.replace(&self.name, &params, &wanted);
            insist(lane, "write the lease", call).await
        } else {
            let call = || self.leases.create(&params, &wanted);
            insist(lane, "make the lease", call).await
        };
        let written = written.inspect_err(|error| self.failed(election, Call::Write, error))?;
        let version = written
            .metadata
            .resource_version
            .clone()
            .unwrap_or_default();
        election.record_write(
            &self.identity,
            &version,
            &self.times,
            sent,
            self.clock.now(),
        );
        *lease = Some(written);
        Ok(())
    }

    /// Lets go, so that the next leader need not wait. Best effort: nobody depends on it.
    async fn release(&self, election: &Election, lease: Option<Lease>) {
        let Some(lease) = lease else { return };
        let (empty, params) = (
            self.lease(election, Some(&lease), ""),
            PostParams::default(),
        );
        let call = self.leases.replace(&self.name, &params, &empty);
        match within(self.lane(election, Call::Write), "release the lease", call).await {
            Ok(_) => info!("released the leadership"),
            Err(error) => warn!(%error, "could not release the leadership"),
        }
    }

    fn lease(&self, election: &Election, current: Option<&Lease>, holder: &str) -> Lease {
        let was = current.and_then(|lease| lease.spec.as_ref());
        let before = was
            .and_then(|spec| spec.holder_identity.as_deref())
            .unwrap_or("");
        let transitions = was.and_then(|spec| spec.lease_transitions).unwrap_or(0);
        let now = MicroTime(Timestamp::now());
        let acquired = was.and_then(|spec| spec.acquire_time.clone());
        let same = before == holder;
        let seconds = election.duration(&self.times).as_millis().div_ceil(1_000);
        Lease {
            metadata: ObjectMeta {
                name: Some(self.name.clone()),
                resource_version: current.and_then(|l| l.metadata.resource_version.clone()),
                ..current.map(|l| l.metadata.clone()).unwrap_or_default()
            },
            spec: Some(LeaseSpec {
                holder_identity: Some(holder.to_owned()),
                lease_duration_seconds: i32::try_from(seconds).ok(),
                acquire_time: if same { acquired } else { Some(now.clone()) },
                renew_time: Some(now),
                lease_transitions: Some(transitions + i32::from(!same)),
                ..LeaseSpec::default()
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::{Server, failure, serve, server};
    use http::Method;
    use serde_json::{Value, json};

    fn candidate() -> (Candidate, Server) {
        let (client, server) = server("operators");
        let candidate = Candidate {
            leases: Api::namespaced(client, "operators"),
            name: "standby-operator".into(),
            identity: "a".into(),
            times: LeaseTimes::default(),
            clock: Clock::start(),
            readiness: Arc::new(Readiness::default()),
        };
        (candidate, server)
    }

    fn stored(holder: &str, version: &str) -> Value {
        json!({
            "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": "standby-operator", "namespace": "operators",
                "resourceVersion": version},
            "spec": {"holderIdentity": holder, "leaseTransitions": 4}
        })
    }

    #[tokio::test]
    async fn a_released_lease_is_taken_against_the_version_that_was_seen() {
        let (candidate, mut server) = candidate();
        let (leading, is_leading) = watch::channel(false);
        let stop = CancellationToken::new();
        let run = tokio::spawn(candidate.run(leading, stop.clone()));
        let (method, _) = serve(&mut server, 200, stored("", "7")).await;
        assert_eq!(method, Method::GET);
        let (method, written) = serve(&mut server, 200, stored("a", "8")).await;
        assert_eq!(method, Method::PUT);
        assert_eq!(written["metadata"]["resourceVersion"], "7");
        assert_eq!(written["spec"]["holderIdentity"], "a");
        assert_eq!(written["spec"]["leaseTransitions"], 5);
        is_leading
            .clone()
            .wait_for(|leads| *leads)
            .await
            .expect("it leads");
        stop.cancel();
        let (_, released) = serve(&mut server, 200, stored("", "9")).await;
        assert_eq!(released["spec"]["holderIdentity"], "");
        assert_eq!(released["metadata"]["resourceVersion"], "8");
        assert_eq!(run.await.expect("it ends"), Ended::Stopped);
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_gets_no_answer_ends_before_anybody_else_may_lead_and_says_why() {
        let (candidate, mut server) = candidate();
        let (times, clock) = (candidate.times, candidate.clock);
        let readiness = candidate.readiness.clone();
        let (leading, _is_leading) = watch::channel(false);
        let run = tokio::spawn(candidate.run(leading, CancellationToken::new()));
        serve(&mut server, 200, stored("", "7")).await;
        serve(&mut server, 200, stored("a", "8")).await;
        let took = clock.now();
        serve(&mut server, 500, failure(500, "InternalError")).await;
        let _unanswered = server.next_request().await.expect("another try");
        let why = readiness.missing().join("\n");
        assert!(why.starts_with("election: write the lease: "), "{why}");
        assert_eq!(run.await.expect("it ends"), Ended::Lost);
        let after = clock.now().since(took);
        let late = Micros::from_millis(10);
        assert!(
            after >= times.renew_deadline && after < times.renew_deadline.plus(late),
            "{after:?}"
        );
        let why = readiness.missing().join("\n");
        assert!(why.starts_with("election: leadership was lost"), "{why}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_renewal_that_is_never_answered_does_not_end_the_leader() {
        let (candidate, mut server) = candidate();
        let stop = CancellationToken::new();
        let (leading, _is_leading) = watch::channel(false);
        let run = tokio::spawn(candidate.run(leading, stop.clone()));
        serve(&mut server, 200, stored("", "7")).await;
        serve(&mut server, 200, stored("a", "8")).await;
        let _unanswered = server.next_request().await.expect("a renewal");
        serve(&mut server, 200, stored("a", "9")).await;
        let (_, next) = serve(&mut server, 200, stored("a", "10")).await;
        assert_eq!(next["metadata"]["resourceVersion"], "9");
        stop.cancel();
        serve(&mut server, 200, stored("", "11")).await;
        assert_eq!(run.await.expect("it ends"), Ended::Stopped);
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_whose_renewals_are_refused_for_a_second_goes_on() {
        let (candidate, mut server) = candidate();
        let clock = candidate.clock;
        let stop = CancellationToken::new();
        let (leading, _is_leading) = watch::channel(false);
        let run = tokio::spawn(candidate.run(leading, stop.clone()));
        serve(&mut server, 200, stored("", "7")).await;
        serve(&mut server, 200, stored("a", "8")).await;
        serve(&mut server, 500, failure(500, "InternalError")).await;
        let begun = clock.now();
        while clock.now().since(begun) < Micros::from_millis(1_000) {
            serve(&mut server, 500, failure(500, "InternalError")).await;
        }
        serve(&mut server, 200, stored("a", "9")).await;
        stop.cancel();
        serve(&mut server, 200, stored("", "10")).await;
        assert_eq!(run.await.expect("it ends"), Ended::Stopped);
    }

    #[tokio::test(start_paused = true)]
    async fn a_candidate_whose_write_is_not_answered_in_time_asks_for_a_longer_lease() {
        let (candidate, mut server) = candidate();
        let (leading, _is_leading) = watch::channel(false);
        tokio::spawn(candidate.run(leading, CancellationToken::new()));
        serve(&mut server, 200, stored("", "7")).await;
        let _unanswered = server.next_request().await.expect("a write");
        let _nor_this = server.next_request().await.expect("its second try");
        serve(&mut server, 200, stored("", "7")).await;
        let (_, longer) = serve(&mut server, 200, stored("a", "8")).await;
        assert_eq!(longer["spec"]["leaseDurationSeconds"], 6);
    }

    #[tokio::test]
    async fn a_lease_that_somebody_else_took_meanwhile_ends_the_leader() {
        let (mut candidate, mut server) = candidate();
        candidate.times.renew_every = Micros::from_millis(1);
        let (leading, _is_leading) = watch::channel(false);
        let run = tokio::spawn(candidate.run(leading, CancellationToken::new()));
        serve(&mut server, 200, stored("", "7")).await;
        serve(&mut server, 200, stored("a", "8")).await;
        serve(&mut server, 409, failure(409, "Conflict")).await;
        serve(&mut server, 200, stored("b", "9")).await;
        assert_eq!(run.await.expect("it ends"), Ended::Lost);
    }
}
