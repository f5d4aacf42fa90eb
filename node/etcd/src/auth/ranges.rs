//! A set of keys, as the union of the ranges that a user's roles permit.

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

/// Sorted ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KeySet(Vec<Range>);

impl KeySet {
    /// The union of `ranges`, each a key and a range end as in a request.
    pub fn of<'a>(ranges: impl Iterator<Item = (&'a Bytes, &'a Bytes)>) -> Self {
        // Snapshots of old etcd versions can hold invalid ranges.
        let valid = ranges.filter(|(key, range_end)| is_valid(key, range_end));
        let mut ranges: Vec<_> = valid.map(|(key, end)| Range::new(key, end)).collect();
        ranges.sort_by(|a, b| a.start.cmp(&b.start));
        ranges.dedup_by(|next, kept| {
            let joins = kept.reaches(&next.start);
            if joins && kept.end.as_deref().is_some_and(|end| next.reaches(end)) {
                kept.end = next.end.take();
            }
            joins
        });
        Self(ranges)
    }

    /// The first key and the end of each range.
    pub fn bounds(&self) -> impl Iterator<Item = (&Bytes, Option<&Bytes>)> {
        self.0
            .iter()
            .map(|range| (&range.start, range.end.as_ref()))
    }

    fn containing(&self, key: &[u8]) -> Option<&Range> {
        let after = self.0.partition_point(|range| range.start[..] <= *key);
        self.0[..after].last().filter(|range| range.ends_after(key))
    }

    /// Whether the set has every key that a request's `key` and `range_end` can select.
    pub fn covers(&self, key: &[u8], range_end: &[u8]) -> bool {
        self.containing(key).is_some_and(|range| match range_end {
            [] => true,
            [0] => range.end.is_none(),
            _ => range.reaches(range_end),
        })
    }

    /// Whether the set has every key from `first` up to and including `last`.
    pub fn spans(&self, first: &[u8], last: &[u8]) -> bool {
        self.containing(first)
            .is_some_and(|range| range.ends_after(last))
    }
}

#[cfg(test)]
mod tests;
