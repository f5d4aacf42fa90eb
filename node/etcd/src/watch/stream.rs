//! The state of one watch stream and its watchers. [`super::WatchCore`] drives it.

use std::collections::BTreeMap;
use std::sync::Arc;

use standby_interface::Limit;

use super::event::SharedEvent;
use super::queue::{DroppedEvents, Item, ItemKind, NO_WATCH, Queue};
use super::range::KeyRange;
use super::watcher::{Serial, Watcher, WatcherState};
use crate::limits::MEMORY_WATCHER_BYTES;
use crate::memory::Charge;

/// Identifies an open watch stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub(super) u64);

/// Reasons for rejecting a create request, in etcd's wording because clients compare them.
pub(super) mod reason {
    pub const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
    pub const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
    pub const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";
    pub const TOO_MANY: &str = "standby: too many watchers on this node";
}

#[derive(Debug, Default)]
pub(super) struct Stream {
    pub watchers: BTreeMap<i64, Watcher>,
    /// The watch IDs of unsynced watchers, by serial.
    pub unsynced: BTreeMap<Serial, i64>,
    pub next_id: i64,
    pub queue: Queue,
    /// Whether a history read is outstanding.
    pub reading: bool,
    /// The restore count when a read last found the history being replaced. Reading resumes once
    /// the count has grown.
    pub replaced: Option<u64>,
    /// The number of times that queued events were dropped. A read that was planned before the last
    /// time would skip those events, so its result is discarded.
    pub rewinds: u64,
    /// Covers the watchers. The node's own streams have none, and are never refused for memory.
    pub charge: Option<Charge>,
}

fn watcher_bytes(range: &KeyRange) -> u64 {
    MEMORY_WATCHER_BYTES + range.bytes() as u64
}

/// Advances the revisions from which a client resumes its `watchers` once it has received `item`. This
/// follows etcd's Go client.
fn note_received(watchers: &mut BTreeMap<i64, Watcher>, item: &Item) {
    let received = match item.events().last() {
        Some(event) => event.revision(),
        None if item.kind == ItemKind::Progress => item.revision,
        None => return,
    };
    let advance = |watcher: &mut Watcher| watcher.resumes_from = received + 1;
    if item.watch_id == NO_WATCH {
        watchers.values_mut().for_each(advance);
    } else if let Some(watcher) = watchers.get_mut(&item.watch_id) {
        advance(watcher);
    }
}

impl Stream {
    /// Takes the memory for one more watcher of `range`.
    pub fn admit(&mut self, range: &KeyRange, is_at_maximum: bool) -> Result<(), &'static str> {
        let charge = self.charge.as_mut();
        if is_at_maximum || charge.is_some_and(|charge| !charge.grow(watcher_bytes(range))) {
            Limit::Watchers.record(None);
            return Err(reason::TOO_MANY);
        }
        Ok(())
    }

    pub fn remove(&mut self, watch_id: i64) -> Option<Watcher> {
        let watcher = self.watchers.remove(&watch_id)?;
        if let Some(charge) = &mut self.charge {
            charge.resize(charge.bytes() - watcher_bytes(&watcher.range));
        }
        Some(watcher)
    }

    pub fn take(&mut self, max_bytes: usize) -> Option<Item> {
        let item = self.queue.pop(max_bytes)?;
        note_received(&mut self.watchers, &item);
        Some(item)
    }

    /// Queues a progress notification for each watcher that would resume before `compacted`. The others
    /// get none, because an application that did not ask for them may not expect empty responses.
    pub fn queue_final_progress(&mut self, revision: i64, compacted: i64) {
        for item in self.queue.items() {
            note_received(&mut self.watchers, item);
        }
        for (watch_id, watcher) in &self.watchers {
            let covered = match watcher.state {
                WatcherState::Synced => revision,
                WatcherState::Unsynced(next) => next - 1,
                WatcherState::Ended => continue,
            };
            if watcher.resumes_from < compacted && watcher.resumes_from <= covered {
                self.queue
                    .push(Item::plain(*watch_id, covered, ItemKind::Progress));
            }
        }
    }

    /// Returns the watch ID for a create request. If `requested` is 0, the server chooses.
    pub fn assign_id(&mut self, requested: i64) -> Result<i64, &'static str> {
        if requested != 0 {
            let taken = self.watchers.contains_key(&requested);
            return if taken {
                Err(reason::DUPLICATE_ID)
            } else {
                Ok(requested)
            };
        }
        while self.watchers.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        Ok(self.next_id - 1)
    }

    /// Queues the history up to `covered` as one response, unless the watcher was canceled.
    pub fn deliver(&mut self, serial: Serial, covered: i64, events: Vec<Arc<SharedEvent>>) {
        if let Some(watch_id) = self.unsynced.get(&serial)
            && let Some(watcher) = self.watchers.get_mut(watch_id)
        {
            watcher.suppress_progress();
            self.queue.push_events(*watch_id, watcher, covered, events);
        }
    }

    /// Drops the queued events, and makes their watchers read them from history. Returns the IDs of
    /// those that were synced.
    pub fn rewind(&mut self) -> Vec<i64> {
        let mut were_synced = Vec::new();
        for dropped in self.queue.drop_events() {
            let DroppedEvents {
                watch_id,
                serial,
                first_revision,
            } = dropped;
            self.rewinds += 1;
            let watcher = self.watchers.get_mut(&watch_id);
            let Some(watcher) = watcher.filter(|watcher| watcher.serial == serial) else {
                continue;
            };
            let next = match watcher.state {
                WatcherState::Synced => {
                    were_synced.push(watch_id);
                    first_revision
                }
                WatcherState::Unsynced(next) => next.min(first_revision),
                WatcherState::Ended => continue,
            };
            watcher.state = WatcherState::Unsynced(next);
            self.unsynced.insert(serial, watch_id);
        }
        were_synced
    }

    /// The watchers that have not ended.
    pub fn live(&self) -> impl Iterator<Item = &Watcher> {
        let watchers = self.watchers.values();
        watchers.filter(|watcher| watcher.state != WatcherState::Ended)
    }

    /// Ends the `selected` unsynced watchers that need compacted revisions, and returns their number.
    pub fn end_below(&mut self, compacted: i64, selected: impl Fn(Serial) -> bool) -> usize {
        let unsynced_before = self.unsynced.len();
        let watchers = &mut self.watchers;
        let queue = &mut self.queue;
        self.unsynced.retain(|_, watch_id| {
            let Some(watcher) = watchers.get_mut(watch_id) else {
                return false;
            };
            match watcher.state {
                WatcherState::Unsynced(next) if next < compacted && selected(watcher.serial) => {
                    watcher.state = WatcherState::Ended;
                    // etcd leaves the header's revision at 0 here.
                    queue.push(Item::plain(*watch_id, 0, ItemKind::Compacted(compacted)));
                    false
                }
                _ => true,
            }
        });
        unsynced_before - self.unsynced.len()
    }
}
