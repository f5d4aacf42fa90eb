//! Early takeover: a follower does not wait for the lease to expire once the leader's host has
//! gone silent. The evidence is a node on that host which both the follower and its peer have
//! lost, and an overdue renewal. A slow API server or a partitioned follower yields at most one.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use standby_core::Micros;

use super::{Election, LeaseTimes};
use crate::limits::{LEASE_OVERDUE_MS, LEASE_REREAD_MS, LEASE_UNREAD_MAX_MS};

/// The annotation of the Lease in which its holder describes itself.
pub const ANNOTATION_HOLDER: &str = "standby.dev/holder";

/// What followers need to know about the leader to take over early.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The host that the leader runs on.
    pub host: String,
    /// The leader's interval between renewals, which may differ from a follower's during a rollout.
    pub renew_every: Micros,
}

impl Holder {
    /// The value of [`ANNOTATION_HOLDER`] for the replica `identity`.
    #[must_use]
    pub fn annotation(&self, identity: &str) -> String {
        let renew_every_ms = self.renew_every.as_millis();
        json!({"identity": identity, "host": self.host, "renewEveryMs": renew_every_ms}).to_string()
    }

    /// Reads the annotation, unless it is malformed or describes another replica than `identity`.
    /// An older operator keeps its predecessor's annotation when it acquires the lease.
    #[must_use]
    pub fn from_annotation(text: &str, identity: &str) -> Option<Self> {
        let value: Value = serde_json::from_str(text).ok()?;
        let renew_every_ms = u32::try_from(value["renewEveryMs"].as_u64()?).ok()?;
        let holder = Self {
            host: value["host"].as_str()?.to_owned(),
            renew_every: Micros::from_millis(renew_every_ms.into()),
        };
        (value["identity"] == identity).then_some(holder)
    }
}

/// What a follower knows about the leader's host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Evidence {
    holder: Option<Holder>,
    silent_hosts: BTreeSet<String>,
    /// When the lease was last read.
    pub(super) read_at: Micros,
    /// How long that read took.
    read_took: Micros,
}

impl Evidence {
    pub(super) fn record_read(&mut self, sent: Micros, now: Micros) {
        (self.read_at, self.read_took) = (now, now.since(sent));
    }
}

impl Election {
    /// Records how the holder of the lease that was just read describes itself.
    pub fn observe_holder(&mut self, holder: Option<Holder>) {
        self.evidence.holder = holder;
    }

    /// Records the hosts of the nodes that are [lost](crate::reconciler::Monitoring) now.
    pub fn set_silent_hosts(&mut self, hosts: BTreeSet<String>) {
        self.evidence.silent_hosts = hosts;
    }

    /// The host whose nodes a follower on `own_host` monitors: the leader's, unless both would
    /// fail together.
    ///
    /// A follower that cannot reach the API server monitors nothing. It could not take over, and its
    /// pings would keep a replaced primary from noticing that it is isolated.
    #[must_use]
    pub fn monitored_host(&self, own_host: Option<&str>, now: Micros) -> Option<&str> {
        let host = self.evidence.holder.as_ref()?.host.as_str();
        let is_recent = now.since(self.evidence.read_at).as_millis() < LEASE_UNREAD_MAX_MS;
        (is_recent && own_host != Some(host)).then_some(host)
    }

    /// How long a follower waits before it reads the lease again. That is sooner than usual if only a
    /// slow read keeps it from taking over early, as at the end of an election in the API's etcd.
    pub(super) fn poll_interval(&self, times: &LeaseTimes) -> Micros {
        let evidence = &self.evidence;
        let margin = Micros::from_millis(LEASE_OVERDUE_MS);
        let mut hosts = evidence.holder.iter().map(|holder| &holder.host);
        if evidence.read_took >= margin && hosts.any(|host| evidence.silent_hosts.contains(host)) {
            return times.retry_every.min(Micros::from_millis(LEASE_REREAD_MS));
        }
        times.retry_every
    }

    /// How long the lease may stay unchanged before it is taken early. `None` unless the leader's host
    /// is silent and nothing suggests that the API server is slow.
    pub(super) fn overdue_after(&self, times: &LeaseTimes) -> Option<Micros> {
        let evidence = &self.evidence;
        let margin = Micros::from_millis(LEASE_OVERDUE_MS);
        let holder = evidence.holder.as_ref()?;
        // The Lease stores whole seconds.
        let seconds = |duration: Micros| duration.as_millis().div_ceil(1_000);
        let is_stretched = seconds(self.observed.as_ref()?.duration) > seconds(times.duration);
        let is_slow = is_stretched || evidence.read_took >= margin;
        let is_silent = evidence.silent_hosts.contains(&holder.host);
        (is_silent && !is_slow).then(|| holder.renew_every.plus(margin))
    }
}

#[cfg(test)]
mod tests;
