//! What watchers need from the state: live events and historical ones.

use std::collections::HashSet;

use bytes::Bytes;

use super::range::KeyRange;
use crate::pb::mvccpb::{Event, KeyValue};

/// All events of one revision, in operation order.
#[derive(Clone, Debug, PartialEq)]
pub struct RevisionEvents {
    /// The revision.
    pub revision: i64,
    /// The events that watchers asked for.
    pub events: Vec<Event>,
}

/// What watchers need of the changes to one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Interest {
    /// No events.
    Skip,
    /// The events; `prev_kv` may be omitted.
    Events,
    /// The events with `prev_kv`.
    WithPrevious,
}

/// Selects the keys that a history read returns.
pub trait KeyFilter {
    /// Returns what the read needs for `key`.
    fn interest(&self, key: &Bytes) -> Interest;

    /// Returns what the read needs of one change, which can be less than of its key.
    fn interest_in(&self, change: &KeyValue) -> Interest {
        self.interest(&change.key)
    }

    /// Reserves the memory to deliver `event`, and returns whether it fits.
    fn reserve(&self, _event: &Event) -> bool {
        true
    }

    /// The least number of bytes that an event of `key` counts toward the limit of the read.
    fn weight(&self, _key: &Bytes) -> usize {
        0
    }

    /// Ranges that cover all selected keys, if known.
    fn ranges(&self) -> Option<&HashSet<KeyRange>> {
        None
    }
}

impl<F: Fn(&Bytes) -> Interest> KeyFilter for F {
    fn interest(&self, key: &Bytes) -> Interest {
        self(key)
    }
}

/// The result of one history read.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HistoryChunk {
    /// The revisions with matching events, in ascending order. Each has all of its matching events.
    pub revisions: Vec<RevisionEvents>,
    /// The last revision scanned. All matching events up to it are in `revisions`.
    pub covered: i64,
}

/// Why history could not be read.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The first requested revision is below the compacted revision.
    #[error("history before revision {compacted} was compacted")]
    Compacted {
        /// The compacted revision, which is still readable.
        compacted: i64,
    },
    /// A snapshot is replacing the state, or replaced it during the read.
    #[error("the history is being replaced by a snapshot")]
    Replaced,
    /// The first revision with matching events has more than [`KeyFilter::reserve`] allows.
    #[error("the events of revision {revision} do not fit in the node's free memory")]
    TooLarge {
        /// That revision.
        revision: i64,
    },
    /// The storage failed.
    #[error("history: {0}")]
    Storage(String),
}
