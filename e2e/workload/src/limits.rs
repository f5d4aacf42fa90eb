//! Timeouts and sizes of the workload.

use std::time::Duration;

pub(crate) use standby_e2e_base::limits::{CHECK_TIMEOUT, FAILOVER_TIMEOUT};

/// Timeout of one put, after which the writer reconnects.
pub const PUT_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout of one put, including the connection, for writers on a slow network.
pub const LONG_PUT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of a writer's connection attempt. Short, because a pending connect to a dead host is
/// never redirected to the new endpoint.
pub const CONNECT_TIMEOUT: Duration = Duration::from_millis(250);
/// A writer's delay after a failed attempt.
pub const RECONNECT_PAUSE: Duration = Duration::from_millis(5);
/// The interval of a watch connection's keep-alive pings.
pub const WATCH_KEEP_ALIVE: Duration = Duration::from_millis(500);
/// Timeout of one keep-alive ping.
pub const WATCH_KEEP_ALIVE_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout for a watch to catch up with the last write.
pub const WATCH_SETTLE: Duration = Duration::from_secs(15);
/// The page size for reading back all keys.
pub const READ_PAGE_KEYS: i64 = 2_000;
