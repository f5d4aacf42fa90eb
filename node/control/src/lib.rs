//! The control protocol between the operator and the nodes (V9), and conversions to the core types.

/// The generated messages.
#[allow(missing_docs, clippy::pedantic, clippy::large_enum_variant)]
pub mod v1 {
    include!(concat!(env!("OUT_DIR"), "/standby.control.v1.rs"));
}

pub mod archive;
mod convert;
pub mod mirror;
pub mod session;

pub use convert::ConvertError;

/// The port a node serves its peers on.
pub const PEER_PORT: u16 = 2380;
/// The port a node serves the operator on.
pub const CONTROL_PORT: u16 = 2381;
/// The plain HTTP port for the kubelet's probes and for metrics.
pub const PROBE_PORT: u16 = 2382;
/// The port on which a node serves committed entries to replica groups and other sites.
pub const FEED_PORT: u16 = 2383;
/// The maximum of a node's `--service-delay-ms`. This delay, a switchover and the requests in
/// flight together fit into a pod's grace period of 30 s.
pub const SERVICE_DELAY_MAX_MS: u64 = 15_000;
