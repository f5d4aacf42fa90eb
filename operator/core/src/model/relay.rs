//! The per-host relay as the API server reports it.

use crate::spec::relay::Routing;

/// The state of the relay that `spec.relay` asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RelayFacts {
    /// Where the Service leads a client.
    pub routing: Routing,
    /// Whether the Service has member ports.
    pub has_member_ports: bool,
    /// The hosts that have no ready relay, sorted. `None` until the relays' pods have been listed.
    pub uncovered: Option<Vec<HostWithoutRelay>>,
    /// `None` until Kubernetes has processed the `DaemonSet`.
    pub hosts: Option<RelayHosts>,
}

impl RelayFacts {
    /// The names of the hosts that have no ready relay, for the reasons that `wanted` accepts.
    pub fn uncovered_hosts(&self, wanted: fn(RelayAbsence) -> bool) -> impl Iterator<Item = &str> {
        let all = self.uncovered.iter().flatten();
        all.filter(move |host| wanted(host.absence))
            .map(|host| host.name.as_str())
    }
}

/// A host that has no ready relay.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostWithoutRelay {
    /// Why it has none.
    pub absence: RelayAbsence,
    /// The host's name.
    pub name: String,
}

/// Why a host has no ready relay. Earlier variants are likelier to have clients that were just
/// being served, so they get a fallback first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RelayAbsence {
    /// Its relay has started, and is now failing or terminating.
    Failed,
    /// It should have a pod, but has none.
    NotCreated,
    /// Its pod has not started, for example because the host is full.
    Pending,
    /// The `DaemonSet` does not select the host.
    NotSelected,
    /// The host itself is not ready.
    HostNotReady,
}

impl RelayAbsence {
    /// Whether the host works, and should have a relay.
    #[must_use]
    pub fn is_fault(self) -> bool {
        matches!(self, Self::Failed | Self::NotCreated | Self::Pending)
    }
}

/// The status of the relay's `DaemonSet`, in numbers of hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RelayHosts {
    /// The hosts that should run a relay.
    pub desired: i32,
    /// Those with a ready one.
    pub ready: i32,
    /// Those whose relay has the current pod template.
    pub updated: i32,
    /// Those whose relay runs but fails its readiness probe, because it reaches no node.
    pub isolated: usize,
}
