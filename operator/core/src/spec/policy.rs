//! The spec's failover policy: where the primary should run, when it may be moved, and how often it
//! may be failed over on suspicion.

use croner::Cron;
use croner::parser::{CronParser, Seconds};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp};
use standby_core::Micros;

/// A recurring maintenance window.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Window {
    opens: Cron,
    zone: TimeZone,
    duration: SignedDuration,
}

/// Why a maintenance window is invalid. The message continues the name of its [field](Self::field).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WindowError {
    /// The schedule is not a valid cron expression.
    #[error(
        "must be five fields of cron (minute hour day month weekday), was {given:?}: {problem}"
    )]
    Schedule {
        /// The value in the spec.
        given: String,
        /// The parser's error message.
        problem: String,
    },
    /// The time zone is unknown.
    #[error("must be a name of the IANA database, such as Europe/Berlin, was {given:?}")]
    TimeZone {
        /// The value in the spec.
        given: String,
    },
    /// The duration is out of range.
    #[error("must be between 1 and {max}, was {given}", max = WINDOW_MINUTES_MAX)]
    Duration {
        /// The value in the spec.
        given: i64,
    },
}

impl WindowError {
    /// The name of the offending field.
    #[must_use]
    pub const fn field(&self) -> &'static str {
        match self {
            Self::Schedule { .. } => "schedule",
            Self::TimeZone { .. } => "timeZone",
            Self::Duration { .. } => "durationMinutes",
        }
    }
}

/// Maximum duration of a window, in minutes: one week.
pub const WINDOW_MINUTES_MAX: i64 = 10_080;

/// Parses a five-field cron expression.
fn parse_schedule(schedule: &str) -> Result<Cron, WindowError> {
    let parser = CronParser::builder().seconds(Seconds::Disallowed).build();
    parser
        .parse(schedule)
        .map_err(|error| WindowError::Schedule {
            given: schedule.to_owned(),
            problem: error.to_string(),
        })
}

/// Like [`parse_schedule`], but also refuses a date such as February 30, with which the scheduled work
/// would silently never run.
pub(super) fn parse_occurring(schedule: &str) -> Result<Cron, WindowError> {
    // The search ends with the year 5000, so this bounds it to a few cycles of the calendar.
    let search_start = jiff::civil::datetime(4940, 1, 1, 0, 0, 0, 0);
    let cron = parse_schedule(schedule)?;
    match cron.find_next_occurrence(&search_start, true) {
        Ok(_) => Ok(cron),
        Err(_) => Err(WindowError::Schedule {
            given: schedule.to_owned(),
            problem: "that date never occurs".to_owned(),
        }),
    }
}

impl Window {
    /// Parses a window. Time zones come from the bundled database, so the result does not depend on
    /// the host.
    pub fn new(schedule: &str, time_zone: &str, minutes: i64) -> Result<Self, WindowError> {
        if !(1..=WINDOW_MINUTES_MAX).contains(&minutes) {
            return Err(WindowError::Duration { given: minutes });
        }
        let opens = parse_schedule(schedule)?;
        let zone =
            TimeZoneDatabase::bundled()
                .get(time_zone)
                .map_err(|_| WindowError::TimeZone {
                    given: time_zone.to_owned(),
                })?;
        Ok(Self {
            opens,
            zone,
            duration: SignedDuration::from_mins(minutes),
        })
    }

    /// When the window that is open at `wall` closes. `None` if it is not open.
    #[must_use]
    pub fn open_until(&self, wall: Timestamp) -> Option<Timestamp> {
        let local = wall.to_zoned(self.zone.clone());
        let opened = self.opens.find_previous_occurrence(&local, true).ok()?;
        let closes = opened.timestamp().checked_add(self.duration).ok()?;
        (wall < closes).then_some(closes)
    }

    /// When the window next opens after `wall`. `None` if it never does.
    #[must_use]
    pub fn opens_next(&self, wall: Timestamp) -> Option<Timestamp> {
        let local = wall.to_zoned(self.zone.clone());
        let next = self.opens.find_next_occurrence(&local, false).ok()?;
        Some(next.timestamp())
    }
}

/// Whether planned disruptions are allowed at a given time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MayMove {
    /// They are allowed.
    Yes,
    /// They must wait for the next window, which opens at this time. `None` if no window ever
    /// opens.
    NotBefore(Option<Timestamp>),
}

/// The rate limit for failovers based on suspicion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// The number of failovers allowed without delay.
    pub count: usize,
    /// The period over which they are counted.
    pub within: Micros,
}

impl Default for Limit {
    fn default() -> Self {
        Self {
            count: 5,
            within: Micros::from_millis(600_000),
        }
    }
}

/// Placement preferences, the failover rate limit and maintenance windows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// Preferred zones for the primary, best first.
    pub zones: Vec<String>,
    /// Preferred pods for the primary, best first. They take precedence over zones.
    pub nodes: Vec<String>,
    /// The rate limit for failovers based on suspicion.
    pub limit: Limit,
    /// The maintenance windows. If there are none, planned disruptions are always allowed.
    pub windows: Vec<Window>,
}

impl Policy {
    /// Whether planned disruptions are allowed at `wall`.
    #[must_use]
    pub fn may_move(&self, wall: Timestamp) -> MayMove {
        if self.windows.is_empty() || self.windows.iter().any(|w| w.open_until(wall).is_some()) {
            return MayMove::Yes;
        }
        let next = self.windows.iter().filter_map(|w| w.opens_next(wall)).min();
        MayMove::NotBefore(next)
    }

    /// The rank of a pod as a place for the primary. Lower is better, and all pods rank equally if
    /// no preference is set.
    #[must_use]
    pub fn rank(&self, pod: &str, zone: Option<&str>) -> (usize, usize) {
        let at = |list: &[String], given: Option<&str>| {
            let named = given.and_then(|given| list.iter().position(|name| name == given));
            named.unwrap_or(list.len())
        };
        (at(&self.nodes, Some(pod)), at(&self.zones, zone))
    }

    /// Whether any zone or pod is preferred.
    #[must_use]
    pub fn has_preference(&self) -> bool {
        !self.zones.is_empty() || !self.nodes.is_empty()
    }
}

#[cfg(test)]
mod tests;
