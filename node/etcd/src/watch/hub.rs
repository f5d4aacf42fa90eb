//! The watch core behind a lock, with a wake-up signal per stream.
//!
//! The state calls [`EventSink::applied`] after a revision becomes readable and before the client
//! gets its response, so a progress request after a write reports at least that write's revision.
//! The lock covers only lookups; each stream builds its own responses.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::core::{WatchCore, WatchCounts};
use super::history::{HistoryChunk, HistoryError, Interest, RevisionEvents};
use super::plan::ReadPlan;
use super::queue::Item;
use super::stream::StreamId;
use crate::memory::{Charge, Memory};
use crate::pb::etcdserverpb::WatchCreateRequest;
use crate::state::EventSink;

#[derive(Debug, Default)]
struct Shared {
    core: WatchCore,
    wake: HashMap<StreamId, Arc<Notify>>,
}

/// All watches of a node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct WatchHub {
    shared: Arc<Mutex<Shared>>,
}

impl WatchHub {
    /// Creates a hub without streams for a state at `revision`.
    #[must_use]
    pub fn new(revision: i64) -> Self {
        let shared = Shared {
            core: WatchCore::new(revision),
            wake: HashMap::new(),
        };
        Self {
            shared: Arc::new(Mutex::new(shared)),
        }
    }

    /// Keeps the queued events within `memory`.
    pub fn limit(&self, memory: &Memory) {
        let mut shared = self.shared.lock();
        shared.core.limit(memory.budget().clone());
    }

    fn change(&self, change: impl FnOnce(&mut WatchCore, &mut Vec<StreamId>)) {
        let mut woken = Vec::new();
        let mut shared = self.shared.lock();
        change(&mut shared.core, &mut woken);
        woken.sort_unstable();
        woken.dedup();
        for id in &woken {
            if let Some(wake) = shared.wake.get(id) {
                wake.notify_one();
            }
        }
    }

    /// The last revision delivered to the hub.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.shared.lock().core.revision()
    }

    /// Returns the counts for metrics.
    #[must_use]
    pub fn counts(&self) -> WatchCounts {
        self.shared.lock().core.counts()
    }

    /// See [`WatchCore::watchers_of`].
    #[must_use]
    pub fn watchers_of(&self, prefix: &[u8]) -> usize {
        self.shared.lock().core.watchers_of(prefix)
    }

    /// Opens a stream; it is closed when the handle is dropped.
    #[must_use]
    pub fn open(&self) -> WatchStream {
        self.open_with(false, None)
    }

    /// Like [`WatchHub::open`]; see [`WatchCore::open`].
    #[must_use]
    pub(crate) fn open_with(&self, copies_events: bool, charge: Option<Charge>) -> WatchStream {
        let wake = Arc::new(Notify::new());
        let mut shared = self.shared.lock();
        let id = shared.core.open(copies_events, charge);
        shared.wake.insert(id, Arc::clone(&wake));
        WatchStream {
            hub: self.clone(),
            id,
            wake,
        }
    }
}

impl EventSink for WatchHub {
    fn interest(&self, key: &Bytes) -> Interest {
        self.shared.lock().core.interest(key)
    }

    fn omit(&self, key: &Bytes) {
        self.shared.lock().core.omit(key);
    }

    fn wants_previous(&self, key: &Bytes) -> bool {
        self.shared.lock().core.wants_previous(key)
    }

    fn applied(&self, revisions: &[RevisionEvents]) {
        self.change(|core, woken| {
            for revision in revisions {
                core.applied(revision, woken);
            }
        });
    }

    fn jumped(&self, revision: i64) {
        self.change(|core, woken| core.jumped(revision, woken));
    }

    fn restored(&self, revision: i64) {
        self.change(|core, woken| core.restored(revision, woken));
    }
}

/// One open watch stream.
#[derive(Debug)]
pub struct WatchStream {
    hub: WatchHub,
    id: StreamId,
    wake: Arc<Notify>,
}

impl WatchStream {
    /// Handles a create request; see [`WatchCore::create`].
    pub fn create(&self, request: &WatchCreateRequest) {
        self.hub.shared.lock().core.create(self.id, request);
    }

    /// Refuses a create request; see [`WatchCore::reject`].
    pub fn reject(&self, reason: &'static str) {
        self.hub.shared.lock().core.reject(self.id, reason);
    }

    /// Handles a cancel request; see [`WatchCore::cancel`].
    pub fn cancel(&self, watch_id: i64) {
        self.hub.shared.lock().core.cancel(self.id, watch_id);
    }

    /// Handles a progress request; see [`WatchCore::progress`].
    pub fn progress(&self) {
        self.hub.shared.lock().core.progress(self.id);
    }

    /// Queues periodic progress notifications; see [`WatchCore::tick`].
    pub fn tick(&self) {
        self.hub.shared.lock().core.tick(self.id);
    }

    /// Queues the last responses; see [`WatchCore::finish`].
    pub fn finish(&self, compacted: i64) {
        self.hub.shared.lock().core.finish(self.id, compacted);
    }

    /// Takes the next item to send.
    pub fn take(&self) -> Option<Item> {
        self.take_within(usize::MAX)
    }

    /// Like [`WatchStream::take`]; see [`WatchCore::take`].
    pub fn take_within(&self, max_bytes: usize) -> Option<Item> {
        self.hub.shared.lock().core.take(self.id, max_bytes)
    }

    /// Drops the queued events; see [`WatchCore::rewind`].
    pub fn rewind(&self) {
        self.hub.shared.lock().core.rewind(self.id);
        self.wake.notify_one();
    }

    /// Plans another read of an item's events; see [`WatchCore::plan_again`].
    #[must_use]
    pub fn plan_again(&self, item: &Item) -> Option<ReadPlan> {
        self.hub.shared.lock().core.plan_again(self.id, item)
    }

    /// Whether the stream may accept another request; see [`WatchCore::has_capacity`].
    #[must_use]
    pub fn has_capacity(&self) -> bool {
        self.hub.shared.lock().core.has_capacity(self.id)
    }

    /// Plans the next history read; see [`WatchCore::plan`].
    pub fn plan(&self) -> Option<ReadPlan> {
        self.hub.shared.lock().core.plan(self.id)
    }

    /// Handles the result of a planned read; see [`WatchCore::complete_read`].
    pub fn complete_read(&self, plan: &ReadPlan, read: Result<HistoryChunk, HistoryError>) {
        // Outside the lock, which every write needs.
        let read = read.map(|chunk| plan.distribute(&chunk));
        self.hub.shared.lock().core.complete_read(plan, read);
    }

    /// Resolves when the stream may have new work. One earlier wake-up is remembered.
    pub async fn woken(&self) {
        self.wake.notified().await;
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        let mut shared = self.hub.shared.lock();
        shared.core.close(self.id);
        shared.wake.remove(&self.id);
    }
}
