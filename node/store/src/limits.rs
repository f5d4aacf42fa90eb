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

/// Number of clock entries that the log remembers for a truncation. They span about 100 s of writes or
/// more. After a longer truncation, the last one is unknown until the next write.
pub const RECENT_CLOCKS_MAX: usize = 1024;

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

/// The lowest and highest number of tables or segments that a database keeps open.
pub const ENGINE_FILES: std::ops::RangeInclusive<usize> = 256..=8_192;

/// Size at which a segment of records is sealed.
pub const RECORD_SEGMENT_BYTES: u64 = 16 * 1024 * 1024;

/// Number of records at which a segment is sealed regardless of its size. This keeps its index cheap
/// to copy.
pub const RECORDS_PER_SEGMENT_MAX: u32 = 65_536;

/// A lookup in a segment's index decodes at most this many entries.
pub const RECORDS_PER_RESTART: u32 = 32;

/// Size of the first read of a range of records.
pub const RECORD_READ_MIN_BYTES: usize = 4 * 1024;

/// A segment's summaries take at most its size divided by this, or are omitted.
pub const SUMMARIES_DIVISOR: u64 = 8;

/// While a segment is written, its summaries may reach this size even if that exceeds their share,
/// because larger values may follow.
pub const SUMMARIES_TRIAL_BYTES: u64 = 64 * 1024;

/// A database of segments has only their list and the hot keys in fjall, with memtables smaller by
/// this factor.
pub const SEGMENT_LIST_MEMTABLE_DIVISOR: u64 = 4;

/// The unsealed segment is synced in the background after this many bytes.
pub const CHECKPOINT_SYNC_BYTES: u64 = 4 << 20;

/// A write waits for a checkpoint once the pending changes are enough for this many checkpoints.
pub const CHECKPOINT_BACKLOG_FACTOR: u64 = 4;

/// Segments are collected while their dead bytes exceed their size divided by this.
pub const COLLECT_DEAD_DIVISOR: u64 = 4;

/// Replaces [`COLLECT_DEAD_DIVISOR`] on a disk with less than [`COLLECT_LOW_FREE_BYTES`] free.
pub const COLLECT_LOW_DEAD_DIVISOR: u64 = 32;

/// Below this free space, collections work harder. It is a little more than the free space at which a
/// node refuses writes.
pub const COLLECT_LOW_FREE_BYTES: u64 = 4 * SEGMENT_BYTES;

/// A collection includes neighbors whose live bytes are below the segment size divided by this.
pub const COLLECT_SMALL_DIVISOR: u64 = 4;

/// Collections leave an image's segments alone once the retired files that cannot be removed yet are
/// as large as this many segments.
pub const COLLECT_PINNED_SEGMENTS: u64 = 4;

/// Interval between checks for dead records while nothing is written.
pub const COLLECT_POLL_MS: u64 = 1_000;

/// Delay after a failed collection. A write that wakes the background thread ends it early.
pub const COLLECT_RETRY_MS: u64 = 30_000;

/// Size of a conversion's batches.
pub const CONVERT_BATCH_BYTES: usize = 1 << 20;

/// The disk space that a conversion expects a pair to take beyond its key and value. It covers a
/// record's header and its entry in the index.
pub const CONVERT_PAIR_OVERHEAD_BYTES: u64 = 24;

/// The free space that a conversion needs beyond its pairs, for the new store's journal and flushes.
pub const CONVERT_RESERVE_BYTES: u64 = 4 * ENGINE_FLUSH_FREE_BYTES;

/// Number of sealed, unflushed memtables at which fjall stalls writes.
pub const ENGINE_SEALED_MAX: usize = 4;

/// Poll interval while waiting for memtables to be flushed.
pub const ENGINE_FLUSH_POLL_MS: u64 = 10;

/// The block cache is divided as if the host had at most this many CPUs.
pub const ENGINE_CACHE_CPUS: usize = 2;

/// The journal's writeback starts after this many bytes, so that its sync blocks writes only briefly.
pub const ENGINE_WRITEBACK_BYTES: u64 = 1 << 20;

/// A merge or a collection syncs its output after this many bytes.
pub const ENGINE_MERGE_SYNC_BYTES: usize = 2 << 20;

/// After deleting a file, a collection pauses for this multiple of the time that it took.
pub const ENGINE_DELETE_PAUSE_FACTOR: u32 = 3;

/// Upper bound of the pause after deleting a file.
pub const ENGINE_DELETE_PAUSE_MAX_MS: u64 = 100;

/// Runs in level 0 at which fjall halts writes.
pub const ENGINE_HALT_RUNS: usize = 30;

/// The free disk space that a flush needs beyond its own output. Checkpoints and collections
/// leave it free.
pub const ENGINE_FLUSH_FREE_BYTES: u64 = 8 << 20;

/// When free space drops below this during a resync, the old state is discarded before the new one
/// is complete.
pub const ENGINE_RESYNC_RESERVE_BYTES: u64 = 4 * SEGMENT_BYTES;

/// Size of one read of a scrub. It may delay a write to the same file.
pub const SCRUB_READ_BYTES: usize = 128 * 1024;

/// The largest value that is read from the journal of a closed engine.
pub const PEEKED_VALUE_MAX_BYTES: usize = 32 * 1024 * 1024;
