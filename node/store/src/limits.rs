//! Every bound and waiting time of this crate, in one place. Nothing else belongs here.

/// Size of one segment file of the log.
pub const SEGMENT_BYTES: u64 = 64 * 1024 * 1024;

/// Smallest segment that can be asked for (tests use small ones).
pub const SEGMENT_MIN_BYTES: u64 = 16 * 1024;

/// Largest segment: offsets within a segment are 32 bits wide.
pub const SEGMENT_MAX_BYTES: u64 = 1024 * 1024 * 1024;

/// Most recent entries kept in memory, counted by payload and overhead.
pub const CACHE_BYTES: usize = 16 * 1024 * 1024;

/// What one cached entry counts besides its payload.
pub const CACHE_ENTRY_OVERHEAD_BYTES: usize = 96;

/// Largest payload that a frame may claim, on the wire and on disk.
pub const FRAME_PAYLOAD_MAX_BYTES: usize = 32 * 1024 * 1024;

/// What of the write buffer is kept between appends.
pub const KEPT_BUFFER_BYTES: usize = 1024 * 1024;

/// Distance between two remembered frame offsets of a segment.
pub const SPARSE_INDEX_BYTES: u64 = 64 * 1024;

/// Least that one read from a segment fetches at once.
pub const READ_CHUNK_BYTES: usize = 256 * 1024;

/// What recovery reads at once.
pub const SCAN_CHUNK_BYTES: usize = 1024 * 1024;

/// What is written at once when a file is filled with zeros ahead of its use.
pub const ZERO_CHUNK_BYTES: usize = 256 * 1024;

/// What is synced at once then.
pub const ZERO_SYNC_BYTES: u64 = 4 * 1024 * 1024;

/// Segment files kept for reuse; more are removed.
pub const SPARES_MAX: usize = 2;

/// How long the writer waits for the helper that fills the next segment file.
pub const SPARE_WAIT_MS: u64 = 60_000;

/// Requests to that helper that may wait.
pub const SPARE_REQUESTS_MAX: usize = 1;

/// Largest identity file that is read.
pub const SEALED_FILE_MAX_BYTES: u64 = 1024 * 1024;
/// A slot of the file with the adopted view: a view of ten names and the addresses of ten nodes take some 8 KiB
/// at the most.
pub const SLOT_BYTES: usize = 16 * 1024;

/// Blocks that the engine keeps in memory.
pub const ENGINE_CACHE_BYTES: u64 = 32 * 1024 * 1024;

/// Recent writes that the engine keeps in memory before it writes a sorted file.
pub const ENGINE_MEMTABLE_BYTES: u64 = 16 * 1024 * 1024;

/// What a change takes there besides its key and value.
pub const ENGINE_CHANGE_OVERHEAD_BYTES: u64 = 64;

/// Threads of the engine that flush and compact.
pub const ENGINE_WORKERS: usize = 2;

/// Files that the engine keeps open.
pub const ENGINE_FILES_MAX: usize = 256;

/// So many times as much is kept in memory while the whole state is merged.
pub const ENGINE_MEMTABLES_WHILE_MERGING: u64 = 4;

/// With so many closed memtables that are not flushed the library lets nobody write.
pub const ENGINE_SEALED_MAX: usize = 4;

/// How often it is looked then whether they are.
pub const ENGINE_FLUSH_LOOK_MS: u64 = 10;

/// What a merge of the whole state leaves free of the disk, as a divisor of its size: as much as a node keeps in
/// reserve...
pub const ENGINE_MERGE_LEAVES_DIVISOR: u64 = 8;

/// ...and this, so that no write is refused for it...
pub const ENGINE_MERGE_LEAVES_MORE_BYTES: u64 = SEGMENT_BYTES / 2;

/// ...but at most so much.
pub const ENGINE_MERGE_LEAVES_BYTES: u64 = 4 * SEGMENT_BYTES;

/// With less than this left of the disk, what the engine holds goes before what is to take its place is whole.
pub const ENGINE_RESYNC_RESERVE_BYTES: u64 = ENGINE_MERGE_LEAVES_BYTES;

/// So often it is looked whether what an image sees is flushed; then it goes on holding what is written in memory.
pub const ENGINE_IMAGE_LOOKS_MAX: u32 = 1_000;

/// So often another image is given the time for that. Nothing is applied meanwhile.
pub const ENGINE_IMAGES_APART_LOOKS_MAX: u32 = 100;

/// So many pairs are read by one snapshot where no consistent sum is needed: while it is open all that is written stays in
/// memory.
pub const ENGINE_SUM_PAIRS: usize = 10_000;

/// Within this the engine's threads take up what a flush asked of them, and all but the longest reads end.
pub const ENGINE_SETTLE_MS: u64 = 100;

/// So often it is looked whether the engine's threads are done; then all is merged beside them.
pub const ENGINE_SETTLE_LOOKS_MAX: u32 = 600;
