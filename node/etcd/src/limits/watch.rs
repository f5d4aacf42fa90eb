//! Watch streams and their history reads.

/// Capacity of a watch stream's queue. Beyond it the stream's watchers become unsynced and read
/// history.
pub const WATCH_QUEUE_BYTES: usize = 4 << 20;
/// The memory of a revision that an empty queue accepts even if the budget is full. It is enough for
/// locks and elections.
pub const WATCH_UNRESERVED_BYTES: u64 = 4 << 10;
/// A stream handles no request while this many responses without events are queued.
pub const WATCH_REPLIES_MAX: usize = 8;
/// A stream with fewer queued responses sends all its watchers' events in revision order. Beyond this
/// many, etcd gives up that order too.
pub const WATCH_REORDER_ITEMS_MIN: usize = 128;
/// An unsynced stream reads more history once its queue has drained to this size.
pub const WATCH_QUEUE_LOW_BYTES: usize = 32 << 10;
/// Target size of the events returned by one history read.
pub const WATCH_HISTORY_BYTES: usize = 1 << 20;
/// Target size of a stream's first history read. The size doubles with each read, so that a client
/// that does not read costs little.
pub const WATCH_HISTORY_FIRST_BYTES: usize = 64 << 10;
/// A history read returns about this many events for each of its watchers, if they all watch the
/// same keys. This bounds the work and memory of queuing them.
pub const WATCH_HISTORY_EVENTS_EACH: usize = 64;
/// Fewer watchers share as many events as this number would get.
pub const WATCH_HISTORY_WATCHERS_MIN: usize = 1_024;
/// Maximum bytes scanned by one history read. A read cannot be canceled and may match nothing.
pub const WATCH_SCAN_MAX_BYTES: usize = 16 << 20;
/// Maximum number of changed keys that one history read searches, and of the changes that it takes from them.
pub const WATCH_INDEX_KEYS_MAX: usize = 10_000;
/// That search releases the state's lock after this many keys.
pub const WATCH_INDEX_SLICE_KEYS: usize = 10_000;
/// Fewer revisions than this are cheaper to scan than to search the index for.
pub const WATCH_SEARCH_REVISIONS_MIN: i64 = 100;
/// Revisions are batched into one response up to this size.
pub const WATCH_RESPONSE_BYTES: usize = 256 << 10;
/// Size limit of a response fragment. As in etcd, it is the request size limit plus the gRPC
/// overhead.
pub const WATCH_FRAGMENT_BYTES: usize = (1536 + 512) << 10;
/// The number of watchers on a node, across all streams, at which the largest holders get no more.
pub const WATCHERS_MAX: usize = 1_000_000;
/// Default interval of progress notifications. Clients resume a watch from the last revision they
/// received, which may be compacted if it is old. kubeadm configures etcd with the same value.
pub const WATCH_PROGRESS_INTERVAL_MS: u64 = 5_000;
/// Minimum configurable interval of progress notifications.
pub const WATCH_PROGRESS_INTERVAL_MIN_MS: u64 = 100;
/// A stream opened with `hasleader` is closed after this long without a known primary: three of
/// etcd's election timeouts.
pub const NO_LEADER_TIMEOUT_MS: u64 = 3_000;
