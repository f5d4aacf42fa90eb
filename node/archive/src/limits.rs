//! The archive's limits, timeouts and intervals.

/// A log object or a part of a base backup ends once it has this many uncompressed bytes.
pub const OBJECT_BYTES: usize = 4 << 20;
/// No valid object is larger, compressed or not. The entries or the chunk that fill an object may
/// exceed [`OBJECT_BYTES`] by one feed message.
pub const OBJECT_MAX_BYTES: usize = 72 << 20;
/// Maximum size of a manifest or another record, and of a file with credentials, CAs or a key.
pub const RECORD_MAX_BYTES: usize = 1 << 20;
/// An object is stored uncompressed if a sample of this size does not shrink by a tenth.
pub const COMPRESSION_SAMPLE_BYTES: usize = 64 << 10;
/// Minimum length of an encryption key.
pub const KEY_MIN_BYTES: usize = 32;
/// A base backup is due once the log after the last one exceeds both that one's size and this.
pub const LOG_PER_BASE_BYTES: u64 = 1 << 30;
/// How long an archiver waits for an unreachable source that may have the log which the others lack.
pub const GAP_DELAY_MS: u64 = 30_000;
/// Entries that a source may have committed beyond its archive, as for a forced promotion.
pub const JUMP_ENTRIES: u64 = 1 << 36;
/// Entries that an earlier restore from the same archive may have committed per millisecond.
pub const JUMP_ENTRIES_PER_MS: u64 = 100;
/// Two clocks agree if they differ by no more than this.
pub const CLOCKS_AGREE_MS: u64 = 5_000;
/// A smaller change of the wall clock is not a step.
pub const CLOCK_JITTER_MS: u64 = 1_000;
/// The archiver follows a step of its wall clock once it has lasted this long.
pub const CLOCK_STEP_LASTS_MS: u64 = 60_000;
/// Retention waits until the archiver's clock has been steady this long.
pub const RETENTION_STEADY_MS: u64 = 600_000;
/// Maximum number of log objects that are searched for the last clock entry.
pub const STAMP_OBJECTS_MAX: usize = 256;
/// Maximum length of an error message.
pub const MESSAGE_CHARS_MAX: usize = 1_000;
/// Maximum number of ranges or clusters that an error message lists.
pub const LISTED_MAX: usize = 6;
/// Timeout for one request to the store.
pub const REQUEST_TIMEOUT_MS: u64 = 60_000;
/// Number of immediate retries of a request.
pub const REQUEST_RETRIES_MAX: usize = 3;
/// Number of attempts of a restore to fetch an object from an unreachable store.
pub const FETCH_ATTEMPTS_MAX: usize = 40;
/// Pause between those attempts.
pub const FETCH_RETRY_MS: u64 = 3_000;
/// Timeout for recording a restore in its source's archive.
pub const RECORD_RESTORE_MS: u64 = 20_000;
/// Number of objects that a restore fetches ahead.
pub const FETCHES_IN_FLIGHT_MAX: usize = 4;
/// Number of manifests that are read, or of objects that are deleted, at once.
pub const SMALL_REQUESTS_IN_FLIGHT_MAX: usize = 8;
/// Size of the requests that download an etcd snapshot.
pub const DOWNLOAD_BYTES: u64 = 16 << 20;
/// Interval between a restore's progress messages.
pub const PROGRESS_EVERY_MS: u64 = 5_000;
/// Maximum number of restores that are followed back from an archive.
pub const PREDECESSORS_MAX: usize = 10;
/// An archive that was written more recently may belong to a cluster in another Kubernetes. An idle
/// archiver with the longest interval writes every six hours.
pub const ABANDONED_AFTER_MS: u64 = 7 * 3_600_000;
/// After this many intervals, an archiver rereads its credentials, checks for verifications and, if
/// it is idle, records that its log is complete.
pub const IDLE_INTERVALS: u32 = 6;
/// The interval that is assumed for an archive whose record has none. It is the flag's default.
pub const INTERVAL_DEFAULT_MS: u64 = 10_000;
/// An idle archiver may be late by a quarter of its idle period, and by at least this, because it
/// waits for a heartbeat and for the store.
pub const IDLE_MARGIN_MIN_MS: u64 = 3_000;
/// The store's clock may be this far behind before a living archiver is taken for a stopped one.
pub const STORE_CLOCK_SKEW_MS: u64 = 30_000;
/// Interval between the polls of an archive that is watched for a writer.
pub const WATCH_POLL_MS: u64 = 1_000;
/// Number of log objects at an archive's end that a survey reads, to find a fork between them.
pub const SURVEY_LOGS_MAX: usize = 3;
/// Maximum size of a survey's JSON. The rest of a termination message's 4,096 bytes is for its text.
pub const SURVEY_BYTES_MAX: usize = 3_800;
/// A survey that does not fit shortens its problems to this many characters before it drops facts.
pub const SURVEY_PROBLEM_CHARS: usize = 160;
/// Maximum length of a source's fingerprint.
pub const FINGERPRINT_BYTES_MAX: usize = 80;
/// Maximum length of a cluster ID that is reported.
pub const ID_BYTES_MAX: usize = 64;
