//! A set of keys, as the union of the ranges that a user's roles permit.

use std::sync::Arc;

use bytes::Bytes;

/// The keys from `start` up to but excluding `end`; `None` means no upper bound.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Range {
    start: Bytes,
    end: Option<Bytes>,
}

impl Range {
    fn new(key: &Bytes, range_end: &Bytes) -> Self {
        let end = match &range_end[..] {
            [] => Some([&key[..], &[0]].concat().into()),
            [0] => None,
            _ => Some(range_end.clone()),
        };
        Self {
            start: key.clone(),
            end,
        }
    }

    fn ends_after(&self, key: &[u8]) -> bool {
        self.end.as_deref().is_none_or(|end| key < end)
    }

    fn reaches(&self, key: &[u8]) -> bool {
        self.end.as_deref().is_none_or(|end| key <= end)
    }
}

/// Whether etcd accepts `key` and `range_end` in a permission.
pub(super) fn is_valid(key: &[u8], range_end: &[u8]) -> bool {
    !key.is_empty() && (matches!(range_end, [] | [0]) || key < range_end)
}

/// The first key and the end of a range.
type Bounds<'a> = (&'a Bytes, Option<&'a Bytes>);

/// Sorts the ranges, and joins those that overlap or touch.
fn join<'a>(ranges: impl Iterator<Item = &'a Range>) -> Vec<Bounds<'a>> {
    let bounds = ranges.map(|range| (&range.start, range.end.as_ref()));
    let mut bounds: Vec<_> = bounds.collect();
    bounds.sort_by_key(|(start, _)| *start);
    bounds.dedup_by(|(start, end), (_, kept)| {
        let joins = kept.is_none_or(|kept| *start <= kept);
        if joins {
            *kept = kept.zip(*end).map(|(kept, end)| kept.max(end));
        }
        joins
    });
    bounds
}

/// One part for each role, which all its users share. A part has sorted ranges that neither overlap nor
/// touch.
#[derive(Clone, Debug)]
pub(super) struct KeySet(Vec<Arc<[Range]>>);

impl KeySet {
    /// The union of `ranges`, each a key and a range end as in a request.
    pub fn of<'a>(ranges: impl Iterator<Item = (&'a Bytes, &'a Bytes)>) -> Self {
        // Snapshots of old etcd versions can hold invalid ranges.
        let valid = ranges.filter(|(key, range_end)| is_valid(key, range_end));
        let ranges: Vec<_> = valid.map(|(key, end)| Range::new(key, end)).collect();
        let joined = join(ranges.iter()).into_iter().map(|(start, end)| Range {
            start: start.clone(),
            end: end.cloned(),
        });
        Self(vec![joined.collect()])
    }

    /// The union of `sets`, which copies none of their ranges.
    pub fn union<'a>(sets: impl Iterator<Item = &'a Self>) -> Self {
        Self(sets.flat_map(|set| &set.0).cloned().collect())
    }

    /// The first key and the end of each range, in order. They neither overlap nor touch.
    pub fn bounds(&self) -> impl Iterator<Item = Bounds<'_>> {
        join(self.0.iter().flat_map(|part| part.iter())).into_iter()
    }

    fn containing(&self, key: &[u8]) -> Option<&Range> {
        self.0.iter().find_map(|part| {
            let after = part.partition_point(|range| range.start[..] <= *key);
            part[..after].last().filter(|range| range.ends_after(key))
        })
    }

    /// The ranges that follow each other without a gap, from the one that has `key` on.
    fn run_from(&self, key: &[u8]) -> impl Iterator<Item = &Range> {
        std::iter::successors(self.containing(key), |range| {
            self.containing(range.end.as_ref()?)
        })
    }

    /// Whether the set has every key that a request's `key` and `range_end` can select.
    pub fn covers(&self, key: &[u8], range_end: &[u8]) -> bool {
        self.run_from(key).any(|range| match range_end {
            [] => true,
            [0] => range.end.is_none(),
            _ => range.reaches(range_end),
        })
    }

    /// Whether the set has every key from `first` up to and including `last`.
    pub fn spans(&self, first: &[u8], last: &[u8]) -> bool {
        self.run_from(first).any(|range| range.ends_after(last))
    }
}

#[cfg(test)]
mod tests;
