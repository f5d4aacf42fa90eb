//! Log metadata without payloads: the log's bounds, the index range of each epoch, and the durable
//! index.
//!
//! Two logs that contain the same (epoch, index) are identical up to it (V6);
//! [`LogOutline::common`] relies on that.

use crate::entry::Position;
use crate::ids::{Epoch, Index};

/// A log's bounds and epoch boundaries, as sent between nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogOutline {
    /// The position just before the first retained entry.
    pub base: Position,
    /// The first retained index of each epoch, ascending.
    pub epochs: Vec<(Epoch, Index)>,
    /// The last entry; equal to `base` in an empty log.
    pub last: Position,
}

impl LogOutline {
    /// A log that has never held an entry.
    pub const EMPTY: Self = Self {
        base: Position::START,
        epochs: Vec::new(),
        last: Position::START,
    };

    /// The epoch of the entry at `index`; `None` outside the retained range.
    #[must_use]
    pub fn epoch_at(&self, index: Index) -> Option<Epoch> {
        if index == self.base.index {
            return Some(self.base.epoch);
        }
        if index < self.base.index || index > self.last.index {
            return None;
        }
        let after = self.epochs.partition_point(|(_, first)| *first <= index);
        after
            .checked_sub(1)
            .and_then(|at| self.epochs.get(at))
            .map(|(epoch, _)| *epoch)
    }

    /// The last position that both logs contain; `None` if it precedes the retained range of
    /// either.
    #[must_use]
    pub fn common(&self, other: &Self) -> Option<Position> {
        let low = self.base.index.max(other.base.index);
        let high = self.last.index.min(other.last.index);
        if high < low {
            return None;
        }
        let same = |index: Index| {
            let mine = self.epoch_at(index);
            mine.is_some() && mine == other.epoch_at(index)
        };
        if !same(low) {
            return None;
        }
        // Logs that match at one index match at every lower one, so binary search applies.
        let mut equal = low.0;
        let mut beyond = high.0 + 1;
        while beyond - equal > 1 {
            let middle = equal + (beyond - equal) / 2;
            if same(Index(middle)) {
                equal = middle;
            } else {
                beyond = middle;
            }
        }
        let index = Index(equal);
        self.epoch_at(index)
            .map(|epoch| Position::new(epoch, index))
    }
}

/// The outline of this node's own log, and its durable index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogIndex {
    outline: LogOutline,
    durable: Index,
}

impl LogIndex {
    /// A log as found by recovery, which is entirely durable.
    #[must_use]
    pub fn recovered(outline: LogOutline) -> Self {
        Self {
            durable: outline.last.index,
            outline,
        }
    }

    /// The log's outline.
    #[must_use]
    pub fn outline(&self) -> &LogOutline {
        &self.outline
    }

    /// The last entry's position.
    #[must_use]
    pub fn last(&self) -> Position {
        self.outline.last
    }

    /// The position just before the first retained entry.
    #[must_use]
    pub fn base(&self) -> Position {
        self.outline.base
    }

    /// The highest index known to be on disk.
    #[must_use]
    pub fn durable(&self) -> Index {
        self.durable
    }

    /// The position of `index`; `None` outside the retained range.
    #[must_use]
    pub fn position_at(&self, index: Index) -> Option<Position> {
        self.outline
            .epoch_at(index)
            .map(|epoch| Position::new(epoch, index))
    }

    /// Appends an entry's position.
    ///
    /// # Panics
    /// If the log would have a gap or return to an earlier epoch. Either would lose entries.
    pub fn append(&mut self, position: Position) {
        let last = self.outline.last;
        assert!(
            position.index == last.index.next() && position.epoch >= last.epoch,
            "an entry at {position} cannot follow {last}"
        );
        let newest = self.outline.epochs.last().map(|(epoch, _)| *epoch);
        if newest != Some(position.epoch) {
            self.outline.epochs.push((position.epoch, position.index));
        }
        self.outline.last = position;
    }

    /// Removes all entries after `index`.
    ///
    /// # Panics
    /// If `index` is before the base or after the last entry.
    pub fn truncate_after(&mut self, index: Index) {
        let position = self.position_at(index);
        let position = position.expect("the truncation index is within the log");
        self.outline.epochs.retain(|(_, first)| *first <= index);
        self.outline.last = position;
        self.durable = self.durable.min(index);
    }

    /// Records that a snapshot at `base` replaced the log.
    pub fn reset(&mut self, base: Position) {
        self.outline = LogOutline {
            base,
            epochs: Vec::new(),
            last: base,
        };
        self.durable = base.index;
    }

    /// Records that the entries up to and including `index` were released, because the state
    /// contains them. Does nothing if `index` is outside the log.
    pub fn release_through(&mut self, index: Index) {
        let Some(base) = self.position_at(index) else {
            return;
        };
        self.outline.base = base;
        let first = index.next();
        let keep = self
            .outline
            .epochs
            .partition_point(|(_, begin)| *begin <= first);
        if let Some(at) = keep.checked_sub(1) {
            self.outline.epochs.drain(..at);
            self.outline.epochs[0].1 = self.outline.epochs[0].1.max(first);
        }
        if index == self.outline.last.index {
            self.outline.epochs.clear();
        }
    }

    /// Records that everything up to `position` is durable. A completion for entries that have
    /// since been truncated is ignored, because it does not cover their replacements.
    pub fn mark_durable(&mut self, position: Position) {
        if self.outline.epoch_at(position.index) == Some(position.epoch) {
            self.durable = self.durable.max(position.index);
        }
    }
}

#[cfg(test)]
mod tests;
