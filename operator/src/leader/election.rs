//! Leader election on a Lease: the I/O around [`standby_operator_core::election`]. Every write is a
//! compare-and-swap, and every timeout uses the local monotonic clock.

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use kube::ResourceExt;
use kube::api::{Api, PostParams};
use standby_core::Micros;
use standby_operator_core::election::{
    ANNOTATION_HOLDER, Call, Election, Holder, LeaseTimes, Verdict, evaluate,
};
use standby_operator_core::reconciler::limits::LEASE_RETRY_MS;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::clock::Clock;
use crate::http::Readiness;
use crate::k8s::call::{ApiError, CallPolicy, call_api, call_hedged, write_hedged};
use crate::k8s::find::Find as _;
use crate::leader::leadership::{Leadership, Role};
use crate::limits::ms;

/// Readiness topic for leader election.
pub const TOPIC: &str = "election";

/// This replica's participation in leader election.
pub struct Candidate {
    /// The Lease API in the operator's namespace.
    pub leases: Api<Lease>,
    /// Name of the Lease.
    pub name: String,
    /// This replica's holder identity.
    pub identity: String,
    /// The host that this replica runs on, if known.
    pub host: Option<String>,
    /// Lease duration, renew deadline and polling intervals.
    pub times: LeaseTimes,
    /// The monotonic clock.
    pub clock: Clock,
    /// Receives this replica's role, and provides the evidence for an early takeover.
    pub leadership: Arc<Leadership>,
    /// Receives the reason why this replica cannot take part in the election or has lost
    /// leadership.
    pub readiness: Arc<Readiness>,
}

/// Why [`Candidate::run`] returned.
#[derive(Debug, PartialEq, Eq)]
pub enum ElectionEnd {
    /// Leadership was lost. All work started as the leader must stop.
    Lost,
    /// A stop was requested. The lease was released if this replica held it.
    Stopped,
}

impl Candidate {
    /// Takes part in the election until leadership is lost or `stop` is canceled.
    pub async fn run(self, stop: CancellationToken) -> ElectionEnd {
        let mut election = Election::default();
        let mut lease: Option<Lease> = None;
        loop {
            let next_wait = self.step(&mut election, &mut lease).await;
            let Some(wait) = next_wait.or_else(|| self.suspend(&mut election)) else {
                let why = "leadership was lost and this replica is rejoining the election: the lease \
                     was taken or not renewed";
                self.readiness.wait(TOPIC, why);
                return ElectionEnd::Lost;
            };
            self.leadership.set_role(self.role(&election));
            tokio::select! {
                () = tokio::time::sleep(ms(wait.as_millis())) => {}
                () = self.leadership.host_fell_silent() => {}
                () = stop.cancelled() => {
                    if election.is_leader() {
                        self.release(&election, lease).await;
                    }
                    return ElectionEnd::Stopped;
                }
            }
        }
    }

    /// Suspends a leader that may yet resume. Returns the time until its next step.
    fn suspend(&self, election: &mut Election) -> Option<Micros> {
        if !election.suspend(&self.identity, self.clock.now()) {
            return None;
        }
        let why = "the lease was not renewed in time; suspended until it is";
        warn!("{why}");
        self.readiness.wait(TOPIC, why);
        Some(Micros(0))
    }

    fn role(&self, election: &Election) -> Role {
        if election.is_leader() {
            return Role::Leader;
        }
        if election.is_suspended() {
            return Role::Suspended;
        }
        let host = election.monitored_host(self.host.as_deref(), self.clock.now());
        Role::Follower {
            monitored_host: host.map(str::to_owned),
        }
    }

    /// Runs one election step, bounded by the renew deadline while leading. Returns the time until
    /// the next step, or `None` if this replica must stop leading.
    async fn step(&self, election: &mut Election, lease: &mut Option<Lease>) -> Option<Micros> {
        let Some(remaining) = election.remaining(&self.times, self.clock.now()) else {
            return self.read_and_write(election, lease).await;
        };
        // A response after the renew deadline is useless: another replica may lead by then.
        let step = self.read_and_write(election, lease);
        let wait = tokio::time::timeout(ms(remaining.as_millis()), step)
            .await
            .ok()??;
        let remaining = election.remaining(&self.times, self.clock.now());
        Some(remaining.map_or(wait, |remaining| wait.min(remaining)))
    }

    async fn read_and_write(
        &self,
        election: &mut Election,
        lease: &mut Option<Lease>,
    ) -> Option<Micros> {
        if !election.is_leader() {
            if let Err(error) = self.read(election, lease).await {
                warn!(%error, "failed to read the leader election lease");
                self.readiness.wait(TOPIC, error.to_string());
                return self.wait_after_call(election, Some(&error));
            }
            self.readiness.ready(TOPIC);
            election.set_silent_hosts(self.leadership.silent_hosts());
        }
        match evaluate(election, &self.identity, &self.times, self.clock.now()) {
            Verdict::Lost => return None,
            Verdict::Lead { wait } | Verdict::Follow { wait } => return Some(wait),
            Verdict::Acquire | Verdict::Renew => {}
            Verdict::AcquireEarly => {
                warn!("taking over early: the leader's host is silent and its renewal is overdue");
            }
        }
        let first = !election.is_leader();
        let written = self.write(election, lease).await;
        match &written {
            Ok(()) => {
                self.readiness.ready(TOPIC);
                if first {
                    info!(identity = %self.identity, "leading");
                }
            }
            Err(error) => {
                // Replicas that start together, or that see a release, race for the lease.
                if first && error.is_conflict() {
                    info!("the leader election lease was written since this replica read it");
                } else {
                    warn!(%error, "failed to write the leader election lease");
                }
                if !error.is_conflict() {
                    self.readiness.wait(TOPIC, error.to_string());
                }
                // The conflict comes from another replica, or from our own write whose response was
                // lost.
                if error.is_conflict()
                    && let Err(error) = self.read(election, lease).await
                {
                    warn!(%error, "failed to read the leader election lease");
                }
            }
        }
        self.wait_after_call(election, written.err().as_ref())
    }

    /// The time until the next step after a call that ended with `error`, if any.
    fn wait_after_call(&self, election: &Election, error: Option<&ApiError>) -> Option<Micros> {
        let soon = Micros::from_millis(LEASE_RETRY_MS);
        let has_waited = matches!(error, Some(ApiError::Timeout { .. }));
        match evaluate(election, &self.identity, &self.times, self.clock.now()) {
            Verdict::Lost => None,
            Verdict::Lead { wait } => Some(wait),
            // The lease is about to expire.
            Verdict::Renew => Some(soon),
            _ if has_waited || election.is_suspended() => Some(soon),
            _ => Some(self.times.retry_every),
        }
    }

    fn policy(&self, election: &Election, call: Call) -> CallPolicy {
        CallPolicy::election(election.call_timeout(call, &self.times).as_millis())
    }

    /// Only a timeout indicates a slow API server. An error response does not.
    fn failed(&self, election: &mut Election, call: Call, error: &ApiError) {
        if matches!(error, ApiError::Timeout { .. }) {
            election.record_timeout(call, self.clock.now());
        }
    }

    async fn read(
        &self,
        election: &mut Election,
        lease: &mut Option<Lease>,
    ) -> Result<(), ApiError> {
        let policy = self.policy(election, Call::Read);
        let sent = self.clock.now();
        let found = call_hedged(policy, "read the lease", || self.leases.find(&self.name)).await;
        let found = found.inspect_err(|error| self.failed(election, Call::Read, error))?;
        election.record_read(&self.times, sent, self.clock.now());
        if let Some(found) = &found {
            let spec = found.spec.clone().unwrap_or_default();
            let holder = spec.holder_identity.unwrap_or_default();
            let seconds = spec.lease_duration_seconds.unwrap_or(0);
            let duration = Micros::from_millis(u64::try_from(seconds).unwrap_or(0) * 1_000);
            let version = found.metadata.resource_version.as_deref().unwrap_or("");
            election.observe(&holder, version, duration, self.clock.now());
            let text = found.annotations().get(ANNOTATION_HOLDER);
            election.observe_holder(text.and_then(|text| Holder::from_annotation(text, &holder)));
        }
        *lease = found;
        Ok(())
    }

    /// Writes this replica as the holder, conditional on the last seen `resourceVersion`.
    async fn write(
        &self,
        election: &mut Election,
        lease: &mut Option<Lease>,
    ) -> Result<(), ApiError> {
        let wanted = self.lease(election, lease.as_ref(), &self.identity);
        let params = PostParams::default();
        let policy = self.policy(election, Call::Write);
        let sent = self.clock.now();
        let written = if lease.is_some() {
            let call = || self.leases.replace(&self.name, &params, &wanted);
            write_hedged(policy, "write the lease", &self.leases, &wanted, call).await
        } else {
            let call = || self.leases.create(&params, &wanted);
            write_hedged(policy, "create the lease", &self.leases, &wanted, call).await
        };
        let written = written.inspect_err(|error| self.failed(election, Call::Write, error))?;
        let version = written.resource_version().unwrap_or_default();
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

    /// Releases the lease so that the next leader need not wait for it to expire. Best effort.
    async fn release(&self, election: &Election, lease: Option<Lease>) {
        let Some(lease) = lease else { return };
        let empty = self.lease(election, Some(&lease), "");
        let params = PostParams::default();
        let call = self.leases.replace(&self.name, &params, &empty);
        match call_api(
            self.policy(election, Call::Write),
            "release the lease",
            call,
        )
        .await
        {
            Ok(_) => info!("released the leader election lease"),
            Err(error) => warn!(%error, "failed to release the leader election lease"),
        }
    }

    fn lease(&self, election: &Election, current: Option<&Lease>, holder: &str) -> Lease {
        let previous = current.and_then(|lease| lease.spec.as_ref());
        let previous_holder = previous
            .and_then(|spec| spec.holder_identity.as_deref())
            .unwrap_or("");
        let transitions = previous
            .and_then(|spec| spec.lease_transitions)
            .unwrap_or(0);
        let now = MicroTime(Timestamp::now());
        let acquired = previous.and_then(|spec| spec.acquire_time.clone());
        let same = previous_holder == holder;
        let seconds = election.duration(&self.times).as_millis().div_ceil(1_000);
        let mut lease = Lease {
            metadata: ObjectMeta {
                name: Some(self.name.clone()),
                ..current.map_or_default(|l| l.metadata.clone())
            },
            spec: Some(LeaseSpec {
                holder_identity: Some(holder.to_owned()),
                lease_duration_seconds: i32::try_from(seconds).ok(),
                acquire_time: if same { acquired } else { Some(now.clone()) },
                renew_time: Some(now),
                lease_transitions: Some(transitions + i32::from(!same)),
                ..LeaseSpec::default()
            }),
        };
        let own = self.host.clone().map(|host| Holder {
            host,
            renew_every: self.times.renew_every,
        });
        let annotations = lease.annotations_mut();
        match own {
            Some(own) => {
                annotations.insert(ANNOTATION_HOLDER.into(), own.annotation(&self.identity))
            }
            None => annotations.remove(ANNOTATION_HOLDER),
        };
        lease
    }
}

#[cfg(test)]
mod tests;
