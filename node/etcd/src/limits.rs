//! Size limits, timeouts and configuration defaults of this crate.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Default of the largest request written to the log. This is etcd's, which clients may rely on.
pub const MAX_REQUEST_BYTES: usize = 3 * 512 * 1024;
/// The values of `--max-request-bytes`. An entry of the largest size fits in a log frame, and in
/// the free space that the node checks for before applying.
pub const MAX_REQUEST_BYTES_RANGE: RangeInclusive<usize> = 1024..=16 * 1024 * 1024;
/// Extra message size that gRPC accepts, so that an oversized request gets etcd's error rather than
/// gRPC's.
pub const GRPC_OVERHEAD_BYTES: usize = 512 * 1024;
/// Default of the maximum number of operations in a transaction.
pub const MAX_TXN_OPS: usize = 128;
/// The values of `--max-txn-ops`.
pub const MAX_TXN_OPS_RANGE: RangeInclusive<usize> = 1..=1_000_000;
/// A transaction may compare, read or delete this many key ranges for each operation that it may
/// have; the same as is possible without nesting. Nesting would allow tens of thousands, and one
/// entry could occupy every node for hours, again after each restart.
pub const TXN_SCANS_PER_OP: usize = 2;
/// Maximum nesting depth of transactions, counting the outermost. The log decoder allows 100 nested
/// messages, and each level takes two.
pub const MAX_TXN_LEVELS: usize = 32;
/// The quota used when 0 is configured, and the upper bound of a quota derived from the disk size.
/// This is etcd's default.
pub const DEFAULT_QUOTA_BYTES: u64 = 2 * 1024 * 1024 * 1024;
/// With less free disk space, no key is deleted. No checkpoint fits either, so that would free nothing.
pub const DELETION_MIN_FREE_BYTES: u64 = 8 << 20;
/// Quota charged for a put in addition to its key and value.
pub const QUOTA_KEY_OVERHEAD_BYTES: u64 = 256;
/// Quota charged for a lease.
pub const QUOTA_LEASE_OVERHEAD_BYTES: u64 = 64;

/// Maximum lease TTL in seconds.
pub const MAX_LEASE_TTL_S: i64 = 9_000_000_000;
/// Minimum lease TTL in seconds. Shorter TTLs are raised to it.
pub const MIN_LEASE_TTL_S: i64 = 2;
/// The TTL of a lease that only a mirrored key names. The cutover replaces it, so it runs only in a
/// restored backup.
pub const PLACEHOLDER_LEASE_TTL_S: i64 = 3_600;
/// Time added to every lease's TTL after a promotion.
pub const LEASE_PROMOTION_GRACE_MS: u64 = 1_000;
/// A longer gap between two proofs of primacy counts as time in which clients could not renew their
/// leases.
pub const LEASE_PROOF_GAP_MS: u64 = 1_000;
/// Interval between checks for expired leases.
pub const LEASE_TICK_MS: u64 = 500;
/// Maximum number of leases revoked per second on expiry.
pub const LEASE_EXPIRIES_PER_S: usize = 1_000;
/// Maximum number of concurrent revocations of expired leases.
pub const LEASE_EXPIRIES_IN_FLIGHT: usize = 64;
/// Delay before a failed revocation of an expired lease is retried.
pub const LEASE_EXPIRY_RETRY_MS: u64 = 3_000;
/// Number of recent grants and revocations kept for the lessor. If it falls further behind, it
/// rescans all leases.
pub const LEASE_CHANGES_KEPT: usize = 4_096;
/// How long a keep-alive waits for an expired lease to be revoked.
pub const LEASE_REVOKE_WAIT_MS: u64 = 5_000;
/// How long a lease request waits for the role to become `Primary` after primacy was proven. This
/// is normally immediate, unless the standby is lost at that moment.
pub const ROLE_UPDATE_WAIT_MS: u64 = 5_000;
/// Responses buffered per keep-alive stream.
pub const KEEP_ALIVE_QUEUE: usize = 16;
/// Maximum number of queued keep-alives that are renewed under one proof of primacy.
pub const KEEP_ALIVE_BATCH: usize = 1_024;

/// Capacity of the cache of recently written records, used for reads, previous values and unsynced
/// watchers.
pub const RECORD_CACHE_BYTES: usize = 16 * 1024 * 1024;
/// How much a value may grow between proposing and applying an `ignore_value` put. This affects how
/// logged entries apply, so it must never change.
pub const IGNORE_VALUE_SLACK_BYTES: usize = 64;
/// An apply group ends once its records reach this size, which is below the free space that the
/// node checks for beforehand.
pub const RECORDS_PER_APPLY_BYTES: usize = 16 * 1024 * 1024;
/// An apply group ends once its responses reach this size. A tiny transaction can return a whole
/// range.
pub const RESPONSES_PER_APPLY_BYTES: usize = 16 * 1024 * 1024;
/// An apply group ends once it has this many engine changes. A tiny entry can delete a whole range.
pub const CHANGES_PER_APPLY: usize = 16_384;
/// One entry's records are written to the engine in parts of this many, so that deleting a large
/// range needs little memory.
pub const RECORDS_PER_PART: u32 = 16_384;
/// The number of entries whose previous records are prefetched together.
pub const PREFETCH_ENTRIES: usize = 64;
/// A prefetch that takes this long has waited for the disk, so the rest run in parallel.
pub const PREFETCH_SLOW_US: u64 = 200;
/// Maximum number of parallel prefetches.
pub const PREFETCH_THREADS_MAX: usize = 8;
/// Keys that a compaction's sweep visits per apply group.
pub const SWEEP_KEYS_PER_APPLY: usize = 2_048;
/// Versions that a compaction's sweep deletes per apply group.
pub const SWEEP_VERSIONS_PER_APPLY: usize = 4_096;
/// Interval of a physical compaction's sweep entries while the engine is backlogged.
pub const SWEEP_PAUSE_MS: u64 = 100;
/// Maximum number of sweep entries logged for one physical compaction.
pub const SWEEP_ENTRIES_MAX: usize = 1_000_000;
/// Sweep entries that the primary logs per lease tick, in addition to the sweeping done by every
/// apply group.
pub const SWEEPS_PER_TICK: usize = 16;
/// Attempts of a read that races with compactions. After that a range reads from an engine
/// snapshot, and a transaction times out.
pub const READ_ATTEMPTS: usize = 4;
/// A range scans the engine once this many of its records in a row were neighbors. Starting a scan
/// costs several lookups.
pub const READ_AHEAD_AFTER_RECORDS: u32 = 8;
/// Records are neighbors if the second is among this many after the first.
pub const READ_AHEAD_GAP_RECORDS: u8 = 4;
/// Apply groups between two refreshes of the size on disk.
pub const DISK_BYTES_EVERY_GROUPS: u32 = 64;
/// A smaller state is not merged to reclaim space. This is half of the smallest quota.
pub const RECLAIM_MIN_BYTES: u64 = 8 * 1024 * 1024;
/// Maximum number of running or queued merges. They run one at a time.
pub const RECLAIMS_MAX: usize = 3;
/// The disk space that must stay free in addition to a merge's output. It covers the merge's own
/// reserve and one log segment.
pub const RECLAIM_RESERVE_BYTES: u64 = 320 * 1024 * 1024;
/// Delay before a failed conversion to segments is tried again.
pub const CONVERSION_RETRY_MS: u64 = 5 * 60_000;
/// Delay before a conversion is tried again if it met damaged data, or if the disk still seems to
/// lack the space.
pub const CONVERSION_FUTILE_RETRY_MS: u64 = 60 * 60_000;
/// What a record counts toward the quota beyond its encoding: its revision and its checksum.
pub const QUOTA_RECORD_BYTES: u64 = 21;
/// What a lease counts toward the quota.
pub const QUOTA_LEASE_BYTES: u64 = 32;
/// Maximum number of records whose sizes are encoded together.
pub const SIZES_PER_CHUNK: usize = 64;
/// Target size of a snapshot chunk.
pub const SNAPSHOT_CHUNK_BYTES: usize = 256 * 1024;
/// Maximum number of records that a chunk names as already held by the receiver. Part of snapshot
/// format 2, because the receiver rejects more.
pub const SNAPSHOT_HELD_RECORDS_MAX: usize = 32_768;
/// A chunk ends once those records reach this size. Both sides read them to compare a digest.
pub const SNAPSHOT_HELD_BYTES: usize = 16 * 1024 * 1024;

// Snapshots in etcd's format, hashes, alarms, locks and elections.

/// Maximum number of concurrent calls that read the whole state: snapshots and hashes.
pub const FULL_READS_MAX: usize = 4;
/// How long a further such call waits for one of them to end.
pub const FULL_READ_WAIT_MS: u64 = 30_000;
/// A state up to this size is read without flushing the engine's memtables first.
pub const IMAGE_SHORT_READ_BYTES: u64 = 4 << 20;
/// Size of a message of a snapshot. This is etcd's.
pub const SNAPSHOT_BLOB_BYTES: usize = 32 << 10;
/// Messages of a snapshot that are buffered at each of its two stages.
pub const SNAPSHOT_BLOBS_READY: usize = 8;
/// A snapshot ends if its client reads nothing for this long, because it pins disk space.
pub const SNAPSHOT_STALL_MS: u64 = 60_000;
/// The highest revision or version that an imported file may have. Later writes cannot overflow.
pub const IMPORT_REVISION_MAX: i64 = 1 << 62;
/// How much of a compressed file is unpacked to recognize a snapshot: both meta pages of bbolt.
pub const UNPACK_PREVIEW_BYTES: u64 = 128 << 10;
/// Maximum number of files in a zip archive with a snapshot.
pub const UNPACK_ENTRIES_MAX: usize = 64;
/// Maximum number of activated alarms. This affects how logged entries apply, so it must never
/// change.
pub const ALARMS_MAX: usize = 1_024;
/// TTL of the lease for a lock or campaign that names none. This is etcd's.
pub const QUEUE_LEASE_TTL_S: i64 = 60;
/// A waiter for a lock or election checks the index this often, in addition to its watch.
pub const QUEUE_RECHECK_MS: u64 = 10_000;

// Watch.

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
/// Maximum number of index keys searched for the first revision that concerns a watcher.
pub const WATCH_INDEX_KEYS_MAX: usize = 10_000;
/// Fewer revisions than this are cheaper to scan than to search the index for.
pub const WATCH_SEARCH_REVISIONS_MIN: i64 = 1_000;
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

// The client port.

/// Idle time before TCP keepalive probes start. They cover connections that are not, or not yet,
/// HTTP/2.
pub const CLIENT_KEEPALIVE_MS: u64 = 60_000;
/// Interval between unanswered TCP keepalive probes.
pub const CLIENT_KEEPALIVE_INTERVAL_MS: u64 = 10_000;
/// Unanswered TCP keepalive probes after which the connection is closed.
pub const CLIENT_KEEPALIVES_MAX: u32 = 3;
/// Grace period for in-flight requests when connections are closed.
pub const CLOSE_GRACE_MS: u64 = 1_000;
/// A connection that was asked to reconnect is closed once it has had no call for this long, in case
/// its client ignores the GOAWAY.
pub const RECONNECT_GRACE: Duration = Duration::from_secs(5);
/// Delay after `accept` fails, for example for lack of file descriptors.
pub const ACCEPT_RETRY_MS: u64 = 50;
/// HTTP/2 stream window, large enough that a large value does not wait for flow control.
pub const H2_STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// HTTP/2 connection window. h2 closes a connection whose unread small frames, at up to 256 bytes
/// each, exceed half of it. This allows a whole stream window of the smallest gRPC messages.
pub const H2_CONNECTION_WINDOW_BYTES: u32 = 128 * H2_STREAM_WINDOW_BYTES;
/// Minimum delay before a ping ACK is sent with a response. It is much longer than a request takes,
/// so that clients send few pings.
pub const PING_ACK_MIN_DELAY_MS: u64 = 100;
/// Maximum delay of a ping ACK, shorter than any keepalive timeout.
pub const PING_ACK_MAX_DELAY_MS: u64 = 150;
/// Once this much was sent since a ping, its ACK goes with the next write. A client that receives a
/// lot sizes its windows from pings.
pub const PING_ACK_FLUSH_BYTES: usize = 16 << 10;
/// Maximum number of streams that a client may reset before they are accepted. Many requests time
/// out together in a failover, and that must not close the connection.
pub const H2_RESETS_PENDING_MAX: usize = 4_096;
/// Interval of HTTP/2 pings to an idle client. This is etcd's. A suspended process answers no ping,
/// and TCP keepalive finds a vanished host.
pub const H2_KEEPALIVE_INTERVAL_MS: u64 = 2 * 3_600_000;
/// Timeout of those pings.
pub const H2_KEEPALIVE_TIMEOUT_MS: u64 = 20_000;
/// A smaller response is not compressed.
pub const GZIP_MIN_BYTES: usize = 1 << 10;
/// A response of at least this size is compressed on a blocking thread.
pub const GZIP_INLINE_BYTES: usize = 256 << 10;
/// A JSON request may be this many times the size of the largest gRPC message.
pub const GATEWAY_JSON_FACTOR: usize = 2;
/// Maximum nesting of JSON objects and arrays. This is etcd's.
pub const GATEWAY_JSON_DEPTH_MAX: usize = 10_000;
/// Maximum nesting of messages in a JSON request, as in the protobuf decoder.
pub const GATEWAY_MESSAGE_DEPTH_MAX: usize = 100;
/// An error quotes at most this much of a JSON request.
pub const GATEWAY_QUOTED_BYTES: usize = 256;
/// Timeout for the body of a JSON request that is not a stream.
pub const GATEWAY_BODY_MS: u64 = 60_000;
/// How long the unused rest of such a body is read.
pub const GATEWAY_DISCARD_MS: u64 = 2_000;
/// How long a JSON request waits for others to end under `--max-concurrent-streams`.
pub const GATEWAY_QUEUED_MS: u64 = 30_000;
/// Timeout of an HTTP health check.
pub const HEALTH_CHECK_MS: u64 = 5_000;

// The key index.

/// A node of the index is split when it has this many keys or children.
pub const INDEX_NODE_ITEMS_MAX: usize = 64;
/// A node with fewer is merged with its neighbor.
pub const INDEX_NODE_ITEMS_MIN: usize = 16;
/// Maximum number of listings at past revisions whose count is remembered for their next page.
pub const INDEX_LISTINGS_MAX: usize = 64;
/// A listing with fewer keys left is not remembered.
pub const INDEX_LISTING_KEYS_MIN: u64 = 512;
/// Nor is one whose key and range end are longer.
pub const INDEX_LISTING_BYTES_MAX: usize = 8 << 10;
/// The index is rebuilt in batches of its own size divided by this. Two exist at a time.
pub const INDEX_LOAD_DIVISOR: u64 = 8;
/// The bounds of the size of those batches.
pub const INDEX_LOAD_BYTES: RangeInclusive<usize> = 1 << 20..=32 << 20;
/// A deletion of a range copies this much of its keys out of the index at a time.
pub const DELETE_KEYS_BYTES: usize = 256 << 10;

/// Delay between a follower rejecting a primary-only request and asking the client to reconnect, and
/// between asking a client and ending its keep-alive streams.
pub const RECONNECT_DELAY_MS: u64 = 250;
/// Interval of HTTP/2 pings to the new primary while requests are forwarded to it.
pub const FORWARD_KEEPALIVE_MS: u64 = 500;
/// Timeout of those pings.
pub const FORWARD_KEEPALIVE_TIMEOUT_MS: u64 = 1_000;
/// Maximum number of requests held while a primary that stepped down waits to learn its successor.
/// Others are handled locally at once.
pub const REQUESTS_HELD_MAX: usize = 10_000;
/// How long such a request is held.
pub const REQUESTS_HELD_MS: u64 = 2_000;
/// Window of the single connection that carries all forwarded requests: the maximum that HTTP/2
/// allows.
pub const H2_SHARED_WINDOW_BYTES: u32 = (1 << 31) - 1;
/// How long a standalone node leaves connections in the accept queue while it is not primary yet.
pub const STANDALONE_READY_MS: u64 = 5_000;

// The HA port.

/// Interval between a starting node's checks of whether it has caught up with a primary.
pub const HA_OPEN_RETRY_MS: u64 = 20;
/// How long a lease call is repeated until a primary answers. Writes have the same timeout.
pub const PRIMARY_CALL_MS: u64 = 7_000;
/// How long a view must last before its primary asks clients to reconnect. By then all hosts route
/// the Service to followers.
pub const HA_REBALANCE_AFTER_MS: u64 = 5_000;

// Quota, automatic compaction and redirecting clients.

/// Space excluded from a disk-derived quota: three log segments, the engine's journal (about 80
/// MiB), and the headroom that a merge leaves.
pub const QUOTA_HEADROOM_BYTES: u64 = 528 << 20;
/// Lower bound of a disk-derived quota.
pub const QUOTA_MIN_BYTES: u64 = 16 << 20;
/// Number of times per retention period that the current revision is sampled for compaction.
pub const COMPACTION_SAMPLES: usize = 10;
/// The retention period that sets the sampling interval when none is configured. All history is
/// then kept while there is space.
pub const COMPACTION_RETENTION_MS: u64 = 3_600_000;
/// Interval between checks for whether space pressure requires a compaction.
pub const COMPACTION_CHECK_MS: u64 = 5_000;
/// Maximum number of those checks between compactions of a state that stays full: one hour.
pub const COMPACTION_BACKOFF_CHECKS_MAX: u32 = 720;
/// Minimum configurable history retention.
pub const COMPACTION_RETENTION_MIN_MS: u64 = 60_000;
/// Minimum of `--auto-compaction-retention` as a duration.
pub const COMPACTION_PERIOD_MIN_MS: u64 = 1_000;
/// Interval between compactions by number of revisions. This is etcd's.
pub const COMPACTION_REVISIONS_INTERVAL_MS: u64 = 300_000;
/// Delays after losing the primary role at which client connections are closed. The first lets
/// hosts pick up the Service's new endpoint (about 20 ms). The others catch clients that
/// reconnected too early: a second endpoint change within a second can take up to a second to reach
/// the hosts.
pub const CLIENTS_CLOSED_AFTER_MS: [u64; 3] = [40, 300, 1_500];
/// How long a node that stepped down forwards requests to the new primary. Hosts pick up a Service
/// change within one second, or two if it closely follows another.
pub const FORWARD_MS: u64 = 4_000;
/// Number of attempts to connect to the new primary for forwarding.
pub const FORWARD_ATTEMPTS: u32 = 5;
/// Delay between those attempts.
pub const FORWARD_RETRY_MS: u64 = 20;
/// Delays at which client connections are closed during forwarding: once while it is active, and
/// once after it ends, for clients that reconnected to this node.
pub const FORWARD_CLOSED_AFTER_MS: [u64; 2] = [2_500, 4_100];
/// How long a terminating node keeps forwarding requests before it exits, so that hosts stop routing
/// its Services to it first.
pub const FORWARD_BEFORE_EXIT_MS: u64 = 1_500;
/// Interval between quota checks, which also recompute a disk-derived quota.
pub const QUOTA_CHECK_MS: u64 = 1_000;
/// Delay before the first repeated merge of a state that is near its quota. Doubles each time.
pub const MERGE_RETRY_MIN_MS: u64 = 30_000;
/// Maximum delay between such merges.
pub const MERGE_RETRY_MAX_MS: u64 = 3_600_000;

// Authentication.

/// Maximum size of the name of a user or role. It is part of engine keys and of tokens.
pub const AUTH_NAME_BYTES_MAX: usize = 1_024;
/// Maximum size of a request to the Auth service. Many can wait for bcrypt at once.
pub const AUTH_REQUEST_BYTES_MAX: usize = 16 << 10;
/// Interval at which the primary reads `--root-password-file`.
pub const AUTH_CHECK_MS: u64 = 1_000;
/// How long a request waits for auth to be enabled on a node with `--root-password-file`.
pub const AUTH_READY_WAIT_MS: u64 = 3_000;
/// Polling interval of that wait.
pub const AUTH_READY_POLL_MS: u64 = 50;
/// etcd's default bcrypt cost.
pub const BCRYPT_COST: u32 = 10;
/// bcrypt uses no more of a password.
pub const PASSWORD_BYTES_MAX: usize = 72;
/// Password hashing may use the CPUs divided by this, and at least one.
pub const PASSWORD_CPU_DIVISOR: usize = 2;
/// Maximum number of passwords that wait to be hashed, or to be verified for one user.
pub const PASSWORD_QUEUE_MAX: usize = 1_024;
/// How long a password waits for its turn.
pub const PASSWORD_WAIT_MS: u64 = 15_000;
/// Maximum number of users whose verified password is remembered.
pub const PASSWORDS_REMEMBERED_MAX: usize = 4_096;
/// etcd's default lifetime of a token.
pub const TOKEN_TTL_S: u64 = 300;
/// Maximum number of verified tokens that a node remembers.
pub const TOKENS_REMEMBERED_MAX: usize = 16_384;

// Responses on their way to clients.

/// The budget for responses and queued watch events, without a memory limit.
pub const BUDGET_DEFAULT_BYTES: u64 = 256 << 20;
/// With a memory limit, the budget is the memory of the largest response divided by this.
pub const BUDGET_DIVISOR: u64 = 4;
/// The bounds of the budget for responses. Half of the smallest budget holds an event of the
/// default maximum size.
pub const BUDGET_BYTES: RangeInclusive<u64> = 16 << 20..=1 << 30;
/// A response's reservation grows in steps of this size.
pub const RESERVATION_STEP_BYTES: u64 = 8 << 10;
/// A response up to this size may use the part of the budget that large ones must leave.
pub const SMALL_RESPONSE_BYTES: u64 = 64 << 10;
/// A read up to this size never waits for a turn, however small the frames are.
pub const INLINE_READ_BYTES_MIN: usize = 8 << 10;
/// A read that visits this many keys must wait for a turn.
pub const INLINE_READ_KEYS: usize = 2_048;
/// Maximum number of concurrent range reads outside a turn. Each takes a thread.
pub const INLINE_READS_MAX: usize = 16;
/// A transaction that returns more than this many single keys is treated like a range.
pub const POINT_READS_MAX: usize = 2;
/// How long a request waits for its turn.
pub const TURN_WAIT_MS: u64 = 120_000;
/// The sizes of a response's frames. The first applies while unwritten frames take less than half
/// of their share, the second until they fill it, and the third after that.
pub const FRAME_BYTES: [usize; 3] = [64 << 10, 8 << 10, 1 << 10];
/// A chunk of a body is sent as one frame if it exceeds the frame size by at most this much.
pub const FRAME_SLACK_BYTES: usize = 256;
/// Maximum number of a call's frames that the connection has taken but not written.
pub const FRAMES_IN_FLIGHT: usize = 2;
/// The largest HTTP/2 frame that gRPC clients take.
pub const FULL_FRAME_BYTES: usize = 16 << 10;
/// Full frames are joined into writes of this size, which is all that a call may have in flight.
pub const COALESCED_WRITE_BYTES: usize = FRAMES_IN_FLIGHT * FRAME_BYTES[0];
/// The share of unwritten frames, without a memory limit.
pub const FRAMES_DEFAULT_BYTES: u64 = 64 << 20;
/// At least this much of a reloaded response is kept.
pub const RELOAD_WINDOW_BYTES: usize = 256 << 10;
/// A stream's waiting requests are decoded in chunks of this size.
pub const BACKLOG_CHUNK_BYTES: usize = 4 << 10;

// Listings: large ranges that are encoded as their clients read them.

/// A listing is encoded in windows of this size, each of which ends with a whole record.
pub const LISTING_WINDOW_BYTES: usize = 512 << 10;
/// The maximum number of keys that a listing copies while it holds the index's lock.
pub const LISTING_BATCH_KEYS: usize = 256;
/// The maximum total size of the keys that a listing copies while it holds the index's lock.
pub const LISTING_BATCH_BYTES: usize = 64 << 10;
/// The maximum number of batches of keys that a listing reads in one turn.
pub const LISTING_BATCHES_PER_TURN: usize = 16;
/// The size of the largest listing. gRPC's clients and etcd's server allow no larger message.
pub const LISTING_BYTES_MAX: usize = i32::MAX as usize;
/// A listing whose client has taken no window for this long no longer delays a compaction's sweep.
pub const LISTING_STALL: Duration = Duration::from_mins(1);
/// How long listings may delay one sweep.
pub const SWEEP_DELAY_MAX: Duration = Duration::from_mins(10);

// Memory, if the process has a limit.

/// A write that waits for its commit is charged this many copies: its entry, and the one on its way
/// to the disk or the state.
pub const MEMORY_WRITE_COPIES: u64 = 2;
/// A nested transaction may have as many comparisons and operations as the limit divided by this.
pub const MEMORY_PER_OPERATION_BYTES: u64 = 8 << 10;
/// Memory charged for a watcher, in addition to its keys.
pub const MEMORY_WATCHER_BYTES: u64 = 1 << 10;
/// A write's response, or a revision's events, may take this much even if no memory is free. It
/// covers two copies of a value of the default maximum size, and of its previous version.
pub const MEMORY_PER_WRITE_BYTES: u64 = 8 << 20;
/// Memory charged for an event that is being delivered, in addition to two copies of its data.
pub const MEMORY_EVENT_BYTES: u64 = 512;
/// Memory charged for each watcher that an event is queued for.
pub const MEMORY_EVENT_WATCHER_BYTES: u64 = 64;
/// Memory charged for a lease, including its deadline and the smallest set of keys.
pub const MEMORY_LEASE_BYTES: u64 = 640;
/// Memory charged for attaching a key to a lease, in addition to the key's bytes.
pub const MEMORY_LEASED_KEY_BYTES: u64 = 192;
/// Memory charged for a key in a response, in addition to two copies of key and value.
pub const MEMORY_RESPONSE_KEY_BYTES: u64 = 256;

/// How long a usage scan reads in one turn.
pub const USAGE_STEP_US: u64 = 2_000;
/// After each step, a usage scan pauses this many times as long as the step may take.
pub const USAGE_PAUSE_FACTOR: u32 = 3;
/// Maximum number of attempts at a usage scan. If compactions overtake the last one too, it reports
/// an inexact result.
pub const USAGE_ATTEMPTS: u32 = 2;

/// The versions that one step counts after a tenant's ranges have changed. Tests take many steps.
pub const LEDGER_VERSIONS_PER_STEP: usize = if cfg!(test) { 3 } else { 4_096 };
/// The smallest value of `--tenant-quota-bytes`.
pub const TENANT_QUOTA_MIN_BYTES: u64 = 1 << 20;
/// A call that needs more turns than this is a long read.
pub const SHORT_READ_TURNS: u32 = 4;
