//! Timeouts, intervals and sizes of the harness.

use std::time::Duration;

pub use standby_e2e_base::limits::*;
pub use standby_workload::limits::*;

/// Timeout for the API server to pass `/readyz` after it starts.
pub const API_READY_TIMEOUT: Duration = Duration::from_secs(90);
/// Timeout for a server with millions of keys to answer after it starts.
pub const BENCH_START_TIMEOUT: Duration = Duration::from_mins(5);
/// Timeout for a step of a benchmark that writes or copies all of its data.
pub const BENCH_STEP_TIMEOUT: Duration = Duration::from_hours(1);
/// Timeout for a host's Node to become Ready after it starts.
pub const NODE_READY_TIMEOUT: Duration = Duration::from_mins(2);
/// Timeout for `containerd` to respond after it starts.
pub const CONTAINERD_TIMEOUT: Duration = Duration::from_mins(1);
/// Timeout for the deletion of a test's namespace.
pub const NAMESPACE_GONE_TIMEOUT: Duration = Duration::from_mins(2);
/// Timeout for deleting the files of a local Kubernetes, which take gigabytes after the full tier.
pub const CLUSTER_REMOVAL_TIMEOUT: Duration = Duration::from_mins(10);
/// Timeout for killed processes and their cgroups to disappear.
pub const GONE_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout of one plugin command. With `--wait` the plugin also applies its own.
pub const PLUGIN_TIMEOUT: Duration = Duration::from_mins(10);
/// Timeout for a `StandbyCluster` to become Ready.
pub const CLUSTER_READY_TIMEOUT: Duration = Duration::from_mins(2);
/// Timeout for a pod to be replaced, including the one-minute grace period of a lost host.
pub const POD_REPLACED_TIMEOUT: Duration = Duration::from_mins(3);
/// Timeout of one API request. The client has no read timeout by default.
pub const API_CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The request deadline of etcd's Go client, in milliseconds: the shortest that the manual advises.
pub const DEFAULT_CLIENT_DEADLINE_MS: u64 = 2_000;
/// How long the other operator takes to connect to the nodes, once their primary is on the
/// leader's host. Its connections are not visible from outside.
pub const OPERATOR_WARM_UP: Duration = Duration::from_secs(1);

/// The default timeout of one e2e test.
pub const TEST_TIMEOUT: Duration = Duration::from_mins(5);
/// Timeout of one published etcd or Kubernetes test. The longest allows itself 200 s.
pub const CONFORMANCE_TEST_TIMEOUT: Duration = Duration::from_mins(5);
/// Timeout of one `soak` round. Each of its faults may take up to [`CLUSTER_READY_TIMEOUT`] to
/// heal.
pub const SOAK_ROUND_TIMEOUT: Duration = Duration::from_mins(15);

/// The number of keys in the checked load. Small, so that requests contend.
pub const CHECKED_LOAD_KEYS: u32 = 10;
/// The number of checked-load clients that connect through the Service.
pub const CHECKED_LOAD_CLIENTS: usize = 4;
/// The delay between a checked-load client's requests. Checking time grows superlinearly with the
/// history.
pub const CHECKED_LOAD_PAUSE: Duration = Duration::from_millis(10);
/// The number of checked-load clients that connect through `-ha`.
pub const FORWARDED_CLIENTS: usize = 2;
/// The delay between their requests. Longer, so that they add little to the checking time.
pub const FORWARDED_PAUSE: Duration = Duration::from_millis(30);
/// The request interval of a client that is pinned to one node.
pub const PINNED_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of in-flight requests of a pinned client.
pub const PINNED_OUTSTANDING: usize = 64;
/// The request timeout of a pinned client: longer than any test keeps a node stopped.
pub const PINNED_TIMEOUT: Duration = Duration::from_secs(20);
/// The delay before a checked-load watcher reconnects.
pub const PINNED_PAUSE: Duration = Duration::from_millis(50);
/// The interval between lookups of the nodes' addresses.
pub const LOOKUP_INTERVAL: Duration = Duration::from_millis(500);
/// How long porcupine searches for a linearization before the checker falls back to revision order.
pub const CHECKER_SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of one run of the history checker.
pub const CHECKER_TIMEOUT: Duration = Duration::from_mins(4);

/// The one-way delay to a remote zone or site.
pub const WAN_DELAY: Duration = Duration::from_millis(100);
/// Timeout of one call of a record client. Machine load does not explain a longer one.
pub const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for the caches of ZEO clients to show the last commit. A client that a lagging replica
/// has turned away waits 10 s before it reconnects.
pub const CACHE_SETTLE: Duration = Duration::from_secs(30);
/// Timeout for Zope to start, and for one browser session.
pub const ZOPE_TIMEOUT: Duration = Duration::from_mins(2);
