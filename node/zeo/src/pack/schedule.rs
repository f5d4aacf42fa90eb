//! Decides when a pack is due and how far it goes, so that a step of the clock neither deletes
//! history nor stops the schedule.

use croner::Cron;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

use crate::clock::{Reading, SteadyClock};
use crate::limits::{RETENTION_SETTLE, SCHEDULE_SETTLE};

const DAY_SECONDS: f64 = 86_400.0;

pub(crate) struct Schedule {
    cron: Option<Cron>,
    clock: SteadyClock,
    retention: SteadyClock,
    /// The time from which `due` was computed.
    from: f64,
    due: Option<f64>,
}

impl Schedule {
    pub(crate) fn new(cron: Option<Cron>, now: Reading) -> Self {
        Self {
            clock: SteadyClock::new(now, SCHEDULE_SETTLE),
            retention: SteadyClock::new(now, RETENTION_SETTLE),
            from: now.unix,
            due: next_time(cron.as_ref(), now.unix),
            cron,
        }
    }

    /// Whether a scheduled time has passed since the last call.
    pub(crate) fn poll(&mut self, now: Reading) -> bool {
        self.retention.observe(now);
        let time = self.clock.observe(now);
        let is_due = self.due.is_some_and(|due| due <= time);
        if is_due || time < self.from {
            (self.from, self.due) = (time, next_time(self.cron.as_ref(), time));
        }
        is_due
    }

    /// The Unix time of a pack that keeps `days` of history. In doubt it keeps more.
    pub(crate) fn pack_time(&mut self, now: Reading, days: u32) -> f64 {
        self.retention.observe(now).min(now.unix) - f64::from(days) * DAY_SECONDS
    }
}

fn next_time(cron: Option<&Cron>, after: f64) -> Option<f64> {
    let after = SignedDuration::try_from_secs_f64(after.floor()).ok()?;
    let after = Timestamp::from_duration(after)
        .ok()?
        .to_zoned(TimeZone::UTC);
    match cron?.find_next_occurrence(&after, false) {
        Ok(next) => Some(next.timestamp().as_duration().as_secs_f64()),
        Err(error) => {
            tracing::warn!(%error, "--zeo-pack-schedule has no next time");
            None
        }
    }
}

#[cfg(test)]
mod tests;
