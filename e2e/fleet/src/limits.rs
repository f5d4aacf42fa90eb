//! Timeouts and sizes of the simulated fleet.

/// Timeout of a TLS handshake with the operator, in milliseconds. Long, because thousands may
/// arrive at once on a busy machine.
pub const HANDSHAKE_MS: u64 = 10_000;
/// The delay after a failed `accept`, in milliseconds.
pub const ACCEPT_PAUSE_MS: u64 = 50;
/// Size of the volume that every node reports, in bytes.
pub const DISK_BYTES: u64 = 1 << 30;
