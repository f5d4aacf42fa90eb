//! What an archive holds, as its listing shows it, and which ranges can be restored from that.

use std::collections::BTreeMap;
use std::fmt;

use jiff::Timestamp;
use standby_core::{Epoch, Index, Position};

use crate::format::names::{BaseId, LogId};
use crate::format::record::{Manifest, Tip};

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
}

/// The objects of one history: the time between two forced promotions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The base backups that a restore may choose.
    pub bases: BTreeMap<BaseId, Base>,
    /// The others: retired at the given time, or else unfinished or damaged.
    pub unusable: BTreeMap<BaseId, Option<u64>>,
    /// The log objects and their sizes. They may overlap.
    pub logs: BTreeMap<LogId, u64>,
    /// The latest tip.
    pub tip: Option<Tip>,
}

/// The objects of one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    /// The histories, by the epoch in which they began.
    pub histories: BTreeMap<Epoch, History>,
}

/// A base backup and the unbroken log after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    /// Its history.
    pub history: Epoch,
    /// The base backup.
    pub from: BaseId,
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
        let (from, until) = (rfc3339(self.from.unix_ms), rfc3339(self.until_ms));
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
            let continues = log.first <= index.next() && log.last.index > index;
            if continues {
                index = log.last.index;
            }
            continues
        })
    }

    /// The highest index that any object shows to be committed.
    pub fn highest_index(&self) -> Index {
        let logs = self.logs.keys().map(|log| log.last.index);
        let bases = self.bases.keys().map(|base| base.index);
        let all = logs.chain(bases).chain(self.tip.map(|tip| tip.index));
        all.max().unwrap_or_default()
    }

    fn range_from(&self, base: &Base) -> Range {
        let (mut end, mut until_ms) = (base.id.position(), base.id.unix_ms);
        for log in self.logs_after(end.index) {
            (end, until_ms) = (log.last, until_ms.max(log.until_ms));
        }
        let tip = self.tip.filter(|tip| tip.index <= end.index);
        Range {
            history: base.history,
            from: base.id,
            end,
            until_ms: until_ms.max(tip.map_or(0, |tip| tip.unix_ms)),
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
        self.histories.values().flat_map(|it| it.bases.values())
    }

    /// The restorable ranges, oldest first.
    pub fn ranges(&self) -> Vec<Range> {
        let mut ranges: Vec<Range> = Vec::new();
        for history in self.histories.values() {
            for base in history.bases.values() {
                match ranges.last_mut().filter(|range| range.contains(base)) {
                    Some(range) => range.until_ms = range.until_ms.max(base.id.unix_ms),
                    None => ranges.push(history.range_from(base)),
                }
            }
        }
        ranges
    }

    /// The size of the usable base backups and of the log.
    pub fn bytes(&self) -> u64 {
        let logs = self.histories.values().flat_map(|it| it.logs.values());
        let bases = self.bases().map(|base| base.manifest.bytes);
        bases.chain(logs.copied()).fold(0, u64::saturating_add)
    }

    /// Adds what `other` holds.
    pub fn merge(&mut self, other: Self) {
        for (epoch, added) in other.histories {
            let history = self.history_mut(epoch);
            for (id, base) in added.bases {
                // A retired base backup stays hidden.
                if history.unusable.get(&id).is_none_or(Option::is_none) {
                    history.unusable.remove(&id);
                    history.bases.entry(id).or_insert(base);
                }
            }
            history.logs.extend(added.logs);
            let tips = history.tip.into_iter().chain(added.tip);
            history.tip = tips.max_by_key(|tip| tip.unix_ms);
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
