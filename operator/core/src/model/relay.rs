//! The per-host relay as the API server reports it.

/// The state of the relay that `spec.relay` asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RelayFacts {
    /// `None` until Kubernetes has processed the `DaemonSet`.
    pub hosts: Option<RelayHosts>,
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
