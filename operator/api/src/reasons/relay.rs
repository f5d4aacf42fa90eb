//! The states of the per-host relay.

string_enum! {
    /// The `reason` of the `RelayReady` condition, unless an object was refused.
    RelayReason {
        /// Every selected host runs a ready, current relay.
        Running = "Running",
        /// Every selected host runs a ready relay, and some are being replaced.
        Updating = "Updating",
        /// Kubernetes has not processed the `DaemonSet` yet, or the Service does not lead to a new relay yet.
        Starting = "Starting",
        /// A selected host has no ready relay.
        HostsNotReady = "HostsNotReady",
        /// The pod template selects no host.
        NoHosts = "NoHosts",
        /// The cluster is hibernated.
        Hibernated = "Hibernated",
        /// A relay runs, but reaches no node.
        NodesUnreachable = "NodesUnreachable",
        /// The relays run in the clients' pods, so the operator runs none.
        Sidecar = "Sidecar",
        /// A relay gets too little CPU.
        Starved = "Starved",
    }
}
