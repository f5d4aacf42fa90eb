//! What readers see of a database of segments, and how much of that the last checkpoint has stored.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;

use super::list::{List, Segment};

/// The latest change of each hot key. `None` is a deletion.
pub(super) type Changes = BTreeMap<Bytes, Option<Bytes>>;

/// What readers see. Each batch changes it in one step.
#[derive(Default)]
pub(super) struct State {
    pub list: Arc<List>,
    /// The changes of hot keys since the latest checkpoint began.
    pub changes: Changes,
    /// The changes that the latest checkpoint took. Readers need them, because that checkpoint may not
    /// have reached the store yet.
    pub checkpointed: Arc<Changes>,
    /// The memory that `changes` uses.
    pub changes_bytes: u64,
    /// The size of the records that were appended since the latest checkpoint began.
    pub appended_bytes: u64,
}

/// Every change to a segment increases one of these sizes, so comparing them detects changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Extent {
    pub file_bytes: u64,
    dead_bytes: u64,
}

impl Extent {
    pub fn of(segment: &Segment) -> Self {
        Self {
            file_bytes: segment.file_bytes(),
            dead_bytes: segment.dead_bytes(),
        }
    }
}

/// The segments as the last checkpoint lists them.
pub(super) struct Stored {
    /// The extent of each segment, by its number.
    pub extents: HashMap<u64, Extent>,
    /// How many of the bytes appended since that checkpoint have been synced.
    pub synced_bytes: u64,
}

impl Stored {
    pub fn of(list: &List) -> Self {
        let extents = list
            .iter()
            .map(|segment| (segment.file.id, Extent::of(segment)));
        Self {
            extents: extents.collect(),
            synced_bytes: 0,
        }
    }
}
