//! Timeouts of the control connections, and bounds on what their peers report.

/// Timeout for the TLS handshake with a node.
pub const NODE_HANDSHAKE_MS: u64 = 1_000;
/// Maximum TCP segment size of a control connection, in both directions. Its packets stay below
/// IPv6's minimum MTU of 1,280 bytes, so that a node behind an MTU black hole can still report.
pub const SEGMENT_BYTES_MAX: u32 = 1_200;
/// The session with an archiver or mirror is closed after this long without a report.
pub const TASK_SESSION_TIMEOUT_MS: u64 = 10_000;
/// Delay before reconnecting to an archiver or mirror.
pub const TASK_RETRY_MS: u64 = 1_000;

/// Maximum size of a report. Decoding can make it fifty times as large.
pub const REPORT_BYTES_MAX: usize = 256 << 10;
/// Maximum length of each list in a report.
pub const REPORT_LIST_MAX: usize = 256;
/// Maximum length of a name or an ID in a report. These are copied into views.
pub const REPORT_NAME_BYTES_MAX: usize = 256;
/// Epochs and indexes stay below this, as in a promotion token, so that a `StandbyView` can hold
/// their successors.
pub const REPORT_POSITION_LIMIT: u64 = 1 << 62;
/// Reported sizes are capped here, so that sums and percentages cannot overflow.
pub const REPORT_SIZE_MAX: u64 = 1 << 53;
/// Reported durations and counts are capped at this value, which as milliseconds is 34 years.
pub const REPORT_DURATION_MAX: u64 = 1 << 40;

/// All streams share one thread, so each report is charged this much of its stream's time.
pub const REPORT_CHARGE_MS: u64 = 2;
/// A report is charged one more millisecond for every so many bytes.
pub const REPORT_BYTES_PER_MS: usize = 2 << 10;
/// A stream pauses while its charges are further ahead of the clock than this.
pub const REPORT_BURST_MS: u64 = 1_000;
