//! The names under which clients reach a cluster, beyond `NAME-rw`, `NAME-ro` and `NAME-r`.
//!
//! None can be a replica group's or another cluster's, whose Services all end in `-rw`, `-ro`, `-r`
//! or `-feed`.

/// The suffix of the Service that routes to nodes which forward to the primary.
pub const SUFFIX_FORWARDING: &str = "-ha";
/// The suffix of the headless Service that gives each node a DNS name.
pub const SUFFIX_NODES: &str = "-nodes";
/// The suffix of the per-host relay's Service and `DaemonSet`.
pub const SUFFIX_RELAY: &str = "-relay";
/// The ports that `spec.relay.memberPorts` adds to `NAME-relay`.
pub const MEMBER_PORTS: [u16; 3] = [2385, 2386, 2387];

/// The Service `NAME-ha`.
#[must_use]
pub fn forwarding_service_name(cluster: &str) -> String {
    format!("{cluster}{SUFFIX_FORWARDING}")
}

/// The headless Service `NAME-nodes`.
#[must_use]
pub fn nodes_service_name(cluster: &str) -> String {
    format!("{cluster}{SUFFIX_NODES}")
}

/// The DNS name of the node `pod` within its namespace.
#[must_use]
pub fn node_host_name(cluster: &str, pod: &str) -> String {
    format!("{pod}.{}", nodes_service_name(cluster))
}

/// The Service and the `DaemonSet` `NAME-relay`.
#[must_use]
pub fn relay_name(cluster: &str) -> String {
    format!("{cluster}{SUFFIX_RELAY}")
}
