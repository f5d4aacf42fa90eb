//! Decides when to write the read-write `EndpointSlice`, and detects writes to it by other clients.

use std::mem;

use standby_core::Micros;

use super::api_call::{FailureKind, Urgency};
use super::limits::FAILOVER_RETRY_MAX_MS;
use super::retry::Retry;
use super::round::Round;
use crate::health::may_read;
use crate::model::{Action, Observation, PodFacts, role_in};
use crate::resources::endpoint_slice::{self, Family, Target};
use crate::tracker::Impact;

/// The contents of the read-write slice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The primary, or `None` for an empty slice.
    pub primary: Option<Target>,
    /// The slice's address family.
    pub family: Family,
}

impl Endpoint {
    /// The endpoint that a plan asks for in one family, or `None` if it leaves the slice alone.
    pub(super) fn from_round(Round { observation, plan }: &Round, family: Family) -> Option<Self> {
        let mut actions = plan.actions.iter();
        let targets = actions.find_map(|planned| match &planned.action {
            Action::PublishEndpoint { node, .. } => Some(endpoint_targets(observation, node)),
            Action::WithdrawEndpoint => Some(Vec::new()),
            _ => None,
        })?;
        let primary = targets
            .into_iter()
            .find(|target| endpoint_slice::family(target.address) == family);
        // Readability does not affect this slice, so a change in it must not cause a write.
        let primary = primary.map(|target| Target {
            readable: true,
            ..target
        });
        Some(Self { primary, family })
    }
}

/// A node as an endpoint, once for each address of its pod. A cluster that has yet to start has none,
/// because its volumes may hold old data.
#[must_use]
pub fn endpoint_targets(observation: &Observation, name: &str) -> Vec<Target> {
    let Some(pod) = observation.any_pod(name).filter(|_| !observation.is_new()) else {
        return Vec::new();
    };
    let target = |address| Target {
        pod: name.to_owned(),
        address,
        host: pod.host.clone(),
        zone: pod.zone.clone(),
        role: role_in(observation.view(), name),
        readable: may_read(observation, name),
    };
    pod.addresses().map(target).collect()
}

/// The families in which each Service has a slice: those of the pods, and those of existing slices,
/// which must not keep the address of a deleted pod. IPv4 if there are neither.
#[must_use]
pub fn address_families(observation: &Observation, cached: &CachedSlices) -> Vec<Family> {
    let is_used = |family: &Family| {
        let pods = observation
            .all_nodes()
            .filter_map(|(_, facts)| facts.pod.as_ref());
        let mut addresses = pods.flat_map(PodFacts::addresses);
        cached.version(*family).is_some()
            || addresses.any(|address| endpoint_slice::family(address) == *family)
    };
    let mut families: Vec<Family> = Family::ALL.into_iter().filter(is_used).collect();
    if families.is_empty() {
        families.push(Family::default());
    }
    families
}

/// A write of the read-write slice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointWrite {
    /// The new contents.
    pub endpoint: Endpoint,
    /// The `resourceVersion` that the write is conditional on, if known. It keeps a delayed write, from this or a
    /// former leader, from restoring an old address.
    pub version: Option<String>,
    /// The priority of the call.
    pub urgency: Urgency,
}

/// The state of the read-write slice in the watch cache.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CachedSlices {
    /// The `resourceVersion` of the IPv4 slice, if it exists.
    pub v4: Option<String>,
    /// The `resourceVersion` of the IPv6 slice, if it exists.
    pub v6: Option<String>,
    /// How often the cache has been listed. A relist may mean that the API server's store was restored.
    pub lists: u64,
    /// How often to write the slice even if nothing changed.
    pub reapply_interval: Micros,
}

impl CachedSlices {
    fn version(&self, family: Family) -> Option<&String> {
        match family {
            Family::V4 => self.v4.as_ref(),
            Family::V6 => self.v6.as_ref(),
        }
    }
}

/// What to do about the endpoint that a plan asks for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Publication {
    /// Nothing: it is published already, a write is in flight, or the last write failed too recently.
    Skip,
    Write(EndpointWrite),
    /// Another client wrote the slice. The recorded view must be read before writing over it.
    Overwritten,
}

/// Keeps the read-write slice of one family up to date, with at most one write in flight.
#[derive(Clone, Debug, Default)]
pub(super) struct EndpointPublisher {
    /// What the slice is known to contain, and when it was written.
    published: Option<(Endpoint, Micros)>,
    in_flight: Option<Endpoint>,
    /// The last endpoint that this operator wrote. Unlike `published`, it outlasts failed writes.
    accepted: Option<Endpoint>,
    /// What it means for clients if the last write is refused.
    impact: Impact,
    retry: Retry<FAILOVER_RETRY_MAX_MS>,
    last_write: LastWrite,
    /// The last seen value of [`CachedSlices::lists`].
    lists: u64,
}

impl EndpointPublisher {
    /// Forgets the slice's contents, so that the next plan writes it again.
    pub(super) fn invalidate(&mut self) {
        self.published = None;
    }

    /// Decides whether to write `endpoint`. `had_failover` is true if the cluster has had a failover.
    pub(super) fn publish(
        &mut self,
        endpoint: Endpoint,
        cached: &CachedSlices,
        had_failover: bool,
        now: Micros,
    ) -> Publication {
        if mem::replace(&mut self.lists, cached.lists) != cached.lists {
            self.invalidate();
        }
        // While a write is in flight, a new version in the cache may be our own.
        if self.in_flight.is_some() {
            return Publication::Skip;
        }
        let cached_version = cached.version(endpoint.family);
        if self.last_write.is_overwritten(cached_version.cloned()) {
            self.accepted = None;
            self.invalidate();
            return Publication::Overwritten;
        }
        let is_current = self.published.as_ref().is_some_and(|(published, at)| {
            *published == endpoint && now.since(*at) < cached.reapply_interval
        });
        if is_current || !self.retry.allows(now) {
            return Publication::Skip;
        }
        // A new leader rewrites the slice of every cluster. Only a change is urgent.
        let urgency = if self.published.is_none() && !had_failover {
            Urgency::Takeover
        } else {
            Urgency::Failover
        };
        self.impact = match (&self.accepted, cached_version) {
            (Some(accepted), Some(_)) if *accepted == endpoint => Impact::Indirect,
            // The previous leader's slice may still be right.
            (None, Some(_)) => Impact::Clients,
            _ => Impact::Writes,
        };
        self.in_flight = Some(endpoint.clone());
        Publication::Write(EndpointWrite {
            endpoint,
            version: self.last_write.version.clone(),
            urgency,
        })
    }

    /// Completes the write in flight, and returns the name of the primary that it published.
    pub(super) fn on_written(&mut self, version: Option<String>, now: Micros) -> Option<&str> {
        self.retry.succeeded();
        self.last_write = LastWrite::new(version);
        self.accepted.clone_from(&self.in_flight);
        self.published = self.in_flight.take().map(|endpoint| (endpoint, now));
        let (endpoint, _) = self.published.as_ref()?;
        endpoint.primary.as_ref().map(|target| target.pod.as_str())
    }

    pub(super) fn is_writing(&self) -> bool {
        self.in_flight.is_some()
    }

    /// What it means for clients that the last write was refused.
    pub(super) fn impact(&self) -> Impact {
        self.impact
    }

    /// Fails the write in flight.
    pub(super) fn on_failed(&mut self, kind: FailureKind, now: Micros) {
        self.in_flight = None;
        self.retry.failed(now);
        self.invalidate();
        // A rejection suggests that another client wrote or deleted the slice. Without a response, keep the
        // version: if the write did take effect, the next one conflicts.
        if kind != FailureKind::NoResponse {
            self.last_write = LastWrite::default();
        }
    }

    /// Time until a deferred write may be retried.
    pub(super) fn retry_in(&mut self, now: Micros) -> Option<Micros> {
        let remaining = self.retry.take_deferred(now);
        remaining.filter(|_| self.in_flight.is_none())
    }
}

/// The version of the slice that this operator wrote last.
#[derive(Clone, Debug, Default)]
struct LastWrite {
    version: Option<String>,
    /// The cache has shown this version.
    in_cache: bool,
}

impl LastWrite {
    fn new(version: Option<String>) -> Self {
        Self {
            version,
            in_cache: false,
        }
    }

    /// Whether another client, such as a former leader with a delayed request, has since written or deleted the
    /// slice. If so, the next write is based on that version.
    ///
    /// The cache may lag, so this compares versions as numbers. Kubernetes 1.35 and later guarantee that they
    /// increase within a kind.
    fn is_overwritten(&mut self, cached: Option<String>) -> bool {
        let number = |version: &Option<String>| version.as_ref()?.parse::<u64>().ok();
        let Some(ours) = number(&self.version) else {
            return false;
        };
        let overwritten = match number(&cached) {
            Some(theirs) => theirs > ours,
            None => self.in_cache,
        };
        self.in_cache = cached == self.version;
        if overwritten {
            *self = Self::new(cached);
        }
        overwritten
    }
}

#[cfg(test)]
mod tests;
