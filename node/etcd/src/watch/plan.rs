//! A history read for the unsynced watchers of one stream. It has its own copy of them, so that
//! matching events to watchers does not need the hub's lock.

use std::collections::HashSet;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::history::{HistoryChunk, Interest, KeyFilter};
use super::range::{KeyRange, RangeIndex};
use super::stream::{Serial, SharedEvents, StreamId, Watcher, WatcherState};
use crate::limits::{WATCH_HISTORY_BYTES, WATCH_HISTORY_EVENTS_EACH, WATCH_HISTORY_WATCHERS_MIN};
use crate::pb::mvccpb::Event;

/// A history read for one stream. Pass its result to [`super::WatchCore::complete_read`].
#[derive(Debug)]
pub struct ReadPlan {
    pub(super) stream: StreamId,
    /// The restore count when the plan was made.
    pub(super) restores: u64,
    /// First revision to read.
    pub from: i64,
    /// Last revision to read.
    pub to: i64,
    /// The watchers that the plan covers, by ascending serial.
    readers: Vec<Watcher>,
    /// Built on first use, by the thread that reads.
    lookup: OnceLock<Lookup>,
}

#[derive(Debug, Default)]
struct Lookup {
    /// Positions in `readers`.
    index: RangeIndex<usize>,
    ranges: HashSet<KeyRange>,
}

/// The result of a history read, divided among its watchers.
#[derive(Debug)]
pub struct Deliveries {
    /// The last revision scanned.
    pub(super) covered: i64,
    /// The watchers that have events.
    pub(super) events: Vec<(Serial, Vec<Arc<Event>>)>,
}

/// The first revision that `watcher` needs from history.
const fn next_revision(watcher: &Watcher) -> i64 {
    match watcher.state {
        WatcherState::Unsynced(next) => next,
        WatcherState::Synced | WatcherState::Ended => i64::MAX,
    }
}

impl ReadPlan {
    pub(super) fn new(stream: StreamId, restores: u64, readers: Vec<Watcher>, to: i64) -> Self {
        Self {
            stream,
            restores,
            from: readers.iter().map(next_revision).min().unwrap_or(i64::MAX),
            to,
            readers,
            lookup: OnceLock::new(),
        }
    }

    pub(super) fn covers(&self, serial: Serial) -> bool {
        let found = self.readers.binary_search_by_key(&serial, |it| it.serial);
        found.is_ok()
    }

    fn lookup(&self) -> &Lookup {
        self.lookup.get_or_init(|| {
            let mut lookup = Lookup::default();
            for (at, reader) in self.readers.iter().enumerate() {
                lookup.index.insert(&reader.range, at);
                lookup.ranges.insert(reader.range.clone());
            }
            lookup
        })
    }

    /// Selects each watcher's events from the result of the read.
    #[must_use]
    pub fn distribute(&self, chunk: &HistoryChunk) -> Deliveries {
        let mut found = vec![Vec::new(); self.readers.len()];
        for past in &chunk.revisions {
            let mut shared = SharedEvents::default();
            for (at, event) in past.events.iter().enumerate() {
                let Some(kv) = &event.kv else { continue };
                for position in self.lookup().index.matching(&kv.key) {
                    let reader = &self.readers[position];
                    if past.revision >= next_revision(reader) && reader.wants(event) {
                        found[position].push(shared.of(&past.events, at));
                    }
                }
            }
        }
        let events = self.readers.iter().map(|it| it.serial).zip(found);
        Deliveries {
            covered: chunk.covered,
            events: events.filter(|(_, events)| !events.is_empty()).collect(),
        }
    }
}

impl KeyFilter for ReadPlan {
    fn interest(&self, key: &Bytes) -> Interest {
        let wants = self.lookup().index.matching(key).map(|position| {
            if self.readers[position].options.prev_kv {
                Interest::WithPrevious
            } else {
                Interest::Events
            }
        });
        wants.max().unwrap_or(Interest::Skip)
    }

    /// An event is queued once for each of its watchers, so it weighs by their number.
    fn weight(&self, key: &Bytes) -> usize {
        let watchers = self.lookup().index.matching(key).count();
        let all = self.readers.len().max(WATCH_HISTORY_WATCHERS_MIN);
        watchers * (WATCH_HISTORY_BYTES / WATCH_HISTORY_EVENTS_EACH) / all
    }

    fn ranges(&self) -> Option<&HashSet<KeyRange>> {
        Some(&self.lookup().ranges)
    }
}
