//! Finds the place of a time in the log (B7). The primary's clock entries decide. The archiver's
//! dates in the listing say which objects to read, and expose a clock entry that is wrong.
//!
//! For a time *T*:
//!
//! - The dates in the names of log objects and tips select the objects to read. If they ascend, these
//!   are the few around *T*. If they end in the future, the last minute's are read too, because the
//!   archiver may still ignore a correction.
//! - Each clock entry in them is before or after *T*. The index is certain if the earlier ones all come
//!   first and end with their highest, and the later ones begin with their lowest.
//! - An entry next to that index is in doubt if the archiver's dates contradict it by more than 5 s and
//!   allow the other side of *T*.

use standby_core::{CLOCK_EVERY_MS, Entry, Index};

use crate::catalog::{Base, Catalog, Date, History, Range};
use crate::clock::is_future;
use crate::error::Result;
use crate::format::names::LogId;
use crate::limits::{CLOCK_STEP_LASTS_MS, CLOCKS_AGREE_MS};

/// A clock entry, or the base backup before the first.
#[derive(Clone, Copy, Debug)]
struct Reading {
    /// The last index that it does not date.
    after: Index,
    unix_ms: u64,
    /// What it dates may be later than the target.
    is_late: bool,
    /// The archiver's clock contradicts it, and allows the other side of the target.
    is_doubtful: bool,
}

/// How many of `items` are surely early, and from where on they are surely late. Both are equal
/// unless the clock went backwards across the target, or across one of the times next to it.
fn bracket<T>(items: &[T], time: impl Fn(&T) -> (u64, bool)) -> (usize, usize) {
    let times = items.iter().map(&time).enumerate();
    let mut early = times.clone().filter(|(_, (_, is_late))| !is_late);
    let mut late = times.filter(|(_, (_, is_late))| *is_late);
    let after = |item: Option<(usize, _)>| item.map_or(0, |(at, _)| at + 1);
    let before = |item: Option<(usize, _)>| item.map_or(items.len(), |(at, _)| at);
    let after_highest_early = after(early.clone().max_by_key(|(_, time)| *time));
    let before_lowest_late = before(late.clone().rev().min_by_key(|(_, time)| *time));
    let after_last_early = after(early.next_back());
    let before_first_late = before(late.next());
    (
        after_highest_early.min(before_first_late),
        before_lowest_late.max(after_last_early),
    )
}

/// The search for a time in one range.
pub struct Search<'a> {
    history: &'a History,
    range: Range,
    time_ms: u64,
    dates: Vec<Date>,
    /// The last index that is surely early by the archiver's dates.
    from: Index,
    /// The first of those dates that is surely late.
    until: Option<Date>,
    /// Log objects from this date on are always read. If the range ends in the future, the archiver's
    /// clock may have been corrected without the archiver accepting that yet. Only the clock entries in
    /// those objects show it.
    unconfirmed_ms: u64,
}

impl<'a> Search<'a> {
    /// `None` if the time is outside the range.
    pub fn new(catalog: &'a Catalog, range: Range, time_ms: u64, now_ms: u64) -> Option<Self> {
        let history = catalog.histories.get(&range.history)?;
        let dates = history.dates(range.from.index, range.end.index);
        let (early, late) = bracket(&dates, |date| (date.unix_ms, date.unix_ms > time_ms));
        let went_back =
            |date: &Date| date.unix_ms <= time_ms && is_future(range.from_ms, date.unix_ms);
        let has_begun = range.from_ms <= time_ms || dates.iter().any(went_back);
        (has_begun && time_ms <= range.until_ms).then(|| Self {
            history,
            range,
            time_ms,
            from: dates[..early]
                .last()
                .map_or(range.from.index, |date| date.index),
            until: dates.get(late).copied(),
            unconfirmed_ms: if is_future(range.until_ms, now_ms) {
                range.until_ms.saturating_sub(CLOCK_STEP_LASTS_MS)
            } else {
                u64::MAX
            },
            dates,
        })
    }

    /// The indexes at which the time may lie, in order. There is one if the clocks leave no doubt.
    /// The flag says that the time may also lie before the range.
    pub async fn run(
        &self,
        read: impl AsyncFn(LogId) -> Result<Vec<Entry>>,
    ) -> Result<(Vec<Index>, bool)> {
        let is_early = |base: &&Base| base.id.index <= self.from && self.is_before(base);
        let Some(origin) = self.bases().rfind(is_early).or_else(|| self.bases().next()) else {
            return Ok((Vec::new(), true));
        };
        let near = Index(self.from.0.saturating_sub(1)).max(origin.id.index);
        let mut readings = self.scan(origin, near, &read).await?;
        // The first object may hold no clock entry, or one just after the target.
        let mut back = 1_u64;
        while Self::span(&readings).0 == 0 && near.0.saturating_sub(back / 2) > origin.id.index.0 {
            let start = Index(near.0.saturating_sub(back)).max(origin.id.index);
            readings = self.scan(origin, start, &read).await?;
            back = back.saturating_mul(2);
        }
        Ok((self.candidates(&readings), Self::span(&readings).0 == 0))
    }

    fn bases(&self) -> impl DoubleEndedIterator<Item = &'a Base> {
        let bases = self.history.bases.values();
        bases.filter(|base| self.range.contains(base))
    }

    fn is_before(&self, base: &Base) -> bool {
        base.id.unix_ms.max(base.unix_ms()) <= self.time_ms
    }

    /// Reads the log from the object after `start` until both clocks are past the target.
    async fn scan(
        &self,
        origin: &Base,
        start: Index,
        read: &impl AsyncFn(LogId) -> Result<Vec<Entry>>,
    ) -> Result<Vec<Reading>> {
        let mut readings = Vec::new();
        let mut seen = origin.id.index;
        let mut is_guess = false;
        if start == seen {
            let unix_ms = origin.id.unix_ms.max(origin.unix_ms());
            let state = Reading {
                after: seen,
                // A clock entry that was proposed before the snapshot may be committed after it.
                unix_ms: unix_ms.saturating_sub(CLOCKS_AGREE_MS),
                is_late: !self.is_before(origin),
                is_doubtful: false,
            };
            readings.push(state);
            // Its last clock entry dates the entries up to the next. Its own time is only an upper
            // bound, because the snapshot may lag behind the log.
            let stamp = origin.manifest.stamp.and_then(|stamp| stamp.unix_ms);
            is_guess = !state.is_late && self.is_late(stamp.unwrap_or(unix_ms).min(unix_ms));
            if is_guess {
                readings.push(Reading {
                    is_late: true,
                    ..state
                });
            }
        }
        let mut has_passed = false;
        for log in self.history.logs_after(start) {
            let is_past = !is_guess && readings.last().is_some_and(|reading| reading.is_late);
            if !has_passed && is_past && self.until.is_some_and(|until| until.index <= seen) {
                has_passed = true;
                // It ends the last candidate, if the readings before it are in doubt.
                readings.push(Reading {
                    after: seen,
                    unix_ms: u64::MAX,
                    is_late: true,
                    is_doubtful: false,
                });
            }
            if has_passed && log.until_ms < self.unconfirmed_ms {
                continue;
            }
            let entries = read(log).await?;
            let new = entries.iter().filter(|entry| entry.position.index > seen);
            for reading in new.filter_map(|entry| self.reading(log, entry)) {
                // What precedes an early clock entry is early too.
                if std::mem::take(&mut is_guess) && !reading.is_late && !reading.is_doubtful {
                    readings.pop();
                }
                push(&mut readings, reading);
            }
            seen = log.last.index;
        }
        Ok(readings)
    }

    /// Whether a command that follows a clock entry of `unix_ms` may be later than the target.
    fn is_late(&self, unix_ms: u64) -> bool {
        unix_ms.saturating_add(CLOCK_EVERY_MS) > self.time_ms
    }

    fn reading(&self, log: LogId, entry: &Entry) -> Option<Reading> {
        let unix_ms = entry.unix_ms()?;
        let index = entry.position.index;
        // By the archiver's clock, the entry was committed between these two times.
        let earlier = &self.dates[..self.dates.partition_point(|date| date.index < index)];
        let from_ms = earlier.last().map_or(0, |date| date.unix_ms);
        let until = self.until.filter(|until| until.index >= log.last.index);
        let until_ms = until.map_or(log.until_ms, |until| until.unix_ms.min(log.until_ms));
        let is_late = self.is_late(unix_ms);
        let is_doubtful = if is_late {
            is_future(unix_ms, until_ms)
                && (from_ms <= self.time_ms || is_future(from_ms, until_ms))
        } else {
            is_future(from_ms, unix_ms) && until_ms.max(from_ms) > self.time_ms
        };
        Some(Reading {
            after: Index(index.0 - 1),
            unix_ms,
            is_late,
            is_doubtful,
        })
    }

    /// The lowest and the highest number of readings that may precede the target.
    fn span(readings: &[Reading]) -> (usize, usize) {
        let (first, last) = bracket(readings, |reading| (reading.unix_ms, reading.is_late));
        let is_doubtful = |reading: &&Reading| reading.is_doubtful;
        (
            first
                - readings[..first]
                    .iter()
                    .rev()
                    .take_while(is_doubtful)
                    .count(),
            last + readings[last..].iter().take_while(is_doubtful).count(),
        )
    }

    /// Both ends of the span, and each place in it at which the clock passes the target.
    fn candidates(&self, readings: &[Reading]) -> Vec<Index> {
        let (first, last) = Self::span(readings);
        let passes = |at: usize| !readings[at - 1].is_late && readings[at].is_late;
        let places = (first..=last).filter(|&at| at == first || at == last || passes(at));
        let index = |at| {
            readings
                .get(at)
                .map_or(self.range.end.index, |reading: &Reading| reading.after)
        };
        let mut indexes: Vec<_> = places.map(index).collect();
        indexes.dedup();
        indexes
    }
}

/// Keeps only the ends of a stretch in which the clock advances and nothing else changes.
fn push(readings: &mut Vec<Reading>, next: Reading) {
    let continues = |a: Reading, b: Reading| {
        a.unix_ms < b.unix_ms && (a.is_late, a.is_doubtful) == (b.is_late, b.is_doubtful)
    };
    if matches!(readings[..], [.., a, b] if continues(a, b) && continues(b, next)) {
        readings.pop();
    }
    readings.push(next);
}

#[cfg(test)]
mod tests;
