//! Key ranges of watchers, and an index that finds the watchers of a key.
//!
//! Single keys are in a B-tree and ranges in an interval tree. The tree holds *distinct* ranges,
//! so a thousand watchers of one prefix share one node.
//!
//! There are no hash tables here. Every write needs the index, and would wait while one with
//! hundreds of thousands of watchers doubles.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rb_interval_map::{Interval, IntervalMap};

/// The keys that a watcher watches.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum KeyRange {
    /// One key.
    Key(Bytes),
    /// Keys from the first (inclusive) to the second (exclusive).
    Span(Bytes, Bytes),
    /// Every key from this one on.
    From(Bytes),
}

/// The error for a range that contains no key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EmptyRange;

impl KeyRange {
    /// Interprets a watch request's `key` and `range_end`. An empty end selects one key, and one
    /// zero byte all keys from `key` on. An empty key means the smallest key.
    pub fn of_request(key: &Bytes, range_end: &Bytes) -> Result<Self, EmptyRange> {
        // The keys are copied, so that a watcher does not keep its request's buffer alive.
        let key = if key.is_empty() {
            Bytes::from_static(b"\0")
        } else {
            Bytes::copy_from_slice(key)
        };
        match range_end.as_ref() {
            b"" => Ok(Self::Key(key)),
            b"\0" => Ok(Self::From(key)),
            end if key.as_ref() < end => Ok(Self::Span(key, Bytes::copy_from_slice(end))),
            _ => Err(EmptyRange),
        }
    }

    /// The range as a request's `key` and `range_end`.
    #[must_use]
    pub fn ends(&self) -> (&[u8], &[u8]) {
        match self {
            Self::Key(key) => (key, b""),
            Self::Span(from, to) => (from, to),
            Self::From(from) => (from, b"\0"),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        let (key, end) = self.ends();
        key.len() + end.len()
    }

    /// Whether `key` lies in the range.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::Key(only) => only == key,
            Self::Span(from, to) => from.as_ref() <= key && key < to.as_ref(),
            Self::From(from) => from.as_ref() <= key,
        }
    }
}

/// An interval endpoint: a key, the point just after it (`true`), or the end of the key space.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Edge {
    Key(Bytes, bool),
    End,
}

/// Watchers indexed by key range. `W` identifies a watcher.
#[derive(Debug)]
pub struct RangeIndex<W> {
    keys: BTreeMap<Bytes, BTreeSet<W>>,
    spans: IntervalMap<Edge, BTreeSet<W>>,
}

impl<W> Default for RangeIndex<W> {
    fn default() -> Self {
        Self {
            keys: BTreeMap::new(),
            spans: IntervalMap::new(),
        }
    }
}

fn interval(from: &Bytes, to: Option<&Bytes>) -> Interval<Edge> {
    let end = to.map_or(Edge::End, |to| Edge::Key(to.clone(), false));
    Interval::new(Edge::Key(from.clone(), false), end)
}

impl<W: Copy + Ord> RangeIndex<W> {
    /// Adds `watcher`, which is not in the index yet.
    pub fn insert(&mut self, range: &KeyRange, watcher: W) {
        let span = match range {
            KeyRange::Key(key) => {
                self.keys.entry(key.clone()).or_default().insert(watcher);
                return;
            }
            KeyRange::Span(from, to) => interval(from, Some(to)),
            KeyRange::From(from) => interval(from, None),
        };
        self.spans
            .entry(span)
            .or_insert(BTreeSet::new())
            .insert(watcher);
    }

    /// Removes `watcher`, which was inserted with the same `range`.
    pub fn remove(&mut self, range: &KeyRange, watcher: W) {
        let span = match range {
            KeyRange::Key(key) => {
                if let Some(watchers) = self.keys.get_mut(key) {
                    watchers.remove(&watcher);
                    if watchers.is_empty() {
                        self.keys.remove(key);
                    }
                }
                return;
            }
            KeyRange::Span(from, to) => interval(from, Some(to)),
            KeyRange::From(from) => interval(from, None),
        };
        if let Some(watchers) = self.spans.get_mut(&span) {
            watchers.remove(&watcher);
            if watchers.is_empty() {
                self.spans.remove(&span);
            }
        }
    }

    /// Returns each watcher of `key` once, in no particular order.
    pub fn matching(&self, key: &Bytes) -> impl Iterator<Item = W> + '_ {
        let exact = self.keys.get(key).into_iter();
        let point = Interval::new(Edge::Key(key.clone(), false), Edge::Key(key.clone(), true));
        let spans = self.spans.find_all_overlap(&point);
        exact
            .chain(spans.into_iter().map(|(_, watchers)| watchers))
            .flatten()
            .copied()
    }

    /// Whether `key` has a watcher.
    #[must_use]
    pub fn is_watched(&self, key: &Bytes) -> bool {
        !self.is_empty() && self.matching(key).next().is_some()
    }

    /// Whether the index has no watchers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.spans.is_empty()
    }
}

#[cfg(test)]
mod tests;
