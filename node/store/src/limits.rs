//! Size limits and timeouts of this crate.

/// Size of one log segment file.
pub const SEGMENT_BYTES: u64 = 64 * 1024 * 1024;

/// Smallest configurable segment size (tests use small segments).
pub const SEGMENT_MIN_BYTES: u64 = 16 * 1024;

/// Largest configurable segment size. Offsets within a segment are 32 bits wide.
pub const SEGMENT_MAX_BYTES: u64 = 1024 * 1024 * 1024;

/// Capacity of the cache of recent log entries, counting payloads and overhead.
pub const CACHE_BYTES: usize = 16 * 1024 * 1024;

/// Memory charged for a cached entry in addition to its payload.
pub const CACHE_ENTRY_OVERHEAD_BYTES: usize = 96;

/// Largest frame payload, on the wire and on disk.
pub const FRAME_PAYLOAD_MAX_BYTES: usize = 32 * 1024 * 1024;

/// Capacity that the write buffer retains between appends.
pub const WRITE_BUFFER_RETAINED_BYTES: usize = 1024 * 1024;

/// Distance between two offsets in a segment's sparse index.
pub const SPARSE_INDEX_BYTES: u64 = 64 * 1024;

/// Minimum size of a read from a segment.
pub const READ_CHUNK_BYTES: usize = 256 * 1024;

/// Read size during recovery.
pub const SCAN_CHUNK_BYTES: usize = 1024 * 1024;

/// Write size when preallocating a segment file with zeros.
pub const ZERO_CHUNK_BYTES: usize = 256 * 1024;

/// Bytes written between syncs during preallocation.
pub const ZERO_SYNC_BYTES: u64 = 4 * 1024 * 1024;

/// Maximum number of spare segment files kept for reuse.
pub const SPARES_MAX: usize = 2;

/// How long the writer waits for the preallocation thread.
pub const SPARE_WAIT_MS: u64 = 60_000;

/// Capacity of the preallocation thread's request queue.
pub const SPARE_REQUESTS_MAX: usize = 1;

/// Maximum bytes read from the identity file.
pub const CHECKSUMMED_FILE_MAX_BYTES: u64 = 1024 * 1024;
/// Size of one slot in the view file. A view of ten nodes with their addresses takes at most about
/// 8 KiB.
pub const SLOT_BYTES: usize = 16 * 1024;

/// Capacity of the engine's block cache.
pub const ENGINE_CACHE_BYTES: u64 = 32 * 1024 * 1024;

/// Memtable size at which the engine flushes to an SST file.
pub const ENGINE_MEMTABLE_BYTES: u64 = 16 * 1024 * 1024;

/// Memtable memory charged for a change in addition to its key and value.
pub const ENGINE_CHANGE_OVERHEAD_BYTES: u64 = 64;

/// Number of flush and compaction threads. fjall's first one only flushes, and spins on a compaction
/// request until another is free. With two, it would spin through most flushes.
pub const ENGINE_WORKERS: usize = 3;

/// A database keeps as many tables open as the open file limit divided by this.
pub const ENGINE_FILES_DIVISOR: u64 = 64;

/// The bounds of that number.
pub const ENGINE_FILES: std::ops::RangeInclusive<usize> = 256..=8_192;

/// A table gets a hint only if its entries have at least this size on average.
pub const HINT_ENTRY_MIN_BYTES: u64 = 1024;

/// A hint takes at most its table's size divided by this.
pub const HINT_SIZE_DIVISOR: u64 = 8;

/// Hints are written only with this much free disk space, so that they cause no write to be rejected.
pub const HINT_FREE_BYTES: u64 = ENGINE_MERGE_RESERVE_MAX_BYTES;

/// Interval between checks for new tables.
pub const HINT_POLL_MS: u64 = 250;

/// Delay after hints could not be written.
pub const HINT_RETRY_MS: u64 = 30_000;

/// Maximum number of polls for recovered memtables to be flushed. After that a start ignores the hints.
pub const HINT_FLUSH_POLLS_MAX: u32 = 3_000;

/// Factor by which the memtable limit grows while a rotation is postponed.
pub const ENGINE_MERGE_MEMTABLE_FACTOR: u64 = 4;

/// Number of sealed, unflushed memtables at which fjall stalls writes.
pub const ENGINE_SEALED_MAX: usize = 4;

/// Poll interval while waiting for memtables to be flushed.
pub const ENGINE_FLUSH_POLL_MS: u64 = 10;

/// Writes bypass the journal after a run of the memtable size divided by this.
pub const ENGINE_BYPASS_AFTER_DIVISOR: u64 = 16;

/// The run that is needed instead, in memtables, after a batch has had to wait for a flush because it
/// could not bypass the journal.
pub const ENGINE_BYPASS_BACKOFF_FACTOR: u64 = 4;

/// The journal's writeback starts after this many bytes, so that its sync blocks writes only briefly.
pub const ENGINE_WRITEBACK_BYTES: u64 = 1 << 20;

/// A merge syncs its output after this many bytes.
pub const ENGINE_MERGE_SYNC_BYTES: usize = 2 << 20;

/// After deleting a table, a full merge pauses for this multiple of the time that it took.
pub const ENGINE_DELETE_PAUSE_FACTOR: u32 = 3;

/// Upper bound of that pause.
pub const ENGINE_DELETE_PAUSE_MAX_MS: u64 = 100;

/// Runs in level 0 from which deletions that can wait should.
pub const ENGINE_BACKLOG_RUNS: usize = 16;

/// Runs in level 0 at which fjall halts writes.
pub const ENGINE_HALT_RUNS: usize = 30;

/// Runs in level 0 at which a writer merges the hot keyspace itself. fjall stalls writes from 20.
pub const ENGINE_HOT_RUNS_MAX: usize = 16;

/// A sync flushes the writes that bypassed the journal if they exceed the memtable size divided by
/// this. Otherwise it journals them.
pub const ENGINE_BYPASS_FLUSH_DIVISOR: u64 = 4;

/// Writes bypass the journal only with free disk space of the memtable size times this.
pub const ENGINE_BYPASS_FREE_FACTOR: u64 = 64;

/// An image flushes the memtables only if that leaves this much disk space free. It can do without,
/// so it takes no risk on a disk that is filling up.
pub const ENGINE_IMAGE_FREE_BYTES: u64 = SEGMENT_BYTES;

/// A full merge flushes the memtables only if that leaves this much disk space free.
pub const ENGINE_FLUSH_FREE_BYTES: u64 = 8 << 20;

/// Poll interval while a write waits for the flush of writes that bypassed the journal.
pub const ENGINE_BYPASS_POLL_MS: u64 = 1;

/// A full merge leaves the disk's size divided by this free, which matches the node's own reserve.
pub const ENGINE_MERGE_RESERVE_DIVISOR: u64 = 8;

/// Extra space that a full merge leaves free, so that it causes no write to be rejected.
pub const ENGINE_MERGE_RESERVE_MARGIN_BYTES: u64 = SEGMENT_BYTES / 2;

/// Upper bound of the space that a full merge leaves free.
pub const ENGINE_MERGE_RESERVE_MAX_BYTES: u64 = 4 * SEGMENT_BYTES;

/// When free space drops below this during a resync, the old state is discarded before the new one
/// is complete.
pub const ENGINE_RESYNC_RESERVE_BYTES: u64 = ENGINE_MERGE_RESERVE_MAX_BYTES;

/// Maximum number of polls for an image's data to be flushed. After that the image keeps its
/// snapshot, which pins new writes in memory.
pub const ENGINE_IMAGE_FLUSH_POLLS_MAX: u32 = 1_000;

/// Maximum number of polls for another image's flush before a new image is taken. Applying is
/// blocked meanwhile.
pub const ENGINE_OTHER_IMAGE_POLLS_MAX: u32 = 100;

/// Pairs read per snapshot when estimating the live size. An open snapshot pins all new writes in
/// memory, and the estimate need not be consistent.
pub const ENGINE_SIZE_SCAN_PAIRS: usize = 10_000;

/// Poll interval while waiting for the engine's workers. Long enough for them to pick up work
/// queued by a flush, and for all but the longest reads to finish.
pub const ENGINE_IDLE_POLL_MS: u64 = 100;

/// Maximum number of polls for the engine's workers to go idle. After that the merge runs
/// concurrently with them.
pub const ENGINE_IDLE_POLLS_MAX: u32 = 600;

/// Size of one read of a scrub. It may delay a write to the same file.
pub const SCRUB_READ_BYTES: usize = 128 * 1024;
