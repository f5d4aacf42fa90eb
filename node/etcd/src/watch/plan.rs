//! A history read for the unsynced watchers of one stream. It has its own copy of them, so that
//! matching events to watchers does not need the hub's lock.

use std::collections::HashSet;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;

use super::event::{SharedEvent, SharedEvents};
use super::history::{HistoryChunk, Interest, KeyFilter};
use super::queue::delivery_bytes;
use super::range::{KeyRange, RangeIndex};
use super::stream::StreamId;
use super::watcher::{Serial, Watcher, WatcherState};
use crate::limits::{
    MEMORY_EVENT_WATCHER_BYTES, WATCH_HISTORY_BYTES, WATCH_HISTORY_EVENTS_EACH,
    WATCH_HISTORY_WATCHERS_MIN,
};
use crate::memory::Allowance;
use crate::pb::mvccpb::{Event, KeyValue};

/// A history read for one stream. Pass its result to [`super::WatchCore::complete_read`].
#[derive(Debug)]
pub struct ReadPlan {
    pub(super) stream: StreamId,
    /// The restore count when the plan was made.
    pub(super) restores: u64,
    /// The stream's count of rewinds when the plan was made.
    pub(super) rewinds: u64,
    /// First revision to read.
    pub from: i64,
    /// Last revision to read.
    pub to: i64,
    /// The watchers that the plan covers, by ascending serial.
    readers: Vec<Watcher>,
    /// Built on first use, by the thread that reads.
    lookup: OnceLock<Lookup>,
    budget: Option<Mutex<EventMemory>>,
}

/// The memory of the events that were read.
#[derive(Debug)]
struct EventMemory {
    memory: Allowance,
    /// What each of `readers` would need by itself.
    by_reader: Vec<u64>,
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
    pub(super) events: Vec<(Serial, Vec<Arc<SharedEvent>>)>,
}

impl Deliveries {
    /// The events of a plan with one watcher.
    #[must_use]
    pub fn into_events(mut self) -> Option<Vec<Arc<SharedEvent>>> {
        self.events.pop().map(|(_, events)| events)
    }
}

/// The first revision that `watcher` needs from history.
const fn next_revision(watcher: &Watcher) -> i64 {
    match watcher.state {
        WatcherState::Unsynced(next) => next,
        WatcherState::Synced | WatcherState::Ended => i64::MAX,
    }
}

impl ReadPlan {
    pub(super) fn new(
        stream: StreamId,
        restores: u64,
        rewinds: u64,
        readers: Vec<Watcher>,
        to: i64,
    ) -> Self {
        Self {
            stream,
            restores,
            rewinds,
            from: readers.iter().map(next_revision).min().unwrap_or(i64::MAX),
            to,
            readers,
            lookup: OnceLock::new(),
            budget: None,
        }
    }

    /// Makes the read fail if its events outgrow `memory`.
    pub fn limit_memory(&mut self, memory: Allowance) {
        let by_reader = vec![0; self.readers.len()];
        self.budget = Some(Mutex::new(EventMemory { memory, by_reader }));
    }

    /// Frees the memory of a read that did not fit, and returns the memory that another attempt
    /// should wait for. Returns `None` if the revision can never fit.
    pub fn next_attempt_bytes(&mut self) -> Option<u64> {
        let budget = self.budget.as_mut()?.get_mut();
        let bytes = budget.memory.next_attempt_bytes()?;
        self.budget = None;
        Some(bytes)
    }

    /// The watchers that needed more than half as much memory as any other.
    pub(super) fn largest_readers(&self) -> HashSet<Serial> {
        let Some(budget) = self.budget.as_ref().map(Mutex::lock) else {
            return HashSet::new();
        };
        let most = budget.by_reader.iter().copied().max().unwrap_or(0);
        let readers = self.readers.iter().zip(&budget.by_reader);
        readers
            .filter(|(_, bytes)| **bytes > most / 2)
            .map(|(reader, _)| reader.serial)
            .collect()
    }

    /// The positions in `readers` of the watchers that get `change`.
    fn receivers(&self, change: &KeyValue) -> impl Iterator<Item = usize> {
        self.lookup()
            .index
            .matching(&change.key)
            .filter(|position| {
                let reader = &self.readers[*position];
                change.mod_revision >= next_revision(reader)
                    && reader.wants_kind(change.version > 0)
            })
    }

    fn interest_of(&self, positions: impl Iterator<Item = usize>) -> Interest {
        match positions
            .map(|position| self.readers[position].options.prev_kv)
            .max()
        {
            Some(true) => Interest::WithPrevious,
            Some(false) => Interest::Events,
            None => Interest::Skip,
        }
    }

    pub(super) fn covers(&self, serial: Serial) -> bool {
        let found = self
            .readers
            .binary_search_by_key(&serial, |reader| reader.serial);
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
        let budget = self.budget.as_ref();
        let memory = budget.and_then(|budget| budget.lock().memory.take_reservation());
        let memory = memory.map(Arc::new);
        for past in &chunk.revisions {
            let mut shared = SharedEvents::new(memory.clone());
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
        let events = self.readers.iter().map(|reader| reader.serial).zip(found);
        Deliveries {
            covered: chunk.covered,
            events: events.filter(|(_, events)| !events.is_empty()).collect(),
        }
    }
}

impl KeyFilter for ReadPlan {
    fn interest(&self, key: &Bytes) -> Interest {
        self.interest_of(self.lookup().index.matching(key))
    }

    fn interest_in(&self, change: &KeyValue) -> Interest {
        self.interest_of(self.receivers(change))
    }

    fn reserve(&self, event: &Event) -> bool {
        let (Some(budget), Some(kv)) = (&self.budget, &event.kv) else {
            return true;
        };
        let mut budget = budget.lock();
        let whole = delivery_bytes(event);
        let previous = event
            .prev_kv
            .as_ref()
            .map_or(0, |previous| 2 * previous.value.len() as u64);
        let mut bytes = whole;
        for position in self.receivers(kv) {
            let unwanted = if self.readers[position].options.prev_kv {
                0
            } else {
                previous
            };
            budget.by_reader[position] += whole - unwanted;
            bytes += MEMORY_EVENT_WATCHER_BYTES;
        }
        budget.memory.grow(bytes)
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
