//! The names under which clients reach a cluster, beyond `NAME-rw`, `NAME-ro` and `NAME-r`.
//!
//! None can be a replica group's or another cluster's, whose Services all end in `-rw`, `-ro`, `-r`
//! or `-feed`.

pub use standby_core::route::MEMBER_PORTS;
use standby_core::route::{SUFFIX_FORWARDING, SUFFIX_NODES, SUFFIX_RELAY};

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
