//! Timeouts and bounds of the operator's I/O. Names end in their unit. Those that the simulator
//! shares are in [`standby_operator_core::reconciler::limits`].

use standby_operator_core::reconciler::limits::API_URGENT_TIMEOUT_MS;
pub use standby_operator_nodes::clock::{duration, ms};

/// How often a call of the election, a failover or a takeover is sent within its usual timeout.
/// With a raised timeout, the attempts go on at the same interval, but only this many stay in flight.
pub const API_ATTEMPTS_MAX: u32 = 4;
/// How many further attempts all urgent calls together may send at once: one for each write of a view
/// or an endpoint that can be in flight.
pub const API_HEDGE_BURST: u32 = 64;
/// The time between further attempts of all urgent calls together, once that burst is used up.
pub const API_HEDGE_INTERVAL_MS: u64 = 125;
/// An attempt that is answered this many times as fast as an earlier one shows that requests were lost.
pub const API_HEDGE_SPEEDUP: u32 = 4;
/// How long an idle connection for calls is kept. It is the time between two attempts of a failover
/// call, so a later attempt gets a connection that is new or has answered since the last one.
pub const API_IDLE_MS: u64 = API_URGENT_TIMEOUT_MS / API_ATTEMPTS_MAX as u64;
/// The time after which a further connection is attempted while none has been established.
pub const API_CONNECT_AGAIN_MS: u64 = 100;

/// How long a leader may reach nodes on only one of several hosts before it resigns.
pub const ISOLATION_TIMEOUT_MS: u64 = 10_000;
/// The timeout before a first resignation if the primary on that host has lost every follower too.
pub const ISOLATION_CONFIRMED_TIMEOUT_MS: u64 = 1_500;
/// How often consecutive resignations double the longer timeout. The result, 640 s, exceeds the
/// duration of anything a leader does.
pub const ISOLATION_DOUBLINGS_MAX: u32 = 6;
/// Minimum number of other hosts with running nodes. With only one, either side could be isolated.
pub const ISOLATION_OTHER_HOSTS_MIN: usize = 2;
/// Interval between isolation checks.
pub const ISOLATION_POLL_MS: u64 = 250;
/// How long a leader that resigned stays out of the election, so that another replica can win it.
pub const ISOLATION_REJOIN_DELAY_MS: u64 = 3_000;

/// Maximum number of concurrent background calls. Even a small API server handles a hundred times as many
/// per second without delay.
pub const API_BACKGROUND_CALLS_MAX: usize = 16;
/// Number of concurrent background calls that are allowed however slow the API server is.
pub const API_BACKGROUND_CALLS_MIN: usize = 2;
/// A call that takes this long indicates an overloaded API server. A healthy one needs tens of milliseconds.
pub const API_SLOW_CALL_MS: u64 = 250;
/// Maximum number of concurrent failover calls. The limit is separate, so that they never queue behind others.
pub const API_FAILOVER_CALLS_MAX: usize = 32;
/// Maximum number of concurrent calls by a new leader that is taking over its clusters.
pub const API_TAKEOVER_CALLS_MAX: usize = 16;
/// Maximum number of concurrent writes of overdue statuses.
pub const API_STATUS_CALLS_MAX: usize = 8;
/// Maximum time for which a call that has a permit yields to calls of higher priority.
pub const API_YIELD_MAX_MS: u64 = 2_000;
/// Maximum time that a call waits for a permit.
pub const API_QUEUE_TIMEOUT_MS: u64 = 30_000;
/// Timeout for connecting to the API server. A host that has just booted drops the first packets, and kube's
/// default would then keep the operator out of the election for 30 s.
pub const API_CONNECT_MS: u64 = 1_500;
/// Timeout for one page of a list.
pub const API_LIST_MS: u64 = 30_000;
/// The number of objects in one page of a list, which is in memory as a whole.
pub const API_LIST_PAGE_OBJECTS: u32 = 100;

/// Maximum nesting of an object that is parsed. `serde_json` stops at 128, including the list around it.
pub const OBJECT_DEPTH_MAX: usize = 64;
/// Maximum number of objects, lists and scalars in an object that is parsed.
pub const OBJECT_VALUES_MAX: usize = 32_768;
/// Maximum size of the JSON of an object that is parsed.
pub const OBJECT_BYTES_MAX: usize = 512 << 10;
/// How many warnings about unreadable objects are remembered, so that each is logged only once.
pub const OBJECT_WARNINGS_REMEMBERED: usize = 1_024;

/// Server-side timeout of a watch, after which it is resumed. kube abandons a dead watch 5 s after this.
pub const WATCH_SECONDS: u32 = 30;
/// Read timeout of watch connections. It exceeds the idle time of a healthy watch, so it only affects
/// requests that never got a response.
pub const WATCH_READ_TIMEOUT_MS: u64 = 40_000;
/// How long startup waits for a namespace that the operator is forbidden to list, since its role may have
/// just been created. After that the operator continues without the namespace.
pub const NAMESPACE_FORBIDDEN_MS: u64 = 3_000;

/// Interval between pings to an archiver or mirror.
pub const TASK_PING_MS: u64 = 2_000;

/// Time added to the reapply interval per cluster, once the total exceeds the default. A dozen requests for
/// each of a thousand clusters would otherwise be a constant load.
pub const REAPPLY_PER_CLUSTER_MS: u64 = 2_000;
/// Interval between writes of a status in which only log indexes have changed.
pub const STATUS_INTERVAL_MS: u64 = 10_000;
/// The same while a node resyncs. Each write also logs the progress.
pub const STATUS_INTERVAL_RESYNC_MS: u64 = 3_000;
/// How long a change of roles may wait for a batch to write it to the status.
pub const STATUS_OVERDUE_MS: u64 = 1_000;
/// Maximum delay between failed writes of such a status.
pub const STATUS_OVERDUE_RETRY_MAX_MS: u64 = 30_000;
/// How many fields that the CRD lacks are left out of a status. Each costs a call.
pub const STATUS_OMITTED_FIELDS_MAX: usize = 32;
/// Minimum time between attempts to adopt the same objects.
pub const ADOPT_RETRY_MS: u64 = 60_000;
/// The page size when looking for an available `PersistentVolume`.
pub const VOLUMES_PER_PAGE: u32 = 250;
/// Maximum number of pages that are read when looking for an available `PersistentVolume`.
pub const VOLUME_PAGES_MAX: usize = 100;
/// How long a host may take to set up a pod before its volume's node affinity is looked up.
pub const SANDBOX_LOOKUP_AFTER_MS: u64 = 60_000;

/// Delay before an Event is sent, so that it does not compete with a failover step that blocks writes.
pub const EVENT_DELAY_MS: u64 = 500;
/// Maximum number of Events waiting to be sent; further ones are only logged. Fifty simultaneous failovers
/// emit about two hundred.
pub const EVENTS_QUEUED_MAX: usize = 512;
/// Maximum length of an Event's message. The API's limit is 1024.
pub const EVENT_NOTE_BYTES_MAX: usize = 1_000;
/// Capacity of an actor's queue of background results.
pub const DONE_QUEUED_MAX: usize = 8;
/// Capacity of the change queue. If it overflows, the supervisor wakes every actor.
pub const CHANGES_QUEUED_MAX: usize = 1_024;

/// Maximum number of concurrent HTTP connections: the kubelet's two probes, and metrics scrapers.
pub const HTTP_CONNECTIONS_MAX: usize = 256;
/// Maximum lifetime of an HTTP connection. It equals Prometheus' default scrape timeout.
pub const HTTP_CONNECTION_MS: u64 = 10_000;

/// Maximum number of worker threads, not counting the heartbeat thread. There is little work, and each
/// thread retains memory.
pub const WORKERS_MAX: usize = 4;
/// How long shutdown waits for tasks to stop.
pub const SHUTDOWN_MS: u64 = 3_000;

/// HTTP connections that the kernel queues until they are accepted.
pub const HTTP_BACKLOG: i32 = 1_024;
