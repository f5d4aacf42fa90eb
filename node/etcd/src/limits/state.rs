//! Applying entries, sweeping, reclaiming space and resyncs.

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
/// An apply group ends once its transactions have this many comparisons and operations. Each takes a few
/// bytes in the log, and over a hundred once decoded or answered.
pub const OPERATIONS_PER_APPLY: usize = 16_384;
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
/// Maximum number of running or queued defragmentations. They run one at a time.
pub const RECLAIMS_MAX: usize = 3;
/// What a record counts toward the quota beyond its encoding: its revision and its checksum.
pub const QUOTA_RECORD_BYTES: u64 = 21;
/// What a lease counts toward the quota.
pub const QUOTA_LEASE_BYTES: u64 = 32;
/// Target size of a snapshot chunk.
pub const SNAPSHOT_CHUNK_BYTES: usize = 256 * 1024;
/// Maximum number of records that a chunk names as already held by the receiver. Part of snapshot
/// format 2, because the receiver rejects more.
pub const SNAPSHOT_HELD_RECORDS_MAX: usize = 32_768;
/// A chunk ends once those records reach this size. Both sides read them to compare a digest.
pub const SNAPSHOT_HELD_BYTES: usize = 16 * 1024 * 1024;
/// Maximum number of spans in the timeline. After a day of constant writes, a span then lasts less than
/// a hundredth of its age.
pub const TIMELINE_SPANS_MAX: usize = 4_096;
/// A clock that went back by more than this makes a time ambiguous, as it does in the archive.
pub const TIMELINE_CLOCKS_AGREE_MS: u64 = 5_000;
/// Interval at which a changed timeline is saved. A crash can lose the times of that long.
pub const TIMELINE_SAVE_MS: u64 = 60_000;
/// How long an exit waits for the timeline to be saved.
pub const TIMELINE_SAVE_AT_EXIT_MS: u64 = 1_000;
