//! The in-memory key index: each key's generations and the revisions that changed it. Values are in
//! the engine.
//!
//! A read at a revision ignores later ones, so the index may run ahead of the readable revision
//! while a group is applied.
//!
//! A key's only put and its deletion fit in one entry, so deleting needs no memory. Memory is
//! charged by key length and number of versions, so that all nodes agree.

mod batch;
mod capacity;
mod generations;
mod keys;
mod listings;
mod tree;
mod versions;
pub(super) mod work;

use std::convert::Infallible;
use std::ops::{ControlFlow, Deref, Range};
use std::sync::Arc;

use bytes::Bytes;

pub(crate) use self::batch::{Change, LoadBatch};
use self::listings::Listings;
use self::tree::{Node, Span};
use self::versions::Versions;
use crate::limits::{INDEX_NODE_ITEMS_MAX, WATCH_INDEX_SLICE_KEYS};
use crate::memory::Footprint;

/// A revision and the number of a change within it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Rev {
    pub main: i64,
    pub sub: u32,
}

impl Rev {
    /// The upper bound of the changes of the revision `main`.
    pub const fn end_of(main: i64) -> Self {
        let sub = u32::MAX;
        Self { main, sub }
    }
}

/// One version of a key: where its record is, and the metadata known without reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Located {
    pub modified: Rev,
    pub created: i64,
    pub version: i64,
}

/// Progress of a sweep.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Swept {
    /// All keys were swept.
    All,
    /// The keys up to this one were swept; `None` if the first key is unfinished.
    UpTo(Option<Key>),
}

/// A key that is cheap to clone.
pub(crate) type Key = Arc<[u8]>;

/// All keys that exist or have uncompacted history.
#[derive(Debug, Default)]
pub(crate) struct KeyIndex {
    root: Node,
    listings: Listings,
    footprint: Footprint,
}

/// The keys that a request selects.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyRange<'a> {
    key: &'a [u8],
    end: End<'a>,
}

#[derive(Clone, Copy, Debug)]
enum End<'a> {
    Point,
    Open,
    Before(&'a [u8]),
}

impl<'a> KeyRange<'a> {
    /// Interprets `range_end` as etcd does: empty selects one key, and a zero byte all keys from
    /// `key` on.
    pub fn new(key: &'a [u8], range_end: &'a [u8]) -> Self {
        let end = match range_end {
            [] => End::Point,
            [0] => End::Open,
            end => End::Before(end.max(key)),
        };
        Self { key, end }
    }

    /// The bounds, for a search in an ordered map.
    pub const fn bounds(self) -> (std::ops::Bound<&'a [u8]>, std::ops::Bound<&'a [u8]>) {
        use std::ops::Bound::{Excluded, Included, Unbounded};
        let to = match self.end {
            End::Point => Included(self.key),
            End::Open => Unbounded,
            End::Before(end) => Excluded(end),
        };
        (Included(self.key), to)
    }

    /// The bounds; `None` for a single key.
    const fn span(self) -> Option<Span<'a>> {
        let to = match self.end {
            End::Point => return None,
            End::Open => None,
            End::Before(end) => Some(end),
        };
        let from = Some(self.key);
        Some(Span { from, to })
    }
}

/// The most work that one call of [`KeyIndex::sweep`] may do.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SweepBounds {
    /// The number of keys to visit.
    pub keys: usize,
    /// The number of versions to drop.
    pub versions: usize,
}

impl KeyIndex {
    pub const fn footprint(&self) -> Footprint {
        self.footprint
    }

    /// The number of keys whose newest change is not a deletion.
    pub const fn existing(&self) -> u64 {
        self.root.existing()
    }

    pub fn get(&self, key: &[u8], revision: i64) -> Option<Located> {
        self.root.get(key)?.at(revision)
    }

    /// Calls `visit` in key order for the range's keys that exist at `revision`, until it breaks.
    pub fn visit<B>(
        &self,
        range: KeyRange<'_>,
        revision: i64,
        mut visit: impl FnMut(&[u8], Located) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        self.visit_with_newest(range, revision, |key, located, _| visit(key, located))
    }

    /// Like [`KeyIndex::visit`], and also passes whether the key is unchanged since that version.
    pub fn visit_with_newest<B>(
        &self,
        range: KeyRange<'_>,
        revision: i64,
        mut visit: impl FnMut(&[u8], Located, bool) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        let is_vacant = |node: &Node| node.is_vacant_at(revision);
        self.walk(range, &is_vacant, &mut |key, versions| {
            let Some(located) = versions.at(revision) else {
                return ControlFlow::Continue(());
            };
            visit(key, located, versions.at(i64::MAX) == Some(located))
        })
    }

    /// Calls `visit` for each of the range's keys, deleted or not, with its versions and their memory.
    pub fn visit_retained<B>(
        &self,
        range: KeyRange<'_>,
        mut visit: impl FnMut(&[u8], &[Rev], u64) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        let mut revs = Vec::new();
        self.walk(range, &|_| false, &mut |key, versions| {
            revs.clear();
            revs.extend(versions.changes_from(0));
            let footprint = versions.footprint(key) + Footprint::versions(revs.len());
            visit(key, &revs, footprint.total())
        })
    }

    fn walk<B>(
        &self,
        range: KeyRange<'_>,
        skip: &impl Fn(&Node) -> bool,
        visit: &mut impl FnMut(&[u8], &Versions) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        if let Some(span) = range.span() {
            return self.root.walk(span, skip, visit);
        }
        let versions = self.root.get(range.key);
        versions.map_or(ControlFlow::Continue(()), |versions| {
            visit(range.key, versions)
        })
    }

    /// The number of the range's keys that exist at `revision`, which must not be compacted.
    pub fn count(&self, range: KeyRange<'_>, revision: i64) -> u64 {
        match range.span() {
            Some(span) => self.listings.count(&self.root, span, revision),
            None => self.get(range.key, revision).is_some().into(),
        }
    }

    /// Returns the first revision from `from` on that changed a key in `range`.
    pub fn first_change(&self, range: KeyRange<'_>, from: i64) -> Option<i64> {
        let mut first = i64::MAX;
        let is_unchanged = |node: &Node| node.is_unchanged_from(from);
        let ControlFlow::<Infallible>::Continue(()) =
            self.walk(range, &is_unchanged, &mut |_, versions| {
                first =
                    (versions.changes_from(from).next()).map_or(first, |rev| first.min(rev.main));
                ControlFlow::Continue(())
            });
        (first < i64::MAX).then_some(first)
    }

    /// Returns the changes to `ranges` in order, from the revision `from` on. The second value is the
    /// revision up to which they are complete: `to`, or less if there are more than `max`. Returns `None`
    /// if about `max` keys or more have changed, or if `from` alone has about that many changes.
    ///
    /// It calls `lock` again after each [`WATCH_INDEX_SLICE_KEYS`], so that writes need not wait for its end.
    /// Those must be later than `to`, and the caller must check for a compaction afterwards.
    pub fn changes<'a, G: Deref<Target = Self>>(
        lock: impl Fn() -> Option<G>,
        ranges: impl Iterator<Item = KeyRange<'a>>,
        from: i64,
        mut to: i64,
        max: usize,
    ) -> Option<(Vec<Rev>, i64)> {
        let is_unchanged = |node: &Node| node.is_unchanged_from(from);
        let mut revs: Vec<Rev> = Vec::new();
        // A change makes the search visit its whole leaf, so a leaf of unchanged keys counts as one change.
        let work_max = max.saturating_mul(INDEX_NODE_ITEMS_MAX);
        let mut work = 0;
        for range in ranges {
            let before = work;
            let mut next = Some(range.key.to_vec());
            while let Some(key) = &next {
                let mut visited = 0;
                let rest = KeyRange { key, ..range };
                let searched = lock()?.walk(rest, &is_unchanged, &mut |key, versions| {
                    visited += 1;
                    if visited > WATCH_INDEX_SLICE_KEYS {
                        return ControlFlow::Break(Some(key.to_vec()));
                    }
                    let mut changes = versions.changes_from(from).peekable();
                    work += changes.peek().map_or(1, |_| INDEX_NODE_ITEMS_MAX);
                    for rev in changes {
                        if rev.main > to {
                            break;
                        }
                        revs.push(rev);
                        if revs.len() > max {
                            to = revs.select_nth_unstable(max / 2).1.main - 1;
                            revs.retain(|rev| rev.main <= to);
                        }
                    }
                    continue_if(work <= work_max && to >= from).map_break(|()| None)
                });
                next = match searched {
                    ControlFlow::Break(resume_at) => Some(resume_at?),
                    ControlFlow::Continue(()) => None,
                };
            }
            // A range without keys also costs a search.
            work = work.max(before + INDEX_NODE_ITEMS_MAX);
            if work > work_max {
                return None;
            }
        }
        revs.sort_unstable();
        // Ranges may overlap.
        revs.dedup();
        Some((revs, to))
    }

    /// Returns the versions of the range's keys that exist at `revision`, in key order.
    pub fn find_all(&self, range: KeyRange<'_>, revision: i64) -> Vec<Located> {
        let mut found = Vec::new();
        let ControlFlow::<Infallible>::Continue(()) = self.visit(range, revision, |_, located| {
            found.push(located);
            ControlFlow::Continue(())
        });
        found
    }

    /// Returns the first of the range's keys that exist at `revision`, in order, until they take
    /// `max_bytes` of memory. Also returns whether it stopped for that reason.
    pub fn keys(&self, range: KeyRange<'_>, revision: i64, max_bytes: usize) -> (Vec<Bytes>, bool) {
        let mut keys = Vec::new();
        let mut bytes = 0;
        let visited = self.visit(range, revision, |key, _| {
            keys.push(Bytes::copy_from_slice(key));
            bytes += size_of::<Bytes>() + key.len();
            continue_if(bytes < max_bytes)
        });
        (keys, visited.is_break())
    }

    /// Records a put at `rev`. Returns the version before that revision and the new version.
    pub fn put(&mut self, key: &[u8], rev: Rev) -> (Option<Located>, Located) {
        self.add_version(key, rev, |versions| {
            (versions.at(rev.main - 1), versions.put(rev))
        })
    }

    /// Records the deletion of an existing key at `rev`.
    pub fn delete(&mut self, key: &[u8], rev: Rev) {
        self.add_version(key, rev, |versions| versions.delete(rev));
    }

    /// Adds stored records while rebuilding the index. Records must arrive in revision order.
    pub fn load(&mut self, batch: &LoadBatch) {
        batch.for_each_sorted(|key, change| {
            self.add_version(key, change.rev, |versions| {
                versions.restore(change.rev, change.created, change.version);
            });
        });
    }

    fn add_version<T>(&mut self, key: &[u8], rev: Rev, add: impl FnOnce(&mut Versions) -> T) -> T {
        self.root.update(key, rev.main, |versions| {
            let before = versions.footprint(key);
            let added = add(versions);
            let after = versions.footprint(key) + Footprint::versions(1);
            self.footprint = self.footprint + after - before;
            added
        })
    }

    /// Compacts the keys after `cursor` until it reaches one of the `bounds`. Adds the versions
    /// that it removes to `dropped`. `on_key` gets each key that lost any, with their positions there
    /// and the memory that was freed.
    pub fn sweep(
        &mut self,
        revision: i64,
        cursor: Option<Key>,
        bounds: SweepBounds,
        dropped: &mut Vec<Rev>,
        mut on_key: impl FnMut(&[u8], Range<usize>, u64),
    ) -> Swept {
        let mut visited = 0;
        let swept = self.root.sweep(cursor.as_deref(), &mut |key, versions| {
            let before = versions.footprint(key);
            let dropped_before = dropped.len();
            let done =
                visited < bounds.keys && versions.compact(revision, bounds.versions, dropped);
            let freed = before + Footprint::versions(dropped.len() - dropped_before);
            let memory_before = self.footprint.total();
            self.footprint = self.footprint + versions.footprint(key) - freed;
            if dropped.len() > dropped_before {
                on_key(
                    key,
                    dropped_before..dropped.len(),
                    memory_before - self.footprint.total(),
                );
            }
            visited += 1;
            continue_if(done).map_break(|()| key.to_vec())
        });
        let ControlFlow::Break(unfinished) = swept else {
            return Swept::All;
        };
        Swept::UpTo(self.root.key_before(&unfinished).map(Key::from).or(cursor))
    }
}

pub(crate) const fn continue_if(condition: bool) -> ControlFlow<()> {
    if condition {
        ControlFlow::Continue(())
    } else {
        ControlFlow::Break(())
    }
}

#[cfg(test)]
mod tests;
