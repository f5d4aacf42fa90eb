//! Tells the state which events to collect, so that it loads no value that no watcher asked for.

use bytes::Bytes;

use super::history::Interest;
use super::range::RangeIndex;
use super::stream::StreamId;
use super::watcher::{Serial, Watcher};

/// The key ranges of all watchers. Unsynced ones count too, because they may sync at any moment.
#[derive(Debug, Default)]
pub(super) struct Interests {
    events: RangeIndex<Serial>,
    with_previous: RangeIndex<Serial>,
    /// Whether the state omitted something from the revisions that it is applying.
    has_omitted: bool,
    /// The streams and watch IDs of the watchers created since then.
    late: Vec<(StreamId, i64)>,
}

impl Interests {
    pub fn insert(&mut self, stream: StreamId, watch_id: i64, watcher: &Watcher) {
        self.index_of(watcher)
            .insert(&watcher.range, watcher.serial);
        if self.has_omitted {
            self.late.push((stream, watch_id));
        }
    }

    pub fn remove(&mut self, watcher: &Watcher) {
        self.index_of(watcher)
            .remove(&watcher.range, watcher.serial);
    }

    fn index_of(&mut self, watcher: &Watcher) -> &mut RangeIndex<Serial> {
        if watcher.options.prev_kv {
            &mut self.with_previous
        } else {
            &mut self.events
        }
    }

    pub fn wants_previous(&self, key: &Bytes) -> bool {
        self.with_previous.is_watched(key)
    }

    /// What the state must collect of a change to `key`.
    pub fn of(&mut self, key: &Bytes) -> Interest {
        if self.wants_previous(key) {
            return Interest::WithPrevious;
        }
        self.has_omitted = true;
        if self.events.is_watched(key) {
            Interest::Events
        } else {
            Interest::Skip
        }
    }

    /// Ends a round of collecting. Returns the watchers that it may not have covered.
    pub fn take_late(&mut self) -> Vec<(StreamId, i64)> {
        self.has_omitted = false;
        std::mem::take(&mut self.late)
    }
}
