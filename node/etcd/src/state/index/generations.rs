//! One key's index entry: its generations and the revisions that changed it.

use smallvec::SmallVec;

use super::{Located, Rev};
use crate::memory::Footprint;

/// One generation of a key, from the put that created it to the deletion that ended it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Generation {
    created: i64,
    /// The version of the last entry in `revs`. A deletion also increments it.
    version: i64,
    /// Ascending and never empty. Compaction removes from the front.
    revs: Vec<Rev>,
    /// Whether the last entry in `revs` is a deletion.
    deleted: bool,
}

impl Generation {
    fn first(&self) -> Rev {
        *self
            .revs
            .first()
            .expect("a generation always has a revision")
    }

    fn last(&self) -> Rev {
        *self
            .revs
            .last()
            .expect("a generation always has a revision")
    }

    fn version_of(&self, at: usize) -> i64 {
        let later = self.revs.len() - 1 - at;
        self.version - i64::try_from(later).expect("the revision count fits in i64")
    }
}

/// A key's generations, oldest first. All but the last end in a deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Generations(SmallVec<[Generation; 1]>);

impl Generations {
    pub(super) fn at(&self, revision: i64) -> Option<Located> {
        // Fast path: nearly all lookups are for the newest version.
        let newest = self
            .0
            .last()
            .filter(|generation| generation.last().main <= revision);
        if let Some(generation) = newest {
            return (!generation.deleted).then(|| Located {
                modified: generation.last(),
                created: generation.created,
                version: generation.version,
            });
        }
        let generation = self
            .0
            .iter()
            .rev()
            .find(|generation| generation.first().main <= revision)?;
        if generation.deleted && generation.last().main <= revision {
            return None;
        }
        let after = generation.revs.partition_point(|rev| rev.main <= revision);
        Some(Located {
            modified: generation.revs[after - 1],
            created: generation.created,
            version: generation.version_of(after - 1),
        })
    }

    /// The first revision from `from` on that changed the key, or `i64::MAX` if there is none.
    pub(super) fn changed_from(&self, from: i64) -> i64 {
        let generation = self
            .0
            .iter()
            .find(|generation| generation.last().main >= from);
        let first = |generation: &Generation| {
            let at = generation.revs.partition_point(|rev| rev.main < from);
            generation.revs[at].main
        };
        generation.map_or(i64::MAX, first)
    }

    pub(super) fn put(&mut self, rev: Rev) -> Located {
        if let Some(generation) = self.current() {
            let last = generation.last();
            assert!(
                last < rev,
                "a key's revisions must increase: {last:?}, {rev:?}"
            );
            generation.version += 1;
            generation.revs.push(rev);
            return Located {
                modified: rev,
                created: generation.created,
                version: generation.version,
            };
        }
        self.0.push(Generation {
            created: rev.main,
            version: 1,
            revs: vec![rev],
            deleted: false,
        });
        Located {
            modified: rev,
            created: rev.main,
            version: 1,
        }
    }

    /// Drops the versions that compacting at `revision` makes unreadable, oldest first, until
    /// `dropped` holds `max`. Returns whether all were dropped. Keeps the version current at
    /// `revision`, and a deletion exactly at it, which a watch from there must see.
    pub(super) fn compact(&mut self, revision: i64, max: usize, dropped: &mut Vec<Rev>) -> bool {
        let mut emptied = 0;
        let mut all = true;
        for generation in &mut self.0 {
            let is_compacted = generation.deleted && generation.last().main < revision;
            let end = if is_compacted {
                generation.revs.len()
            } else {
                let after = generation.revs.partition_point(|rev| rev.main <= revision);
                after.saturating_sub(1)
            };
            let budget = max.saturating_sub(dropped.len());
            all = end <= budget;
            if is_compacted && all {
                dropped.append(&mut generation.revs);
                emptied += 1;
                continue;
            }
            dropped.extend(generation.revs.drain(..end.min(budget)));
            if generation.revs.capacity() > 4 * generation.revs.len() {
                generation.revs.shrink_to(2 * generation.revs.len());
            }
            break;
        }
        // Remove the emptied generations before any lookup sees them.
        self.0.drain(..emptied);
        if self.0.capacity() > 4 * self.0.len() {
            self.0.shrink_to_fit();
        }
        all
    }

    /// Ends the current generation with a deletion at `rev`. The key must exist.
    pub(super) fn end(&mut self, rev: Rev) {
        let generation = self.current().expect("only an existing key is deleted");
        generation.version += 1;
        // Nothing follows a deletion, and deleting must work when memory is short.
        generation.revs.reserve_exact(1);
        generation.revs.push(rev);
        generation.deleted = true;
    }

    /// Adds a stored record, in revision order. Earlier records may have been compacted. A
    /// tombstone has version 0.
    pub(super) fn restore(&mut self, rev: Rev, created: i64, version: i64) {
        let deletion = version == 0;
        match self.current() {
            Some(generation) => {
                generation.version += 1;
                generation.revs.reserve_exact(usize::from(deletion));
                generation.revs.push(rev);
                generation.deleted = deletion;
            }
            None => self.0.push(Generation {
                created,
                version,
                revs: vec![rev],
                deleted: deletion,
            }),
        }
    }

    /// The memory of the index entry of `key`, without that of its versions.
    pub(super) fn footprint(&self, key: &[u8]) -> Footprint {
        match &self.0[..] {
            [] => Footprint::default(),
            [only] if only.deleted && only.revs.len() == 1 => Footprint::tombstone(key),
            all => Footprint::key(key, all.len()),
        }
    }

    /// Whether compaction has removed every generation.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn current(&mut self) -> Option<&mut Generation> {
        self.0.last_mut().filter(|generation| !generation.deleted)
    }
}

#[cfg(test)]
mod tests;
