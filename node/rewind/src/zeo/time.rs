//! Formats the time that a transaction ID encodes.

use std::time::Duration;

use jiff::Timestamp;
use standby_zeo_protocol::Tid;

/// The time of a transaction in RFC 3339, with milliseconds.
pub(super) fn time_of(tid: Tid) -> String {
    let since_epoch = Duration::try_from_secs_f64(tid.to_unix()).unwrap_or_default();
    let time = Timestamp::UNIX_EPOCH.saturating_add(since_epoch);
    format!("{:.3}", time.unwrap_or(Timestamp::MAX))
}

/// A transaction ID, followed by its time.
pub(super) fn describe(tid: Tid) -> String {
    format!("{tid} ({})", time_of(tid))
}
