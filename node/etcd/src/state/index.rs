//! The in-memory key index: each key's generations and the revisions that changed it. Values are in
//! the engine.
//!
//! A read at a revision ignores later ones, so the index may run ahead of the readable revision
//! while a group is applied.

mod generations;

use std::collections::{BTreeMap, btree_map};
use std::hash::{BuildHasher, RandomState};
use std::ops::Bound;
use std::sync::Arc;

use indexmap::IndexMap;

use self::generations::Generations;
use crate::limits::{INDEX_SHARD_KEYS_MIN, INDEX_SHARDS};
use crate::memory::Footprint;

/// A revision and the number of a change within it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Rev {
    pub main: i64,
    pub sub: u32,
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

/// A key, shared by the hash map and the tree.
pub(crate) type Key = Arc<[u8]>;

/// All keys that exist or have uncompacted history.
///
/// Point lookups use a hash map and take constant time; the tree serves only ranges. The map is
/// sharded, so that growing it never stalls the node for long.
#[derive(Debug)]
pub(crate) struct KeyIndex {
    shards: Box<[Shard]>,
    ordered: BTreeMap<Key, Slot>,
    /// Selects the shard. Randomly keyed, like the shards, because clients choose the keys.
    hasher: RandomState,
    footprint: Footprint,
    existing: u64,
}

type Shard = IndexMap<Key, Generations>;

/// Where a key's generations are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Slot {
    shard: u32,
    at: u32,
}

impl Default for KeyIndex {
    fn default() -> Self {
        Self::with_shards(INDEX_SHARDS)
    }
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
    CompareSource(&'a [u8]),
}

impl<'a> KeyRange<'a> {
    /// Interprets `range_end` as etcd does: empty selects one key, and a zero byte all keys from
    /// `key` on.
    pub fn new(key: &'a [u8], range_end: &'a [u8]) -> Self {
        let end = match range_end {
            [] => End::Point,
            [0] => End::Open,
            end => End::CompareSource(end),
        };
        Self { key, end }
    }
}

impl KeyIndex {
    fn with_shards(count: u32) -> Self {
        Self {
            shards: (0..count).map(|_| Shard::default()).collect(),
            ordered: BTreeMap::new(),
            hasher: RandomState::new(),
            footprint: Footprint::default(),
            existing: 0,
        }
    }

    pub const fn footprint(&self) -> Footprint {
        self.footprint
    }

    /// The number of keys whose newest change is not a deletion.
    pub const fn existing(&self) -> u64 {
        self.existing
    }

    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.ordered.len()
    }

    pub fn get(&self, key: &[u8], revision: i64) -> Option<Located> {
        self.find(key)?.at(revision)
    }

    /// Calls `visit` in key order for the range's keys that exist at `revision`.
    pub fn visit(&self, range: KeyRange<'_>, revision: i64, mut visit: impl FnMut(&[u8], Located)) {
        if let End::Point = range.end {
            if let Some(located) = self.get(range.key, revision) {
                visit(range.key, located);
            }
            return;
        }
        for (key, slot) in self.in_order(range) {
            if let Some(located) = self.shards[slot.shard()][slot.at()].at(revision) {
                visit(key, located);
            }
        }
    }

    /// The range's keys in order. Empty for a single-key range.
    fn in_order(&self, range: KeyRange<'_>) -> btree_map::Range<'_, Key, Slot> {
        let end = match range.end {
            End::Open => Bound::Unbounded,
            End::CompareSource(end) if end > range.key => Bound::Excluded(end),
            End::CompareSource(_) | End::Point => Bound::Excluded(range.key),
        };
        self.ordered
            .range::<[u8], _>((Bound::Included(range.key), end))
    }

    /// Returns the first revision from `from` on that changed a key in `ranges`, or `i64::MAX` if
    /// there is none. Returns `None` if that needs more than `max` keys to be searched.
    pub fn first_change<'a>(
        &self,
        ranges: impl Iterator<Item = KeyRange<'a>>,
        from: i64,
        max: usize,
    ) -> Option<i64> {
        let (mut first, mut visited) = (i64::MAX, 0);
        let mut search = |generations: Option<&Generations>| {
            first = generations.map_or(first, |generations| {
                first.min(generations.changed_from(from))
            });
            visited += 1;
            (visited <= max).then_some(())
        };
        for range in ranges {
            if let End::Point = range.end {
                search(self.find(range.key))?;
                continue;
            }
            for (_, slot) in self.in_order(range) {
                search(Some(&self.shards[slot.shard()][slot.at()]))?;
            }
            search(None)?;
        }
        Some(first)
    }

    /// Returns the versions of the range's keys that exist at `revision`, in key order.
    pub fn find_all(&self, range: KeyRange<'_>, revision: i64) -> Vec<Located> {
        let mut found = Vec::new();
        self.visit(range, revision, |_, located| found.push(located));
        found
    }

    /// Returns the range's keys that exist at `revision`, in order. The keys of a span are shared
    /// rather than copied.
    pub fn keys(&self, range: KeyRange<'_>, revision: i64) -> Vec<Key> {
        if let End::Point = range.end {
            return Vec::from_iter(self.get(range.key, revision).map(|_| range.key.into()));
        }
        let exists = |slot: &Slot| self.shards[slot.shard()][slot.at()].at(revision).is_some();
        let found = self.in_order(range).filter(|(_, slot)| exists(slot));
        found.map(|(key, _)| Arc::clone(key)).collect()
    }

    /// Records a put at `rev`. Returns the version before that revision and the new version.
    pub fn put(&mut self, key: &[u8], rev: Rev) -> (Option<Located>, Located) {
        self.add_version(key, |generations| {
            (generations.at(rev.main - 1), generations.put(rev))
        })
    }

    /// Records the deletion of an existing key at `rev`.
    pub fn delete(&mut self, key: &[u8], rev: Rev) {
        self.add_version(key, |generations| generations.end(rev));
    }

    /// Adds a stored record while rebuilding the index. Records must arrive in revision order.
    pub fn restore(&mut self, key: &[u8], rev: Rev, created: i64, version: i64) {
        self.add_version(key, |generations| {
            generations.restore(rev, created, version);
        });
    }

    fn add_version<T>(&mut self, key: &[u8], add: impl FnOnce(&mut Generations) -> T) -> T {
        let generations = self.find_or_insert(key);
        let before = generations.footprint(key);
        let existed = generations.at(i64::MAX).is_some();
        let added = add(generations);
        let exists = generations.at(i64::MAX).is_some();
        let after = generations.footprint(key);
        self.footprint = self.footprint + after + Footprint::versions(1) - before;
        self.existing = self.existing + u64::from(exists) - u64::from(existed);
        added
    }

    /// Compacts up to `max_keys` keys after `cursor`, stopping once `dropped` holds `max_revs`
    /// revisions.
    pub fn sweep(
        &mut self,
        revision: i64,
        cursor: Option<Key>,
        (max_keys, max_revs): (usize, usize),
        dropped: &mut Vec<Rev>,
    ) -> Swept {
        let from = cursor.clone();
        let from = from
            .as_ref()
            .map_or(Bound::Unbounded, |key| Bound::Excluded(&key[..]));
        let mut emptied = Vec::new();
        let mut last = cursor;
        let mut all = true;
        let keys = self.ordered.range::<[u8], _>((from, Bound::Unbounded));
        for (visited, (key, slot)) in keys.enumerate() {
            let generations = &mut self.shards[slot.shard()][slot.at()];
            let (before, dropped_before) = (generations.footprint(key), dropped.len());
            let done = visited < max_keys && generations.compact(revision, max_revs, dropped);
            let freed = before + Footprint::versions(dropped.len() - dropped_before);
            self.footprint = self.footprint + generations.footprint(key) - freed;
            if !done {
                all = false;
                break;
            }
            if generations.is_empty() {
                emptied.push(Arc::clone(key));
            }
            last = Some(Arc::clone(key));
        }
        for key in emptied {
            self.remove(&key);
        }
        if all { Swept::All } else { Swept::UpTo(last) }
    }

    fn shard_of(&self, key: &[u8]) -> u32 {
        let count = self.shards.len() as u64;
        u32::try_from(self.hasher.hash_one(key) % count).expect("there are fewer than 2^32 shards")
    }

    fn find(&self, key: &[u8]) -> Option<&Generations> {
        let slot = self.shard_of(key);
        self.shards[slot as usize].get(key)
    }

    fn find_or_insert(&mut self, key: &[u8]) -> &mut Generations {
        let number = self.shard_of(key);
        let shard = &mut self.shards[number as usize];
        let at = shard.get_index_of(key).unwrap_or_else(|| {
            // Copy the key, because its buffer may be a slice of a whole request.
            let key = Key::from(key);
            let (at, _) = shard.insert_full(Arc::clone(&key), Generations::default());
            self.ordered.insert(key, Slot::new(number, at));
            at
        });
        &mut shard[at]
    }

    fn remove(&mut self, key: &[u8]) {
        let slot = self
            .ordered
            .remove(key)
            .expect("the removed key is in the index");
        let shard = &mut self.shards[slot.shard()];
        shard.swap_remove_index(slot.at());
        // `swap_remove` moved the shard's last key into this slot, if there was another.
        if let Some((moved, _)) = shard.get_index(slot.at()) {
            *self
                .ordered
                .get_mut(moved)
                .expect("every key in a shard is also in the tree") = slot;
        }
        if shard.capacity() > INDEX_SHARD_KEYS_MIN && shard.len() < shard.capacity() / 4 {
            shard.shrink_to(shard.len() * 2);
        }
    }
}

impl Slot {
    fn new(shard: u32, at: usize) -> Self {
        let at = u32::try_from(at).expect("a shard has fewer than 2^32 keys");
        Self { shard, at }
    }

    const fn shard(self) -> usize {
        self.shard as usize
    }

    const fn at(self) -> usize {
        self.at as usize
    }
}

#[cfg(test)]
mod tests;
