//! Snapshots in etcd's format, hashes, alarms and usage scans.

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

/// How long a usage scan reads in one turn.
pub const USAGE_STEP_US: u64 = 2_000;
/// After each step, a usage scan pauses this many times as long as the step may take.
pub const USAGE_PAUSE_FACTOR: u32 = 3;
/// Maximum number of attempts at a usage scan. If compactions overtake the last one too, it reports
/// an inexact result.
pub const USAGE_ATTEMPTS: u32 = 2;
