//! The limits of forwarding. Each name ends in its unit.

/// Maximum size of the commands in one message, unless a single command is larger.
pub const MESSAGE_BYTES: usize = 1 << 20;
/// A node sends no more commands while this much is sent and not committed. They share a connection
/// with its acknowledgements, which this delays by 70 ms at 1 Gbit/s.
pub const WINDOW_BYTES: usize = 8 << 20;
/// Maximum number of forwarded commands that wait for the primary's log.
pub const QUEUED_MAX: usize = 65_536;
/// Maximum total size of those commands.
pub const QUEUED_BYTES: usize = 64 << 20;
/// Maximum number of process runs whose commands a primary takes in one epoch. It cannot forget one,
/// because that run may still send a duplicate.
pub const RUNS_MAX: usize = 65_536;
