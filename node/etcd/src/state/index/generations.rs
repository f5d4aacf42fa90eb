//! The history of a key with several versions: its generations and the revisions that changed it.

use smallvec::SmallVec;

use super::{Located, Rev, work};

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

    /// The version at the position `at` of `revs`.
    fn located(&self, at: usize) -> Located {
        let later = self.revs.len() - 1 - at;
        Located {
            modified: self.revs[at],
            created: self.created,
            version: self.version - i64::try_from(later).expect("the revision count fits in i64"),
        }
    }

    fn newest(&self) -> Located {
        self.located(self.revs.len() - 1)
    }
}

/// A key's generations, oldest first. All but the last end in a deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Generations(SmallVec<Generation, 1>);

impl Generations {
    pub(super) fn at(&self, revision: i64) -> Option<Located> {
        // Fast path: nearly all lookups are for the newest version.
        let newest = self
            .0
            .last()
            .filter(|generation| generation.last().main <= revision);
        if let Some(generation) = newest {
            return (!generation.deleted).then(|| generation.newest());
        }
        let begun = self.count_while(|generation| generation.first().main <= revision);
        let generation = &self.0[begun.checked_sub(1)?];
        if generation.deleted && generation.last().main <= revision {
            return None;
        }
        let after = generation.revs.partition_point(|rev| rev.main <= revision);
        Some(generation.located(after - 1))
    }

    /// The changes from the revision `from` on, in order.
    pub(super) fn changes_from(&self, from: i64) -> impl Iterator<Item = Rev> {
        let ended = self.count_while(|generation| generation.last().main < from);
        self.0[ended..].iter().flat_map(move |generation| {
            let at = generation.revs.partition_point(|rev| rev.main < from);
            generation.revs[at..].iter().copied()
        })
    }

    pub(super) fn last_change(&self) -> i64 {
        self.0.last().map_or(0, |generation| generation.last().main)
    }

    /// A binary search: a lock or a queue recreates one key millions of times.
    fn count_while(&self, holds: impl Fn(&Generation) -> bool) -> usize {
        self.0.partition_point(|generation| {
            work::step();
            holds(generation)
        })
    }

    pub(super) fn put(&mut self, rev: Rev) -> Located {
        if let Some(generation) = self.current() {
            let last = generation.last();
            assert!(
                last < rev,
                "a key's revisions must increase: {last:?}, {rev:?}"
            );
        }
        self.restore(rev, rev.main, 1);
        self.0.last().expect("a put has a generation").newest()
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
            // Memory that is no longer counted must be freed.
            if generation.revs.capacity() > 2 * generation.revs.len() {
                generation.revs.shrink_to_fit();
            }
            break;
        }
        // Remove the emptied generations before any lookup sees them.
        self.0.drain(..emptied);
        if self.0.capacity() >= 2 * self.0.len() {
            self.0.shrink_to_fit();
        }
        all
    }

    /// Adds a stored record, in revision order. Earlier records may have been compacted. A
    /// tombstone has version 0.
    pub(super) fn restore(&mut self, rev: Rev, created: i64, version: i64) {
        let deletion = version == 0;
        match self.current() {
            Some(generation) => {
                generation.version += 1;
                // Nothing follows a deletion, and deleting must work when memory is short.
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

    /// The put and the deletion after it, if there is at most one of each.
    pub(super) fn as_single(&self) -> Option<(Option<Located>, Option<Rev>)> {
        let only = match &self.0[..] {
            [] => return Some((None, None)),
            [only] => only,
            _ => return None,
        };
        let puts = only.revs.len() - usize::from(only.deleted);
        let put = (puts == 1).then(|| only.located(0));
        (puts <= 1).then(|| (put, only.deleted.then(|| only.last())))
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// Whether the newest change is a put.
    pub(super) fn exists(&self) -> bool {
        self.0.last().is_some_and(|generation| !generation.deleted)
    }

    /// The heap memory in use, if this is boxed.
    #[cfg(test)]
    pub(super) fn allocated(&self) -> usize {
        use super::capacity::{allocated, size_class};
        let spilled = usize::from(self.0.spilled()) * self.0.capacity() * size_of::<Generation>();
        let revs: usize = self
            .0
            .iter()
            .map(|generation| allocated(&generation.revs))
            .sum();
        size_class(size_of::<Self>()) + size_class(spilled) + revs
    }

    fn current(&mut self) -> Option<&mut Generation> {
        self.0.last_mut().filter(|generation| !generation.deleted)
    }
}

#[cfg(test)]
mod tests;
