//! Timeouts of the control connections.

/// Timeout for the TLS handshake with a node.
pub const NODE_HANDSHAKE_MS: u64 = 1_000;
/// The session with an archiver or mirror is closed after this long without a report.
pub const TASK_SESSION_TIMEOUT_MS: u64 = 10_000;
/// Delay before reconnecting to an archiver or mirror.
pub const TASK_RETRY_MS: u64 = 1_000;
