//! Timeouts and intervals that several crates use.

use std::time::Duration;

/// Timeout of one call to a system tool (ip, mount, nft, kubectl).
pub const COMMAND_TIMEOUT: Duration = Duration::from_mins(1);
/// Timeout of a package installation or build. Cold builds on two busy cores are slow.
pub const BUILD_TIMEOUT: Duration = Duration::from_hours(3);
/// The interval between two polls of an awaited condition.
pub const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The number of log lines shown after a failure.
pub const LOG_TAIL_LINES: usize = 60;
/// Timeout of a failover.
pub const FAILOVER_TIMEOUT: Duration = Duration::from_mins(1);
/// Timeout for reading back all written data.
pub const CHECK_TIMEOUT: Duration = Duration::from_mins(1);
