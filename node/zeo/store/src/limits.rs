//! The store's limits and intervals.

/// Maximum number of oids that one command reserves.
pub const OID_BLOCK: u64 = 4_096;
/// The oid counter never jumps above this after a forced promotion.
pub const OID_JUMP_MAX: u64 = 1 << 62;
/// Maximum size of one piece of a stage.
pub const PIECE_BYTES: usize = 256 << 10;
/// Maximum number of objects in one `Garbage` command.
pub const GARBAGE_OIDS_MAX: usize = 16_384;
/// Maximum size of a record file, unless its last transaction makes it larger.
pub const RECORD_FILE_MAX_BYTES: u64 = 256 << 20;
/// Lower bound of the record file size that is derived from the disk.
pub const RECORD_FILE_MIN_BYTES: u64 = 4 << 20;
/// A record file is at most the disk size divided by this, which bounds the space for a rewrite.
pub const RECORD_FILE_DISK_DIVISOR: u64 = 64;
/// Default memory for the cache of current revisions.
pub const CACHE_BYTES: u64 = 32 << 20;
/// Memory of one entry in that cache, including the hash table's overhead.
pub const CACHE_ENTRY_BYTES: u64 = 128;
/// The objects of the newest transactions take the cache's memory divided by this.
pub const RECENT_CACHE_DIVISOR: u64 = 16;
/// They take no more than this, which holds 10,000 transactions of 40 objects.
pub const RECENT_BYTES_MAX: u64 = 4 << 20;
/// Memory of one such transaction, without its objects.
pub const RECENT_ENTRY_BYTES: u64 = 96;
/// Size of sequential reads and of buffered writes.
pub const IO_BYTES: usize = 256 << 10;
/// Amount of a large commit that is applied in one step.
pub const APPLY_STEP_BYTES: u64 = 8 << 20;
/// What a record counts toward a step, in addition to its size.
pub const RECORD_COST_BYTES: u64 = 256;
/// What creating or linking a file counts toward a step or a checkpoint.
pub const FILE_COST_BYTES: u64 = 64 << 10;
/// A checkpoint starts after this many records, by default.
pub const CHECKPOINT_RECORDS: usize = 32_768;
/// A checkpoint starts after this many bytes. The log's syncs wait behind the checkpoint's.
pub const CHECKPOINT_BYTES: u64 = 16 << 20;
/// Applying waits for the checkpoint once this many times the checkpoint's amount is unsynced.
pub const CHECKPOINT_BACKLOG_FACTOR: u64 = 4;
/// A checkpoint starts after this long without a change.
pub const CHECKPOINT_QUIET_MS: u64 = 1_000;
/// A checkpoint starts after this long, even if changes continue.
pub const CHECKPOINT_AGE_MS: u64 = 10_000;
/// Background work pauses below this much free space, because running out inside the engine is fatal.
pub const MAINTENANCE_MIN_FREE_BYTES: u64 = 16 << 20;
/// From this many files on, a checkpoint syncs the file system instead of each file.
pub const SYNC_FILES_MAX: usize = 64;
/// Number of index entries that are scanned or changed in one batch.
pub const INDEX_BATCH: usize = 4_096;
/// Number of revisions that one scan of the index locates for reads past damaged frames.
pub const LOCATED_REVISIONS_MAX: usize = 65_536;
/// A record file is rewritten once its size divided by this is dead.
pub const REWRITE_DEAD_DIVISOR: u64 = 8;
/// Below this much free space, rewrites are worth a smaller gain.
pub const REWRITE_SHORT_BYTES: u64 = 512 << 20;
/// What then takes the place of [`REWRITE_DEAD_DIVISOR`].
pub const REWRITE_SHORT_DEAD_DIVISOR: u64 = 128;
/// A record file up to this size is rewritten if it has any dead record.
pub const REWRITE_ALWAYS_BYTES: u64 = 4 << 20;
/// Free space that a rewrite leaves. The node stops applying below 40 MiB.
pub const REWRITE_HEADROOM_BYTES: u64 = 48 << 20;
/// The space that a rewrite may use even without that headroom, because it is the way to regain it.
pub const REWRITE_ROOM_MIN_BYTES: u64 = 4 << 20;
/// A rewrite syncs after this many bytes, so that the log's syncs never wait long.
pub const REWRITE_SYNC_BYTES: u64 = 2 << 20;
/// Delay before a compaction that ran out of disk space is retried.
pub const COMPACTION_RETRY_MS: u64 = 30_000;
/// Number of times that a read repeats its index lookup because a rewrite replaced the file.
pub const READ_ATTEMPTS: usize = 8;
/// Size of a snapshot chunk.
pub const CHUNK_BYTES: usize = 256 << 10;
/// Number of blocks, at one byte each, into which a fast resync's source divides the record files.
pub const BLOCK_MAP_BLOCKS_MAX: u64 = 4 << 20;
/// The source maps them only if it has at least their size divided by this to read.
pub const BLOCK_MAP_MIN_SHARE_DIVISOR: u64 = 8;
/// Below this many free inodes, blobs are moved out of their directories.
pub const FLATTEN_BELOW_INODES: u64 = 32;
/// The number of directories that are then removed.
pub const FLATTEN_DIRECTORIES: u64 = 128;
/// The delay before another attempt to create a file on a full file system.
pub const CREATE_RETRY_MS: u64 = 500;
/// The number of such attempts, which take ten minutes.
pub const CREATE_ATTEMPTS: u32 = 1_200;
