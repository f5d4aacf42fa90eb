//! A B+ tree from keys to their versions. Each node knows how many of its keys exist, so counting a
//! range does not visit them.

use std::convert::identity;
use std::ops::{ControlFlow, Range};

use super::capacity::{fit, reserve};
use super::keys::Keys;
use super::versions::Versions;
use super::work;
use crate::limits::{INDEX_NODE_ITEMS_MAX, INDEX_NODE_ITEMS_MIN};

/// The keys from `from` (inclusive) to `to` (exclusive), which is not below it. `None` is no bound.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span<'a> {
    pub from: Option<&'a [u8]>,
    pub to: Option<&'a [u8]>,
}

/// A subtree. Only the root may be empty.
#[derive(Debug, Default)]
pub(super) struct Node {
    /// A leaf's keys. A branch has the first key of each child but the first.
    keys: Keys,
    items: Items,
    /// The number of keys whose newest change is a put.
    existing: u64,
    /// No key was created or deleted after this revision, so `existing` holds from it on.
    stable_from: i64,
    /// No key has changed after this revision.
    changed_until: i64,
}

#[derive(Debug)]
enum Items {
    Leaf(Vec<Versions>),
    Branch(Vec<Node>),
}

impl Default for Items {
    fn default() -> Self {
        Self::Leaf(Vec::new())
    }
}

/// The child that holds a key, given the search for it in a branch's keys.
fn child_for(found: Result<usize, usize>) -> usize {
    found.map_or_else(identity, |at| at + 1)
}

/// Reading.
impl Node {
    pub const fn existing(&self) -> u64 {
        self.existing
    }

    /// Whether the keys that exist at `revision` are those that exist now.
    pub const fn is_stable_at(&self, revision: i64) -> bool {
        self.stable_from <= revision
    }

    /// Whether it is known without a search that no key exists at `revision`.
    pub const fn is_vacant_at(&self, revision: i64) -> bool {
        self.existing == 0 && self.is_stable_at(revision)
    }

    /// Whether it is known without a search that no key has changed from `revision` on.
    pub const fn is_unchanged_from(&self, revision: i64) -> bool {
        self.changed_until < revision
    }

    pub fn get(&self, key: &[u8]) -> Option<&Versions> {
        let found = self.keys.search(key);
        match &self.items {
            Items::Leaf(entries) => Some(&entries[found.ok()?]),
            Items::Branch(children) => children[child_for(found)].get(key),
        }
    }

    /// The greatest key below `key`.
    pub fn key_before(&self, key: &[u8]) -> Option<&[u8]> {
        let at = self.keys_below(key);
        match &self.items {
            Items::Leaf(_) => Some(self.keys.get(at.checked_sub(1)?)),
            Items::Branch(children) => children[at].key_before(key),
        }
    }

    /// Calls `visit` for the span's keys in order, until it breaks. Omits the subtrees for which
    /// `skip` holds.
    pub fn walk<B>(
        &self,
        span: Span<'_>,
        skip: &impl Fn(&Self) -> bool,
        visit: &mut impl FnMut(&[u8], &Versions) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        work::step();
        if skip(self) {
            return ControlFlow::Continue(());
        }
        match &self.items {
            Items::Leaf(entries) => self.entries_in(span).try_for_each(|at| {
                work::step();
                visit(self.keys.get(at), &entries[at])
            }),
            Items::Branch(children) => self
                .children_in(span)
                .try_for_each(|(at, span)| children[at].walk(span, skip, visit)),
        }
    }

    /// The number of the span's keys that exist at `revision`. Examines the leaves at both ends,
    /// and those in which a key was created or deleted later.
    pub fn count(&self, span: Span<'_>, revision: i64) -> u64 {
        work::step();
        if span.from.is_none() && span.to.is_none() && self.is_stable_at(revision) {
            return self.existing;
        }
        match &self.items {
            Items::Leaf(entries) => entries[self.entries_in(span)]
                .iter()
                .inspect(|_| work::step())
                .map(|versions| u64::from(versions.at(revision).is_some()))
                .sum(),
            Items::Branch(children) => self
                .children_in(span)
                .map(|(at, span)| children[at].count(span, revision))
                .sum(),
        }
    }

    fn keys_below(&self, key: &[u8]) -> usize {
        self.keys.search(key).unwrap_or_else(identity)
    }

    /// The positions of the span's keys in a leaf.
    fn entries_in(&self, span: Span<'_>) -> Range<usize> {
        let start = span.from.map_or(0, |from| self.keys_below(from));
        start..span.to.map_or(self.keys.len(), |to| self.keys_below(to))
    }

    /// The children of a branch that overlap the span, each with the bounds that can lie inside it.
    fn children_in<'a>(&self, span: Span<'a>) -> impl Iterator<Item = (usize, Span<'a>)> + use<'a> {
        let first = (span.from).map_or(0, |from| child_for(self.keys.search(from)));
        let last = span.to.map_or(self.keys.len(), |to| self.keys_below(to));
        (first..=last).map(move |at| {
            let from = span.from.filter(|_| at == first);
            let to = span.to.filter(|_| at == last);
            (at, Span { from, to })
        })
    }

    const fn len(&self) -> usize {
        match &self.items {
            Items::Leaf(entries) => entries.len(),
            Items::Branch(children) => children.len(),
        }
    }

    fn first_leaf(&self) -> &Keys {
        match &self.items {
            Items::Leaf(_) => &self.keys,
            Items::Branch(children) => children[0].first_leaf(),
        }
    }
}

/// Writing. The public functions are for the root.
impl Node {
    fn leaf(keys: Keys, mut entries: Vec<Versions>, stable_from: i64) -> Self {
        fit(&mut entries);
        Self {
            keys,
            existing: entries.iter().map(|entry| u64::from(entry.exists())).sum(),
            changed_until: entries.iter().map(Versions::last_change).fold(0, i64::max),
            items: Items::Leaf(entries),
            stable_from,
        }
    }

    fn branch(mut children: Vec<Self>) -> Self {
        fit(&mut children);
        let latest = |of: fn(&Self) -> i64| children.iter().map(of).fold(0, i64::max);
        let firsts = children.iter().skip(1).map(|child| (child.first_leaf(), 0));
        Self {
            keys: Keys::collect(firsts),
            existing: children.iter().map(|child| child.existing).sum(),
            stable_from: latest(|child| child.stable_from),
            changed_until: latest(|child| child.changed_until),
            items: Items::Branch(children),
        }
    }

    /// Lets `add` add a change at `revision` to the versions of `key`, which are empty if it is new.
    pub fn update<T>(
        &mut self,
        key: &[u8],
        revision: i64,
        add: impl FnOnce(&mut Versions) -> T,
    ) -> T {
        let (added, _) = self.update_below(key, revision, add);
        if self.len() >= INDEX_NODE_ITEMS_MAX {
            let right = self.split();
            *self = Self::branch(vec![std::mem::take(self), right]);
        }
        added
    }

    /// Also returns by how much the number of existing keys changed.
    fn update_below<T>(
        &mut self,
        key: &[u8],
        revision: i64,
        add: impl FnOnce(&mut Versions) -> T,
    ) -> (T, i64) {
        let found = self.keys.search(key);
        let (added, growth) = match &mut self.items {
            Items::Leaf(entries) => {
                if let Err(at) = found {
                    self.keys.insert(at, key);
                    reserve(entries, 1);
                    entries.insert(at, Versions::EMPTY);
                }
                let versions = &mut entries[found.unwrap_or_else(identity)];
                let existed = versions.exists();
                let added = add(versions);
                (added, i64::from(versions.exists()) - i64::from(existed))
            }
            Items::Branch(children) => {
                let at = child_for(found);
                let updated = children[at].update_below(key, revision, add);
                if children[at].len() >= INDEX_NODE_ITEMS_MAX {
                    let right = children[at].split();
                    self.keys.insert_first_of(at, right.first_leaf());
                    reserve(children, 1);
                    children.insert(at + 1, right);
                }
                updated
            }
        };
        self.changed_until = self.changed_until.max(revision);
        if growth != 0 {
            self.existing = self.existing.wrapping_add_signed(growth);
            self.stable_from = self.stable_from.max(revision);
        }
        (added, growth)
    }

    /// Removes and returns the upper half.
    fn split(&mut self) -> Self {
        let half = self.len() / 2;
        let len = self.len();
        let whole = std::mem::take(self);
        match whole.items {
            Items::Leaf(mut entries) => {
                let keys = |range| Keys::collect(whole.keys.part(range));
                let right = entries.split_off(half);
                *self = Self::leaf(keys(0..half), entries, whole.stable_from);
                Self::leaf(keys(half..len), right, whole.stable_from)
            }
            Items::Branch(mut children) => {
                let right = children.split_off(half);
                *self = Self::branch(children);
                Self::branch(right)
            }
        }
    }

    /// Lets `compact` drop versions of the keys after `after`, in order, until it breaks. Removes
    /// the keys that it leaves empty. It must not change whether a key exists.
    pub fn sweep<B>(
        &mut self,
        after: Option<&[u8]>,
        compact: &mut impl FnMut(&[u8], &mut Versions) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        let (flow, _) = self.sweep_below(after, compact);
        while let Items::Branch(children) = &mut self.items
            && children.len() <= 1
        {
            *self = children.pop().unwrap_or_default();
        }
        flow
    }

    /// Also returns whether a key was removed.
    fn sweep_below<B>(
        &mut self,
        after: Option<&[u8]>,
        compact: &mut impl FnMut(&[u8], &mut Versions) -> ControlFlow<B>,
    ) -> (ControlFlow<B>, bool) {
        // In a leaf, this is the position of the next key.
        let first = after.map_or(0, |after| child_for(self.keys.search(after)));
        let mut rest = first..self.len();
        let mut has_removed = false;
        let flow = match &mut self.items {
            Items::Leaf(entries) => rest.try_for_each(|at| {
                let flow = compact(self.keys.get(at), &mut entries[at]);
                has_removed |= entries[at].is_empty();
                flow
            }),
            Items::Branch(children) => rest.try_for_each(|at| {
                let after = after.filter(|_| at == first);
                let (flow, removed) = children[at].sweep_below(after, compact);
                has_removed |= removed;
                flow
            }),
        };
        if has_removed {
            *self = std::mem::take(self).without_empty_items();
        }
        (flow, has_removed)
    }

    fn without_empty_items(self) -> Self {
        match self.items {
            Items::Leaf(mut entries) => {
                let all = self.keys.part(0..entries.len());
                let keys = Keys::collect(all.filter(|(_, at)| !entries[*at].is_empty()));
                entries.retain(|versions| !versions.is_empty());
                Self::leaf(keys, entries, self.stable_from)
            }
            Items::Branch(children) => Self::balanced(children),
        }
    }

    /// Builds a branch in which no child is small, unless it is the only one.
    fn balanced(children: Vec<Self>) -> Self {
        let mut kept: Vec<Self> = Vec::with_capacity(children.len());
        for child in children.into_iter().filter(|child| child.len() > 0) {
            let is_small = |last: &mut Self| last.len().min(child.len()) < INDEX_NODE_ITEMS_MIN;
            let Some(last) = kept.pop_if(is_small) else {
                kept.push(child);
                continue;
            };
            let mut merged = last.merge(child);
            let right = (merged.len() >= INDEX_NODE_ITEMS_MAX).then(|| merged.split());
            kept.push(merged);
            kept.extend(right);
        }
        Self::branch(kept)
    }

    fn merge(self, right: Self) -> Self {
        match (self.items, right.items) {
            (Items::Leaf(mut entries), Items::Leaf(more)) => {
                let keys = self.keys.part(0..entries.len());
                let keys = Keys::collect(keys.chain(right.keys.part(0..more.len())));
                entries.extend(more);
                Self::leaf(keys, entries, self.stable_from.max(right.stable_from))
            }
            (Items::Branch(mut children), Items::Branch(more)) => {
                children.extend(more);
                Self::balanced(children)
            }
            _ => unreachable!("all leaves have the same depth"),
        }
    }
}

#[cfg(test)]
mod checks;
