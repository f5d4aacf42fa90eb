//! Timeouts and bounds.

use std::time::Duration;

use standby_store::limits::FRAME_PAYLOAD_MAX_BYTES;

/// Maximum number of the source's endpoints, and of the cluster's nodes.
pub const ADDRESSES_MAX: usize = 32;
/// Maximum size of a request's token.
pub const REQUEST_BYTES_MAX: usize = 256;

/// Timeout for connecting, and for a call that reads little.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a call that may read a whole database. Pings detect a dead source sooner.
pub const SCAN_TIMEOUT: Duration = Duration::from_mins(10);
/// Interval between HTTP/2 pings. etcd disconnects a client that pings within 5 s.
pub const PING_INTERVAL: Duration = Duration::from_secs(20);
/// How long to wait for the TLS alert that explains a closed connection.
pub const ALERT_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for the next event while the source is ahead.
pub const EVENT_TIMEOUT: Duration = Duration::from_mins(2);
/// An idle session with a node is replaced after this long. The node closes it after 15 s.
pub const SESSION_IDLE_MAX: Duration = Duration::from_secs(10);

/// Interval between polls of the source's revision, compaction and freeze.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Minimum pause after a failure. The pause is a tenth of how long the failure has lasted.
pub const RETRY_PAUSE_MIN: Duration = Duration::from_millis(100);
/// Maximum pause after a failure.
pub const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);
/// An outage is reported after this long, so that a failover or an expired token is not.
pub const OUTAGE_REPORT_DELAY: Duration = Duration::from_secs(3);
/// A request fails after an outage of this length.
pub const OUTAGE_MAX: Duration = Duration::from_secs(20);
/// A cutover is aborted if copying the rest from the frozen source takes this long.
pub const FREEZING_MAX: Duration = Duration::from_mins(1);
/// A cutover freezes the source once a round of catching up takes less than this.
pub const SHORT_ROUND: Duration = Duration::from_millis(250);
/// Maximum number of rounds of catching up before the source is frozen.
pub const ROUNDS_MAX: usize = 10;
/// How long a forced cutover copies from a source that may still answer.
pub const LAST_COPY_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the last check of a frozen source that was polled until then. It may be stopped.
pub const LAST_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// A forced cutover jumps this far above the highest revision seen. It exceeds the usual
/// `--bump-revision` of etcd, and stays below the jump of a restore from an earlier backup.
pub const FORCED_JUMP_REVISIONS: i64 = 1 << 32;
/// A backlog of this many revisions causes a warning.
pub const LARGE_BACKLOG_REVISIONS: i64 = 10_000;

/// Maximum size of one revision, which must fit in a log entry.
pub const REVISION_BYTES_MAX: usize = FRAME_PAYLOAD_MAX_BYTES - 1024;
/// Maximum size of a response of the source.
pub const RESPONSE_BYTES_MAX: usize = FRAME_PAYLOAD_MAX_BYTES;
/// How much of the source's list of v2 keys is read. Its first entry is enough.
pub const V2_RESPONSE_BYTES: u64 = 4 << 10;
/// Maximum size of a call with several revisions.
pub const BATCH_BYTES: usize = 1 << 20;
/// Maximum number of revisions in a call.
pub const BATCH_REVISIONS: usize = 1_000;
/// Maximum number of concurrent requests for the TTLs of leases.
pub const LEASE_CALLS_MAX: usize = 64;
/// Maximum number of keys in a page from kine.
pub const PAGE_KEYS: i64 = 1_000;
