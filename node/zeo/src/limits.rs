//! Limits and timeouts of the ZEO server.

use std::time::Duration;

pub use standby_zeo_protocol::limits::{
    OID_MAX, RECORD_BYTES_MAX, TID_MAX, TRANSACTION_OBJECTS_MAX,
};

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

/// Clients on all ports together. Further ones are closed after the greeting.
pub const CONNECTIONS_MAX: usize = 10_000;
/// The size of a client's message: a record and its arguments.
pub const MESSAGE_BYTES_MAX: usize = RECORD_BYTES_MAX + MIB;
/// The size of a message before `register` has succeeded.
pub const UNREGISTERED_MESSAGE_BYTES_MAX: usize = 64 * KIB;
/// The memory of the ID of a message or a transaction, which is kept after the message. Clients use a
/// number, or an oid with a tid.
pub const ID_BYTES_MAX: usize = KIB;
/// The size of one blob.
pub const BLOB_BYTES_MAX: u64 = 1 << 40;
/// The size of each of a transaction's user, description and extension, as in `Data.fs`.
pub const METADATA_BYTES_MAX: usize = 65_535;
/// Transactions that one transaction undoes.
pub const UNDOS_MAX: usize = 10_000;
/// Oids returned by one `new_oids` call.
pub const OIDS_PER_CALL_MAX: u64 = 100;
/// The most lines of one severity about clients in a window of the log's rate limit.
pub const EVENT_LINES_MAX: usize = 100;
/// The length of a client's label in the log.
pub const LABEL_CHARS_MAX: usize = 200;

/// Votes of one transaction. After this many, a stock client finishes despite its conflicts.
pub const VOTES_MAX: u32 = 9;
/// Conflicts that one vote may find; more fail the transaction.
pub const CONFLICTS_MAX: usize = 100_000;
/// The size of the records in those conflicts, unless there is only one.
pub const CONFLICT_BYTES_MAX: usize = 64 * MIB;
/// The memory of a conflict in a vote's reply, without its record.
pub const CONFLICT_OVERHEAD_BYTES: usize = 400;
/// A transaction that writes more objects merges its conflicts before it takes the commit lock.
pub const LOCKED_MERGES_MAX: usize = 256;
/// How long a vote merges under the commit lock. It leaves the remaining conflicts to the client.
pub const LOCKED_MERGE_TIME: Duration = Duration::from_secs(10);
/// How long one batch of merges keeps its thread.
pub const MERGE_BATCH_TIME: Duration = Duration::from_millis(50);
/// How long the commit lock is kept for a client that is expected to vote. After a vote with
/// conflicts, it is multiplied by the number of votes.
pub const LOCK_KEPT: Duration = Duration::from_secs(1);
/// The interval at which a hold of the lock is logged while it lasts.
pub const LOCK_REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// The longest interval between checks of the lock's deadline.
pub const LOCK_POLL: Duration = Duration::from_millis(250);
/// Unanswered `tpc_finish` calls of one connection. Its further requests wait.
pub const FINISHES_MAX: usize = 64;

/// Commits queued for a client that does not read them. Beyond this it is disconnected.
pub const INVALIDATIONS_MAX: usize = 100_000;
/// The oids in those commits.
pub const INVALIDATED_OIDS_MAX: usize = 2 * TRANSACTION_OBJECTS_MAX;
/// The oids returned to a reconnecting client. Beyond this it drops its cache.
pub const MISSED_OIDS_MAX: usize = 1_000_000;
/// The memory that each oid for a reconnecting client takes while the oids are collected.
pub const MISSED_OID_BYTES: usize = 16;
/// The memory of an iterator, without what it has read ahead.
pub const ITERATOR_BYTES: usize = KIB;
/// Open iterators of one connection. Beyond this, the oldest record iterator is closed.
pub const ITERATORS_MAX: usize = 1024;
/// Bytes of records or metadata that an iterator reads ahead.
pub const ITERATOR_READ_AHEAD_BYTES: usize = 64 * KIB;
/// Slow calls (pack, undo log) or blob downloads that one connection runs at once.
pub const BACKGROUND_CALLS_MAX: usize = 16;
/// The most revisions of an object that are listed without a turn.
pub const SHORT_HISTORY_MAX: usize = 32;
/// One reply at a time may be built without a turn for each this much of the memory limit. Each takes a thread.
pub const MEMORY_PER_BUILD_BYTES: u64 = 8 << 20;
/// Undo log searches and blob checks that run at once.
pub const SCANS_MAX: usize = 8;
/// The approximate size of a history or undo log reply.
pub const LISTING_BYTES_MAX: usize = 64 * MIB;

/// A connection's input, output and unstaged changes need no reservation up to this size.
pub const UNRESERVED_BYTES: usize = 16 * KIB;
/// The size of a message without its record or its oids.
pub const MESSAGE_OVERHEAD_BYTES: usize = 128;
/// The memory of an object in an open transaction's index.
pub const TRANSACTION_OBJECT_BYTES: usize = 120;
/// Output that is collected before it is written.
pub const BATCH_BYTES: usize = 256 * KIB;
/// Loads, index lookups or undo records handled in one call on a blocking thread.
pub const BATCH_ITEMS: usize = 1024;
/// Requests above this size take their memory from a pool of their own.
pub const LARGE_MESSAGE_BYTES: usize = MIB;

/// Silence after an M5 greeting that suggests a client without msgpack.
pub const HANDSHAKE_SILENCE: Duration = Duration::from_secs(5);
/// How long a client may pause in the middle of a request while others wait for its reserved memory.
pub const CONTENDED_PAUSE: Duration = Duration::from_secs(2);
/// How long the last replies may take before a connection is closed for a protocol error.
pub const LAST_REPLIES_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a client may accept no output, or pause in a request. It holds only memory that can be
/// taken back, so a process may be suspended for a working day.
pub const SUSPENSION_MAX: Duration = Duration::from_hours(12);
/// How long a reply waits for its turn and its memory.
pub const TURN_TIMEOUT: Duration = Duration::from_mins(2);
/// How long a read-write connection waits for a term to begin.
pub const TERM_WAIT: Duration = Duration::from_secs(5);
/// The delay before another attempt to begin a term.
pub const TERM_RETRY: Duration = Duration::from_millis(10);
/// How long a primary keeps its read-write clients while it cannot confirm its role. Stock clients
/// would otherwise wait for a reply forever.
pub const UNCONFIRMED_PRIMARY: Duration = Duration::from_secs(3);
/// The same once reads have been blocked for that long. It outlasts a change of view.
pub const UNCONFIRMED_BLOCKED: Duration = Duration::from_millis(250);
/// How often a primary checks whether reads are blocked.
pub const BLOCKED_POLL: Duration = Duration::from_millis(500);
/// How long votes stay paused for a step-down that does not happen.
pub const QUIESCE_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between checks for the end of a quiesce.
pub const QUIESCE_POLL: Duration = Duration::from_millis(1);

/// Records that a pack reads between checks for the end of the term.
pub const PACK_STEPS: usize = 10_000;
/// Records that a pack reads while it holds the commit lock, at its first attempt.
pub const PACK_LOCKED_STEPS: usize = 500;
/// The interval between checks for the end of a pack's compaction.
pub const PACK_POLL: Duration = Duration::from_millis(10);
/// The length of a pack's error in a report.
pub const PACK_FAILURE_CHARS_MAX: usize = 1_000;
/// The interval between readings of the clock, and between updates of the reported status.
pub const CLOCK_POLL: Duration = Duration::from_secs(1);
/// A greater change of the wall clock against the monotonic one is a step.
pub const CLOCK_STEP: Duration = Duration::from_secs(1);
/// The time from the first reading of the clock to the earliest scheduled pack, so that a pack rests
/// on readings that are apart.
pub const SCHEDULE_DELAY: Duration = Duration::from_secs(5);
/// How much earlier another node may have begun the same scheduled pack.
pub const SCHEDULE_SKEW: Duration = Duration::from_mins(1);
/// How long a step must last before the pack schedule follows it.
pub const SCHEDULE_SETTLE: Duration = Duration::from_secs(30);
/// How long a forward step must last before it shortens the history that a pack keeps.
pub const RETENTION_SETTLE: Duration = Duration::from_hours(1);
/// A last transaction ID that is further ahead of the clock is reported.
pub const TID_AHEAD_TOLERANCE: Duration = Duration::from_mins(1);
/// The disk space of a directory, or of the unused end of a file.
pub const BLOCK_BYTES: u64 = 4 << 10;
/// The disk space of a revision's index entry, in the engine's journal and its tables.
pub const INDEX_ENTRY_BYTES: u64 = 128;
/// The space that blobs leave free on a file system of their own.
pub const BLOB_DIR_RESERVE_BYTES: u64 = MIB as u64;
/// How long invalidations may wait for the reply to a vote or a finish of the same client.
pub const INVALIDATION_DELAY: Duration = Duration::from_millis(5);
