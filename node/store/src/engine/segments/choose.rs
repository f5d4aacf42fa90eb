//! Chooses the segments that the next collection replaces.
//!
//! Segments without live records go first, because they need no copy. Otherwise nothing is copied
//! until the dead bytes exceed a share of all bytes, usually a quarter. The emptiest segment then has
//! at least that share of dead bytes, which bounds the copying that a freed byte costs.

use std::ops::Range;
use std::sync::Arc;

use super::list::{List, Segment};
use crate::limits::{COLLECT_SMALL_DIVISOR, RECORDS_PER_SEGMENT_MAX};

/// The segments that one collection replaces.
pub(super) type Group = Vec<Arc<Segment>>;

/// What one collection may do.
pub(super) struct Limits {
    /// The numbers of the segments that it may take.
    pub ids: Range<u64>,
    /// It tolerates dead bytes up to all bytes divided by this. With `None` it tolerates none.
    pub dead_divisor: Option<u64>,
    /// The disk space that its copy may take.
    pub free_bytes: u64,
    /// The size at which a segment is sealed.
    pub segment_bytes: u64,
}

impl Limits {
    fn may_take(&self, segment: &Segment) -> bool {
        segment.footer.is_some() && self.ids.contains(&segment.file.id)
    }

    fn may_copy(&self, segment: &Segment) -> bool {
        self.may_take(segment) && !segment.is_unreadable()
    }
}

pub(super) enum Choice {
    /// No segment is worth collecting.
    Nothing,
    Collect(Group),
    /// Even the smallest copy does not fit on the disk.
    NoSpace {
        smallest_copy_bytes: u64,
    },
}

/// A segment that may be copied, with its position in the list.
struct Candidate<'a> {
    at: usize,
    segment: &'a Segment,
}

pub(super) fn choose(list: &List, limits: &Limits) -> Choice {
    let all_dead = list
        .iter()
        .filter(|segment| limits.may_take(segment) && segment.live_bytes() == 0);
    let all_dead: Group = all_dead.cloned().collect();
    if !all_dead.is_empty() {
        return Choice::Collect(all_dead);
    }

    let mut total_bytes = 0;
    let mut dead_bytes = 0;
    let mut candidates = Vec::new();
    for (at, segment) in list.iter().enumerate() {
        if !limits.may_copy(segment) {
            continue;
        }
        total_bytes += segment.index.bytes();
        dead_bytes += segment.dead_bytes();
        if segment.dead_bytes() > 0 {
            candidates.push(Candidate { at, segment });
        }
    }
    let tolerated_bytes = limits
        .dead_divisor
        .map_or(0, |divisor| total_bytes / divisor);
    if dead_bytes <= tolerated_bytes {
        return Choice::Nothing;
    }

    let emptiest = candidates
        .iter()
        .filter(|candidate| copy_bytes(candidate.segment) <= limits.free_bytes)
        .max_by_key(|candidate| dead_share(candidate.segment));
    if let Some(emptiest) = emptiest {
        return Choice::Collect(with_small_neighbors(list, emptiest.at, limits));
    }
    let sizes = candidates
        .iter()
        .map(|candidate| copy_bytes(candidate.segment));
    Choice::NoSpace {
        smallest_copy_bytes: sizes.min().unwrap_or(0),
    }
}

/// An upper bound of the space that a copy of the segment's live records takes. The extra quarter is
/// for the footer, which takes less than the records' headers plus an eighth of their values.
fn copy_bytes(segment: &Segment) -> u64 {
    segment.live_bytes() + segment.live_bytes() / 4
}

/// The share of the segment's bytes that are dead, as a fixed-point number.
fn dead_share(segment: &Segment) -> u128 {
    (u128::from(segment.dead_bytes()) << 64) / u128::from(segment.index.bytes())
}

/// The segment at position `at`, with as many small neighbors as fit into one copy. Without them,
/// collections would leave ever more and ever smaller segments.
fn with_small_neighbors(list: &List, at: usize, limits: &Limits) -> Group {
    let mut group_bytes = copy_bytes(&list[at]);
    let mut group_records = list[at].live_count();
    let mut try_add = |neighbor: &Segment| {
        let bytes = group_bytes + copy_bytes(neighbor);
        let records = group_records + neighbor.live_count();
        let is_small = neighbor.live_bytes() < limits.segment_bytes / COLLECT_SMALL_DIVISOR;
        let fits = bytes <= limits.free_bytes.min(limits.segment_bytes)
            && records <= RECORDS_PER_SEGMENT_MAX;
        if !(is_small && fits && limits.may_copy(neighbor)) {
            return false;
        }
        group_bytes = bytes;
        group_records = records;
        true
    };
    let mut first = at;
    while first > 0 && try_add(&list[first - 1]) {
        first -= 1;
    }
    let mut end = at + 1;
    while end < list.len() && try_add(&list[end]) {
        end += 1;
    }
    list[first..end].to_vec()
}
