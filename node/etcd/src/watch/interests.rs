//! Tells the state which events to collect, so that it loads no value that no watcher asked for.

use bytes::Bytes;

use super::history::Interest;
use super::range::RangeIndex;
use super::stream::StreamId;
use super::watcher::Watcher;

/// A stream, and a watch ID in it.
type WatcherId = (StreamId, i64);

/// The key ranges of all watchers. Unsynced ones count too, because they may sync at any moment.
#[derive(Debug, Default)]
pub(super) struct Interests {
    events: RangeIndex<WatcherId>,
    with_previous: RangeIndex<WatcherId>,
    /// Whether the state omitted something from the revisions that it is applying.
    has_omitted: bool,
    /// The watchers created since then, and those whose events it has dropped.
    late: Vec<WatcherId>,
}

impl Interests {
    pub fn insert(&mut self, id: WatcherId, watcher: &Watcher) {
        self.index_of(watcher).insert(&watcher.range, id);
        if self.has_omitted {
            self.late.push(id);
        }
    }

    pub fn remove(&mut self, id: WatcherId, watcher: &Watcher) {
        self.index_of(watcher).remove(&watcher.range, id);
    }

    /// Makes the watchers of `key` late. They need nothing more of this round, so they are removed until it ends.
    pub fn omit<'a>(&mut self, key: &Bytes, find: impl Fn(WatcherId) -> &'a Watcher) {
        self.has_omitted = true;
        let ids = self
            .events
            .matching(key)
            .chain(self.with_previous.matching(key));
        for id in ids.collect::<Vec<_>>() {
            self.remove(id, find(id));
            self.late.push(id);
        }
    }

    fn index_of(&mut self, watcher: &Watcher) -> &mut RangeIndex<WatcherId> {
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
    pub fn take_late(&mut self) -> Vec<WatcherId> {
        self.has_omitted = false;
        std::mem::take(&mut self.late)
    }
}
