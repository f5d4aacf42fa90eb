//! How much history automatic compaction keeps, and etcd's flags for that.

use standby_interface::units::{parse_count, parse_duration_ms};

use crate::limits::COMPACTION_PERIOD_MIN_MS;

const HOUR_MS: u64 = 3_600_000;

/// How much history to keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retention {
    /// Keep everything until a client compacts.
    All,
    /// Keep everything until the state takes three quarters of its quota; then keep at most about a
    /// fifth of this many milliseconds.
    UntilNearQuota(u64),
    /// Keep this many milliseconds, or less when the state nears its quota.
    Milliseconds(u64),
    /// Keep this many revisions, or fewer when the state nears its quota.
    Revisions(i64),
}

/// The unit of `--auto-compaction-retention`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum CompactionMode {
    /// Time.
    Periodic,
    /// Revisions.
    Revision,
}

/// etcd's flags for automatic compaction.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct CompactionOptions {
    /// The unit of --auto-compaction-retention. Default: periodic.
    #[arg(long, env = "STANDBY_AUTO_COMPACTION_MODE", value_name = "MODE")]
    pub auto_compaction_mode: Option<CompactionMode>,

    /// The history to keep, as in etcd: hours or a duration such as 30m, or a number of revisions
    /// with --auto-compaction-mode=revision. 0 leaves compaction to clients. An alternative to
    /// --auto-compaction-retention-ms.
    #[arg(long, env = "STANDBY_AUTO_COMPACTION_RETENTION", value_name = "AMOUNT")]
    pub auto_compaction_retention: Option<String>,
}

impl CompactionOptions {
    /// The retention that the flags select, if any. The error names the flag.
    pub(super) fn retention(&self) -> Result<Option<Retention>, String> {
        let Some(text) = &self.auto_compaction_retention else {
            return Ok(None);
        };
        let number = parse_count(text).ok();
        let (retention, expected) = match self.auto_compaction_mode {
            _ if number == Some(0) => return Ok(Some(Retention::All)),
            Some(CompactionMode::Revision) => (
                number.and_then(|number| Some(Retention::Revisions(number.try_into().ok()?))),
                "a number of revisions, because --auto-compaction-mode is revision",
            ),
            Some(CompactionMode::Periodic) | None => (
                period(number, text),
                "a number of hours, or a duration of at least 1s, such as 30m",
            ),
        };
        let invalid = || format!("--auto-compaction-retention is {text:?}, but must be {expected}");
        retention.map(Some).ok_or_else(invalid)
    }
}

fn period(hours: Option<u64>, text: &str) -> Option<Retention> {
    let period_ms = match hours {
        Some(hours) => hours.checked_mul(HOUR_MS)?,
        None => parse_duration_ms(text).ok()?,
    };
    match period_ms {
        0 => Some(Retention::All),
        COMPACTION_PERIOD_MIN_MS.. => Some(Retention::Milliseconds(period_ms)),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
