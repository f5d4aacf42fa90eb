//! The per-host relay as the API server reports it.

use std::collections::BTreeMap;
use std::net::IpAddr;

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
    /// The hosts of the relays that get too little CPU, by the relay's address.
    pub starved: BTreeMap<IpAddr, String>,
    /// The CPU limit of those relays, if any of them has one.
    pub cpu_limit: Option<String>,
    /// Whether the `NetworkPolicy` restricts clients. A client in a host's network can then reach its
    /// relay but no node on another host, so a working relay must not step aside.
    pub restricts_clients: bool,
}

impl RelayFacts {
    /// Records that the relay at `address` gets too little CPU. If it `can_step_aside`, its host needs a
    /// fallback, like one without a relay.
    pub fn add_starved(&mut self, address: IpAddr, host: &str, can_step_aside: bool) {
        self.starved.insert(address, host.to_owned());
        let needs_fallback =
            can_step_aside && !self.restricts_clients && self.routing != Routing::Local;
        let Some(uncovered) = self.uncovered.as_mut().filter(|_| needs_fallback) else {
            return;
        };
        match uncovered.iter_mut().find(|other| other.name == host) {
            Some(known) if known.absence == RelayAbsence::Failed => {
                known.absence = RelayAbsence::SteppedAside;
            }
            Some(_) => {}
            None => uncovered.push(HostWithoutRelay {
                absence: RelayAbsence::Starved,
                name: host.to_owned(),
            }),
        }
        uncovered.sort();
    }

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
    /// Its relay gets too little CPU, and has handed its clients to a fallback. It takes them back if a
    /// host that has no relay at all needs that.
    SteppedAside,
    /// Its relay gets too little CPU, and serves until the host has a fallback.
    Starved,
    /// The host itself is not ready.
    HostNotReady,
}

impl RelayAbsence {
    /// Whether the host's relay serves its clients unless they have a fallback.
    #[must_use]
    pub fn is_starved(self) -> bool {
        matches!(self, Self::SteppedAside | Self::Starved)
    }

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
