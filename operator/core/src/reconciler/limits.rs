//! Timeouts and bounds of the reconcile loop, shared by the operator and the simulator. Names end in their
//! unit.

/// Timeout of a background API call.
pub const API_TIMEOUT_MS: u64 = 5_000;
/// Timeout of an API call that a failover or a new leader waits for.
pub const API_URGENT_TIMEOUT_MS: u64 = 2_000;
/// Upper bound of the adaptive API timeout. By default the API server waits 10 s for a webhook.
pub const API_TIMEOUT_MAX_MS: u64 = 12_000;
/// How long API timeouts stay raised after a call timed out.
pub const API_TIMEOUT_RAISED_FOR_MS: u64 = 60_000;
/// Delay before the leader retries a failed lease renewal.
pub const LEASE_RETRY_MS: u64 = 100;

/// Timeout for connecting to a node's control port.
pub const NODE_CONNECT_MS: u64 = 500;
/// Initial delay before reconnecting to a node.
pub const NODE_RETRY_MIN_MS: u64 = 20;
/// Maximum delay before reconnecting to a node.
pub const NODE_RETRY_MAX_MS: u64 = 500;
/// A session is closed after this long without a report, or after two heartbeat intervals if that is longer.
pub const NODE_SESSION_TIMEOUT_MS: u64 = 3_000;

/// Initial delay after a failed pass, endpoint write or batch of background work.
pub const RETRY_MIN_MS: u64 = 200;
/// Maximum delay after failed background work.
pub const RETRY_MAX_MS: u64 = 10_000;
/// Maximum delay after a failed pass or endpoint write. It bounds how long a failover waits once the API
/// server is back.
pub const FAILOVER_RETRY_MAX_MS: u64 = 1_000;

/// Maximum number of view writes in one pass. A failover needs two.
pub const VIEW_WRITES_PER_PASS_MAX: usize = 4;
/// Interval between live reads while the cached view is missing or older than the known one.
pub const VIEW_POLL_MS: u64 = 5_000;
/// Interval between live reads while nodes report a higher epoch than the known view has.
pub const VIEW_POLL_NODES_AHEAD_MS: u64 = 500;

/// Default interval at which objects are applied again although nothing changed.
pub const REAPPLY_INTERVAL_MS: u64 = 600_000;
/// The backoff for rejected objects and modified Services is capped at the reapply interval divided by this.
pub const REAPPLY_BACKOFF_DIVISOR: u64 = 10;
/// Minimum time between applies while another writer keeps modifying a Service, to avoid a hot loop.
pub const REAPPLY_DRIFT_MIN_MS: u64 = 5_000;
/// Interval between applies while certificates are being revoked. Each takes at most one step.
pub const REAPPLY_REVOKING_MS: u64 = 3_000;
/// How long the caches may lag behind an executed action. The action is not repeated within this time.
pub const CACHE_LAG_MS: u64 = 1_000;
/// Requeue interval while background work is deferred in favor of a failover.
pub const BACKGROUND_DEFERRED_POLL_MS: u64 = 100;
/// Maximum number of Events remembered per cluster for deduplication.
pub const EVENTS_REMEMBERED_MAX: usize = 256;
/// How often commands are sent again. The node may have refused them, or a delayed push on an abandoned
/// connection may have replaced its addresses and sources with older ones.
pub const NODE_COMMAND_RETRY_MS: u64 = 5_000;

/// How long a cluster may hold the slot for evening out the primaries.
pub const REBALANCE_SLOT_MS: u64 = 60_000;
/// The pause before the next cluster gets that slot, in which the last one's clients reconnect.
pub const REBALANCE_PAUSE_MS: u64 = 10_000;
/// The least time between two slots of one cluster, so that one that cannot move blocks no other.
pub const REBALANCE_AGAIN_MS: u64 = 600_000;
