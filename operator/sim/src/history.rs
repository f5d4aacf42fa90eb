//! The single sequence of committed entries.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use standby_core::forward::Ticket;
use standby_core::{Entry, Epoch, Index, NodeId, Position};

/// The committed entries, whichever interface wrote them.
#[derive(Debug, Default)]
pub struct History {
    /// Committed entries; the first has index 1.
    entries: Vec<(Epoch, Bytes)>,
    /// The highest acknowledged entry.
    pub acknowledged: Option<Position>,
    /// Where each forwarded request was committed, by its run and ticket.
    pub origins: BTreeMap<(u64, Ticket), Position>,
    /// Nodes whose volume is permanently lost.
    pub retired: BTreeSet<NodeId>,
    /// The entries that were committed and then lost by a forced promotion.
    lost: BTreeSet<Position>,
}

impl History {
    /// The index of the last committed entry.
    pub fn last(&self) -> Index {
        Index(self.entries.len() as u64)
    }

    /// The epoch of a committed entry.
    pub fn epoch_at(&self, index: Index) -> Option<Epoch> {
        let at = usize::try_from(index.0.checked_sub(1)?).ok()?;
        self.entries.get(at).map(|(epoch, _)| *epoch)
    }

    /// Whether the entry at `position` was committed and then lost.
    pub fn is_lost(&self, position: Position) -> bool {
        self.lost.contains(&position)
    }

    /// Whether an entry of `epoch` was ever committed.
    pub fn had_commit_in(&self, epoch: Epoch) -> bool {
        let kept = self
            .entries
            .binary_search_by_key(&epoch, |(epoch, _)| *epoch);
        kept.is_ok() || self.lost.iter().any(|lost| lost.epoch == epoch)
    }

    /// Forgets the entries after `index`, which no candidate has anymore.
    pub fn forget_after(&mut self, index: Index) {
        let kept = usize::try_from(index.0).expect("the value fits");
        let lost = self.entries.drain(kept..).zip(index.0 + 1..);
        self.lost
            .extend(lost.map(|((epoch, _), index)| Position::new(epoch, Index(index))));
        self.acknowledged = None;
    }

    /// Records that a node applied `entry`. The first node to apply an index defines the history.
    /// Returns whether this node is the first, or a description of a mismatch.
    pub fn applied(&mut self, entry: &Entry) -> Result<bool, String> {
        let index = entry.position.index;
        let at = usize::try_from(index.0 - 1).expect("the value fits");
        if let Some((epoch, payload)) = self.entries.get(at) {
            if *epoch != entry.position.epoch || *payload != entry.payload {
                return Err(format!(
                    "applied {}, but the entry committed at that index is from epoch {epoch} or \
                     has another payload",
                    entry.position
                ));
            }
            return Ok(false);
        }
        if at != self.entries.len() {
            return Err(format!(
                "applied {} before the preceding entry",
                entry.position
            ));
        }
        self.entries
            .push((entry.position.epoch, entry.payload.clone()));
        Ok(true)
    }
}
