//! What an archive holds, as its listing shows it, and which ranges can be restored from that.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use jiff::Timestamp;
use standby_core::lineage::End;
use standby_core::{Epoch, Index, Position};

use crate::batch::Cursor;
use crate::clock::is_future;
use crate::error::Error;
use crate::format::names::{BaseId, LogId, TipId};
use crate::format::record::{Cluster, Manifest};
use crate::limits::CLOCKS_AGREE_MS;

/// A complete base backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Base {
    /// Its history.
    pub history: Epoch,
    /// Its name.
    pub id: BaseId,
    /// Its manifest.
    pub manifest: Manifest,
    /// When it was last restored by a verification (B6).
    pub verified_ms: Option<u64>,
    /// When its manifest was written, by the store's clock; 0 until it is listed.
    pub stored_ms: u64,
}

impl Base {
    /// Its time: the source's, unless the archiver's steadier clock disagreed.
    pub fn unix_ms(&self) -> u64 {
        let disagrees = |ms: &u64| ms.abs_diff(self.id.unix_ms) > CLOCKS_AGREE_MS;
        self.manifest
            .archiver_unix_ms
            .filter(disagrees)
            .unwrap_or(self.id.unix_ms)
    }

    /// The error that says what this base backup lacks, if its source was damaged (B10).
    pub fn incompleteness(&self) -> Option<Error> {
        let id = self.id;
        let losses = self.manifest.losses;
        let message = format!(
            "the base backup {id} is incomplete; parts that its source could not read: {losses}"
        );
        (losses > 0).then(|| Error::new(standby_control::archive::ARCHIVE_DAMAGED, message))
    }

    /// Its place in the order of the log (B7).
    pub fn order(&self) -> (Epoch, Index, u64, BaseId) {
        (self.history, self.id.index, self.manifest.sequence, self.id)
    }
}

/// Why a base backup is not in use, and since when by the store's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unusable {
    /// It has no manifest.
    Unfinished(u64),
    /// It is about to be deleted.
    Retired(u64),
}

/// An object's statement that the log ended at an index at a time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Date {
    pub index: Index,
    pub unix_ms: u64,
}

/// The objects of one history: the time between two forced promotions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The base backups that a restore may choose.
    pub bases: BTreeMap<BaseId, Base>,
    /// Those that were complete, but cannot be read (B8).
    pub damaged: BTreeMap<BaseId, (Base, Error)>,
    /// The others.
    pub unusable: BTreeMap<BaseId, Unusable>,
    /// The log objects and their sizes. They may overlap.
    pub logs: BTreeMap<LogId, u64>,
    /// The log objects that an audit found unreadable.
    pub unreadable_logs: BTreeSet<LogId>,
    /// The error of one of them.
    pub log_error: Option<Error>,
    /// The base backups that an audit with keys found unencrypted.
    pub plain_bases: BTreeSet<BaseId>,
    /// The last index that it found in an unencrypted log object.
    pub plain_through: Index,
    /// The tips.
    pub tips: BTreeSet<TipId>,
}

/// The objects of one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    /// The histories, by the epoch in which they began.
    pub histories: BTreeMap<Epoch, History>,
    /// The histories that an archiver has marked as written by two clusters (B3).
    pub forks: BTreeSet<Epoch>,
    /// When the newest object was written, by the store's clock.
    pub stored_ms: u64,
}

/// The archives at one URL, by cluster ID.
#[derive(Debug, Default)]
pub struct Clusters {
    /// Those with their record, oldest first.
    pub intact: Vec<(String, Cluster)>,
    /// Those that have base backups, but no readable record.
    pub damaged: Vec<(String, Error)>,
}

/// A base backup and the unbroken log after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    /// Its history.
    pub history: Epoch,
    /// The base backup.
    pub from: BaseId,
    /// The time from which on the range can be restored.
    pub from_ms: u64,
    /// The last entry.
    pub end: Position,
    /// The time up to which the archive is complete.
    pub until_ms: u64,
}

impl Range {
    /// Whether `base` is one of the range's base backups.
    pub fn contains(&self, base: &Base) -> bool {
        base.history == self.history && base.id >= self.from && base.id.index <= self.end.index
    }
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let from = rfc3339(self.from_ms);
        let until = rfc3339(self.until_ms);
        write!(f, "{from} to {until} (history {})", self.history.0)
    }
}

/// Formats milliseconds since 1970.
pub fn rfc3339(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms).ok().map(Timestamp::from_millisecond);
    let time = time.and_then(Result::ok).unwrap_or(Timestamp::MAX);
    format!("{time:.3}")
}

impl History {
    /// The log objects that continue `index` without a gap, in order. Each adds entries.
    pub fn logs_after(&self, mut index: Index) -> impl Iterator<Item = LogId> {
        self.logs.keys().copied().filter(move |log| {
            let continues = log.first <= index.next()
                && log.last.index > index
                && !self.unreadable_logs.contains(log);
            if continues {
                index = log.last.index;
            }
            continues
        })
    }

    /// The highest index that any object shows to be committed.
    pub fn highest_index(&self) -> Index {
        let logs = self.logs.keys().map(|log| log.last.index);
        let bases = self
            .bases
            .keys()
            .chain(self.damaged.keys())
            .map(|base| base.index);
        let all = logs
            .chain(bases)
            .chain(self.tips.last().map(|tip| tip.index));
        all.max().unwrap_or_default()
    }

    /// Withdraws a base backup from restores.
    pub fn mark_damaged(&mut self, base: Base, error: Error) {
        self.bases.remove(&base.id);
        self.damaged.insert(base.id, (base, error));
    }

    /// The tip that was written last at `index`.
    pub(crate) fn tip_at(&self, index: Index) -> Option<TipId> {
        let next = TipId {
            index: index.next(),
            sequence: 0,
            unix_ms: 0,
        };
        self.tips
            .range(..next)
            .next_back()
            .copied()
            .filter(|tip| tip.index == index)
    }

    /// The dates from one index to another, in the order of the log.
    pub(crate) fn dates(&self, from: Index, to: Index) -> Vec<Date> {
        let logs = self
            .logs_after(from)
            .map(|log| (log.last.index, log.until_ms));
        let bases = self
            .bases
            .values()
            // A snapshot may lag behind its time. Version 0.1 wrote no tip after it to use instead.
            .filter(|base| base.id.index == from || base.manifest.archiver_unix_ms.is_none())
            .map(|base| (base.id.index, base.unix_ms()));
        let tips = self
            .tips
            .iter()
            .filter(|tip| self.tip_at(tip.index) == Some(**tip));
        let all = logs
            .chain(bases)
            .chain(tips.map(|tip| (tip.index, tip.unix_ms)));
        let all = all.filter(|(index, unix_ms)| (from..=to).contains(index) && *unix_ms > 0);
        let mut dates: Vec<_> = all
            .map(|(index, unix_ms)| Date { index, unix_ms })
            .collect();
        dates.sort_by_key(|date| date.index);
        dates
    }

    fn range_from(&self, base: &Base) -> Range {
        let last = self.logs_after(base.id.index).last();
        let end = last.map_or(base.id.position(), |log| log.last);
        let dates = self.dates(base.id.index, end.index);
        let times_at = |index| {
            dates
                .iter()
                .filter(move |date| date.index == index)
                .map(|date| date.unix_ms)
        };
        // The last statement counts, not the highest. A numbered tip follows all others of its index.
        let last_dated = dates.last().map_or(end.index, |date| date.index);
        let tip = self.tip_at(last_dated).filter(|tip| tip.sequence > 0);
        let until =
            times_at(last_dated).filter(|ms| tip.is_none_or(|tip| !is_future(*ms, tip.unix_ms)));
        // A date is a lower bound, so one just before the base backup's does not contradict it.
        let corrections = times_at(base.id.index).filter(|ms| is_future(base.unix_ms(), *ms));
        Range {
            history: base.history,
            from: base.id,
            from_ms: corrections.min().unwrap_or(base.unix_ms()),
            end,
            until_ms: until.max().unwrap_or(0),
        }
    }
}

impl Catalog {
    /// The history of this epoch, which is added if it is new.
    pub fn history_mut(&mut self, epoch: Epoch) -> &mut History {
        self.histories.entry(epoch).or_default()
    }

    /// The base backups that a restore may choose, oldest first.
    pub fn bases(&self) -> impl DoubleEndedIterator<Item = &Base> {
        let mut bases: Vec<_> = self
            .histories
            .values()
            .flat_map(|history| history.bases.values())
            .collect();
        bases.sort_by_key(|base| base.order());
        bases.into_iter()
    }

    /// The damaged base backups, each with its error.
    pub fn damaged(&self) -> impl Iterator<Item = &(Base, Error)> {
        self.histories
            .values()
            .flat_map(|history| history.damaged.values())
    }

    /// The error of the newest base backup, if it is damaged.
    pub fn newest_damage(&self) -> Option<&Error> {
        let (base, error) = self.damaged().max_by_key(|(base, _)| base.order())?;
        (Some(base.order()) > self.bases().next_back().map(Base::order)).then_some(error)
    }

    /// The errors of the base backups and of the log that cannot be read.
    pub fn damage(&self) -> impl Iterator<Item = &Error> {
        self.histories.values().flat_map(|history| {
            history
                .log_error
                .iter()
                .chain(history.damaged.values().map(|(_, error)| error))
        })
    }

    /// The restorable ranges, oldest first.
    pub fn ranges(&self) -> Vec<Range> {
        let mut ranges: Vec<Range> = Vec::new();
        for history in self.histories.values() {
            for base in history.bases.values() {
                if !ranges.last().is_some_and(|range| range.contains(base)) {
                    ranges.push(history.range_from(base));
                }
            }
        }
        ranges
    }

    /// The base backups that were completed, whether or not they can be read.
    pub(crate) fn all_bases(&self) -> impl Iterator<Item = &Base> {
        self.damaged().map(|(base, _)| base).chain(self.bases())
    }

    /// Whether it has a base backup or a log object.
    pub(crate) fn has_data(&self) -> bool {
        let has_log = |history: &History| !history.logs.is_empty();
        self.all_bases().next().is_some() || self.histories.values().any(has_log)
    }

    /// The last entry of `history` that a log object or a base backup holds.
    pub fn head(&self, history: Epoch) -> Option<Cursor> {
        let logs = self.histories.get(&history)?.logs.keys();
        let bases = self.all_bases().filter(|base| base.history == history);
        let all = (logs.map(|log| log.last)).chain(bases.map(|base| base.id.position()));
        let position = all.max_by_key(|position| position.index)?;
        Some(Cursor { history, position })
    }

    /// Where the archive ends, whether or not that can be restored.
    pub fn end(&self) -> End {
        let Some((&history, objects)) = self.histories.last_key_value() else {
            return End::default();
        };
        let index = objects.highest_index();
        End {
            history,
            index,
            tip: objects.tip_at(index).map_or(0, |tip| tip.sequence),
        }
    }

    /// Whether a clock went backwards within `range`, so that its times may be wrong.
    pub(crate) fn goes_back(&self, range: &Range) -> bool {
        let dates = self.histories[&range.history].dates(range.from.index, range.end.index);
        dates
            .windows(2)
            .any(|pair| is_future(pair[0].unix_ms, pair[1].unix_ms))
    }

    /// The size of the usable base backups and of the log.
    pub fn bytes(&self) -> u64 {
        let logs = self
            .histories
            .values()
            .flat_map(|history| history.logs.values());
        let bases = self.bases().map(|base| base.manifest.bytes);
        bases.chain(logs.copied()).fold(0, u64::saturating_add)
    }

    /// Adds what `other` holds.
    pub fn merge(&mut self, other: Self) {
        for (epoch, added) in other.histories {
            let history = self.history_mut(epoch);
            for (id, base) in added.bases {
                // A retired base backup stays hidden.
                if !matches!(history.unusable.get(&id), Some(Unusable::Retired(_))) {
                    history.damaged.remove(&id);
                    history.unusable.remove(&id);
                    history.bases.entry(id).or_insert(base);
                }
            }
            history.logs.extend(added.logs);
            history.tips.extend(added.tips);
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
