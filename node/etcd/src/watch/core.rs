//! The watch rules, without I/O: which watcher gets which event, and in which order.
//!
//! A watcher is *synced* when everything up to the last applied revision has been queued for it. It
//! is then in the index and receives events as they are applied. Otherwise it is *unsynced*, and
//! reads history together with the stream's other unsynced watchers whenever the queue has space. A
//! watcher becomes unsynced when its stream's queue or the node's memory budget is full, and when
//! its queued events are dropped to free memory. Reading history can then wait long for other clients'
//! reads, so a stream with an empty queue gets a small revision even if the budget is full.
//!
//! Only applied events arrive here. They are committed (V6), so watchers never see anything that
//! could be undone.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use standby_interface::budget::{Budget, Priority};

use super::event::SharedEvents;
use super::history::{HistoryError, Interest, RevisionEvents};
use super::interests::Interests;
use super::plan::{Deliveries, ReadPlan};
use super::queue::{Item, ItemKind, NO_WATCH, Queue, delivery_bytes};
use super::range::{KeyRange, RangeIndex};
use super::stream::{Stream, StreamId, reason};
use super::watcher::{EventOptions, Serial, Watcher, WatcherState};
use crate::limits::{WATCH_QUEUE_LOW_BYTES, WATCH_UNRESERVED_BYTES, WATCHERS_MAX};
use crate::memory::Charge;
use crate::pb::etcdserverpb::WatchCreateRequest;
use crate::pb::etcdserverpb::watch_create_request::FilterType;

/// Stream and watcher counts, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatchCounts {
    /// Open streams.
    pub streams: usize,
    /// Watchers that have not ended.
    pub watchers: usize,
    /// Watchers that are reading history.
    pub unsynced: usize,
    /// Events that wait in the streams' queues.
    pub pending_events: usize,
}

/// All watch streams and watchers of a node.
#[derive(Debug, Default)]
pub struct WatchCore {
    revision: i64,
    index: RangeIndex<(StreamId, i64)>,
    interests: Interests,
    streams: HashMap<StreamId, Stream>,
    next_stream: u64,
    next_serial: Serial,
    /// Number of watchers that have not ended.
    watchers: usize,
    /// Number of times the state was replaced.
    restores: u64,
    budget: Option<Budget>,
}

impl WatchCore {
    /// Creates a core without streams for a state at `revision`.
    #[must_use]
    pub fn new(revision: i64) -> Self {
        Self {
            revision,
            ..Self::default()
        }
    }

    /// Keeps the queued events within `budget`.
    pub fn limit(&mut self, budget: Budget) {
        self.budget = Some(budget);
    }

    /// Returns what to collect of a change to `key` for the next call of [`WatchCore::applied`].
    pub fn interest(&mut self, key: &Bytes) -> Interest {
        self.interests.of(key)
    }

    /// Makes the watchers of `key` read the revisions that are being applied from history.
    pub fn omit(&mut self, key: &Bytes) {
        let find = |(id, watch_id)| &self.streams[&id].watchers[&watch_id];
        self.interests.omit(key, find);
    }

    /// Whether a watcher of `key` asked for previous versions.
    #[must_use]
    pub fn wants_previous(&self, key: &Bytes) -> bool {
        self.interests.wants_previous(key)
    }

    /// The last applied revision.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns the counts for metrics.
    #[must_use]
    pub fn counts(&self) -> WatchCounts {
        WatchCounts {
            streams: self.streams.len(),
            watchers: self.watchers,
            unsynced: self
                .streams
                .values()
                .map(|stream| stream.unsynced.len())
                .sum(),
            pending_events: self
                .streams
                .values()
                .map(|stream| stream.queue.events())
                .sum(),
        }
    }

    /// The number of watchers that can receive a key with `prefix`.
    #[must_use]
    pub fn watchers_of(&self, prefix: &[u8]) -> usize {
        let ranges = self
            .streams
            .values()
            .flat_map(Stream::live)
            .map(|watcher| &watcher.range);
        ranges
            .filter(|range| range.contains(prefix) || range.ends().0.starts_with(prefix))
            .count()
    }

    /// Opens a stream without watchers. `copies_events` is set for a stream that converts its
    /// events, as to JSON, and so needs memory for copies of them. `charge` pays for its watchers.
    pub(crate) fn open(&mut self, copies_events: bool, charge: Option<Charge>) -> StreamId {
        let id = StreamId(self.next_stream);
        self.next_stream += 1;
        let memory = self.budget.as_ref().map(Budget::reservation);
        let stream = Stream {
            queue: Queue::within(memory, copies_events),
            charge,
            ..Stream::default()
        };
        self.streams.insert(id, stream);
        id
    }

    /// Removes a stream and its watchers.
    pub fn close(&mut self, id: StreamId) {
        let Some(stream) = self.streams.remove(&id) else {
            return;
        };
        self.watchers -= stream.live().count();
        for (watch_id, watcher) in &stream.watchers {
            self.interests.remove((id, *watch_id), watcher);
            if watcher.state == WatcherState::Synced {
                self.index.remove(&watcher.range, (id, *watch_id));
            }
        }
    }

    /// Answers a create request with a refusal.
    pub fn reject(&mut self, id: StreamId, reason: &'static str) {
        if let Some(stream) = self.streams.get_mut(&id) {
            let item = Item::plain(NO_WATCH, self.revision, ItemKind::Rejected(reason));
            stream.queue.push(item);
        }
    }

    /// Handles a create request and queues the response.
    pub fn create(&mut self, id: StreamId, request: &WatchCreateRequest) {
        let Some(stream) = self.streams.get_mut(&id) else {
            return;
        };
        // Compacted watchers still count against their own stream until they are canceled.
        let watchers = self.watchers.max(stream.watchers.len());
        // Nothing takes watchers back for their number, so it must not stop a small holder.
        let is_at_maximum =
            watchers >= WATCHERS_MAX && stream.charge.as_ref().is_none_or(Charge::is_above_share);
        let checked = if request.start_revision < 0 {
            Err(reason::COMPACTED)
        } else {
            KeyRange::of_request(&request.key, &request.range_end)
                .map_err(|_| reason::EMPTY_RANGE)
                .and_then(|range| {
                    let watch_id = stream.assign_id(request.watch_id)?;
                    stream.admit(&range, is_at_maximum)?;
                    Ok((range, watch_id))
                })
        };
        let (range, watch_id) = match checked {
            Ok(checked) => checked,
            Err(reason) => return self.reject(id, reason),
        };
        stream
            .queue
            .push(Item::plain(watch_id, self.revision, ItemKind::Created));
        let start = request.start_revision;
        let serial = self.next_serial;
        self.next_serial += 1;
        let state = if start == 0 || start > self.revision {
            self.index.insert(&range, (id, watch_id));
            WatcherState::Synced
        } else {
            stream.unsynced.insert(serial, watch_id);
            WatcherState::Unsynced(start)
        };
        let has = |filter: FilterType| request.filters.contains(&(filter as i32));
        let watcher = Watcher {
            serial,
            range,
            options: EventOptions {
                prev_kv: request.prev_kv,
                fragment: request.fragment,
            },
            no_put: has(FilterType::Noput),
            no_delete: has(FilterType::Nodelete),
            start,
            resumes_from: if start == 0 { self.revision } else { start },
            state,
            progress: request.progress_notify.then_some(true),
        };
        self.interests.insert((id, watch_id), &watcher);
        stream.watchers.insert(watch_id, watcher);
        self.watchers += 1;
    }

    /// Handles a cancel request and queues the response. An unknown watch ID is ignored.
    pub fn cancel(&mut self, id: StreamId, watch_id: i64) {
        let Some(stream) = self.streams.get_mut(&id) else {
            return;
        };
        let Some(watcher) = stream.remove(watch_id) else {
            return;
        };
        self.interests.remove((id, watch_id), &watcher);
        match watcher.state {
            WatcherState::Synced => self.index.remove(&watcher.range, (id, watch_id)),
            WatcherState::Unsynced(_) => drop(stream.unsynced.remove(&watcher.serial)),
            WatcherState::Ended => {}
        }
        self.watchers -= usize::from(watcher.state != WatcherState::Ended);
        stream
            .queue
            .push(Item::plain(watch_id, self.revision, ItemKind::Canceled));
    }

    /// Handles a progress request for the whole stream. It is ignored unless every watcher is
    /// synced and has reached its start revision; clients retry.
    pub fn progress(&mut self, id: StreamId) {
        let revision = self.revision;
        let Some(stream) = self.streams.get_mut(&id) else {
            return;
        };
        let is_current = stream.live().all(|watcher| watcher.is_current(revision));
        if is_current && stream.live().next().is_some() {
            stream
                .queue
                .push(Item::plain(NO_WATCH, revision, ItemKind::Progress));
        }
    }

    /// Queues a periodic progress notification for each watcher that requested them and has had no
    /// event since the last tick.
    pub fn tick(&mut self, id: StreamId) {
        let revision = self.revision;
        let Some(stream) = self.streams.get_mut(&id) else {
            return;
        };
        if !stream.queue.has_capacity(0) {
            return;
        }
        for (watch_id, watcher) in &mut stream.watchers {
            if watcher.progress == Some(true) && watcher.is_current(revision) {
                stream
                    .queue
                    .push(Item::plain(*watch_id, revision, ItemKind::Progress));
            }
            watcher.progress = watcher.progress.map(|_| true);
        }
    }

    /// Ends the stream's watchers before an orderly close. What is queued can still be taken, and lets
    /// the client resume them although the history before `compacted` is gone.
    pub fn finish(&mut self, id: StreamId, compacted: i64) {
        let Some(stream) = self.streams.get_mut(&id) else {
            return;
        };
        stream.queue_final_progress(self.revision, compacted);
        self.watchers -= stream.live().count();
        stream.unsynced.clear();
        for (watch_id, watcher) in &mut stream.watchers {
            if std::mem::replace(&mut watcher.state, WatcherState::Ended) == WatcherState::Synced {
                self.index.remove(&watcher.range, (id, *watch_id));
            }
        }
    }

    /// Delivers an applied revision, which must already be readable from history. Adds the streams
    /// with new work to `woken`.
    ///
    /// # Panics
    /// If the revision is not above the last one, because watchers would miss events.
    pub fn applied(&mut self, applied: &RevisionEvents, woken: &mut Vec<StreamId>) {
        assert!(
            applied.revision > self.revision,
            "revision {} was applied after {}",
            applied.revision,
            self.revision
        );
        self.unsync_late_watchers(woken);
        let revision = applied.revision;
        self.revision = revision;
        if self.index.is_empty() {
            return;
        }
        let mut hits: Vec<((StreamId, i64), usize)> = Vec::new();
        for (at, event) in applied.events.iter().enumerate() {
            let Some(kv) = &event.kv else { continue };
            hits.extend(self.index.matching(&kv.key).map(|watcher| (watcher, at)));
        }
        // Group the events by stream and watch ID, keeping their order.
        hits.sort_unstable();
        let mut memory = self.budget.as_ref().map(Budget::reservation);
        let bytes = applied.events.iter().map(delivery_bytes).sum();
        let fits = memory
            .as_mut()
            .is_none_or(|memory| memory.try_grow_to(bytes, Priority::High));
        let mut shared = SharedEvents::new(memory.map(Arc::new));
        for group in hits.chunk_by(|(watcher, _), (next_watcher, _)| watcher == next_watcher) {
            let ((stream_id, watch_id), _) = group[0];
            let Some(stream) = self.streams.get_mut(&stream_id) else {
                continue;
            };
            let Some(watcher) = stream.watchers.get_mut(&watch_id) else {
                continue;
            };
            if revision < watcher.start {
                continue;
            }
            let events: Vec<_> = group
                .iter()
                .filter(|(_, at)| watcher.wants(&applied.events[*at]))
                .map(|(_, at)| shared.of(&applied.events, *at))
                .collect();
            if events.is_empty() {
                continue;
            }
            let is_exempt = bytes <= WATCH_UNRESERVED_BYTES && stream.queue.bytes() == 0;
            if is_exempt || (fits && stream.queue.admits(&events)) {
                watcher.suppress_progress();
                stream
                    .queue
                    .push_events(watch_id, watcher, revision, events);
            } else {
                watcher.state = WatcherState::Unsynced(revision);
                stream.unsynced.insert(watcher.serial, watch_id);
                self.index.remove(&watcher.range, (stream_id, watch_id));
            }
            if woken.last() != Some(&stream_id) {
                woken.push(stream_id);
            }
        }
    }

    /// Makes the watchers whose events may not have been collected read them from history.
    fn unsync_late_watchers(&mut self, woken: &mut Vec<StreamId>) {
        for (id, watch_id) in self.interests.take_late() {
            let Some(stream) = self.streams.get_mut(&id) else {
                continue;
            };
            let Some(watcher) = stream.watchers.get_mut(&watch_id) else {
                continue;
            };
            self.interests.insert((id, watch_id), watcher);
            if watcher.state == WatcherState::Synced {
                self.index.remove(&watcher.range, (id, watch_id));
                watcher.state = WatcherState::Unsynced(watcher.start.max(self.revision + 1));
                stream.unsynced.insert(watcher.serial, watch_id);
                woken.push(id);
            }
        }
    }

    /// Handles a jump to `revision` after data loss; everything below it is compacted. Synced
    /// watchers continue. One that starts at a skipped revision has seen discarded writes, so it
    /// becomes unsynced and then fails as compacted. Adds the streams of those to `woken`.
    pub fn jumped(&mut self, revision: i64, woken: &mut Vec<StreamId>) {
        let next = self.revision + 1;
        self.revision = revision;
        for (id, stream) in &mut self.streams {
            for (watch_id, watcher) in &mut stream.watchers {
                let lost = watcher.start > next && watcher.start <= revision;
                if lost && watcher.state == WatcherState::Synced {
                    self.index.remove(&watcher.range, (*id, *watch_id));
                    watcher.state = WatcherState::Unsynced(watcher.start);
                    stream.unsynced.insert(watcher.serial, *watch_id);
                    woken.push(*id);
                }
            }
        }
    }

    /// Handles a snapshot at `revision` replacing the state. Watchers read what they missed from
    /// history, or fail as compacted. Adds all streams to `woken`.
    pub fn restored(&mut self, revision: i64, woken: &mut Vec<StreamId>) {
        self.restores += 1;
        let next = self.revision + 1;
        self.index = RangeIndex::default();
        self.revision = revision;
        for (id, stream) in &mut self.streams {
            woken.push(*id);
            for (watch_id, watcher) in &mut stream.watchers {
                if watcher.state != WatcherState::Synced {
                    continue;
                }
                let next = next.max(watcher.start);
                if next > revision {
                    self.index.insert(&watcher.range, (*id, *watch_id));
                } else {
                    watcher.state = WatcherState::Unsynced(next);
                    stream.unsynced.insert(watcher.serial, *watch_id);
                }
            }
        }
    }

    /// Takes the stream's next item to send. It exceeds `max_bytes` only with a single revision.
    pub fn take(&mut self, id: StreamId, max_bytes: usize) -> Option<Item> {
        self.streams.get_mut(&id)?.take(max_bytes)
    }

    /// Drops the stream's queued events. Their watchers read them from history instead.
    pub fn rewind(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id) else {
            return;
        };
        for watch_id in stream.rewind() {
            let range = &stream.watchers[&watch_id].range;
            self.index.remove(range, (id, watch_id));
        }
    }

    /// Plans another read of the events of `item`, which must have a single revision. Returns
    /// `None` if its watcher is gone.
    #[must_use]
    pub fn plan_again(&self, id: StreamId, item: &Item) -> Option<ReadPlan> {
        let stream = self.streams.get(&id)?;
        let watcher = stream.watchers.get(&item.watch_id)?;
        if watcher.serial != item.serial {
            return None;
        }
        let revision = item.events().first()?.revision();
        let reader = Watcher {
            state: WatcherState::Unsynced(revision),
            ..watcher.clone()
        };
        let plan = ReadPlan::new(id, self.restores, stream.rewinds, vec![reader], revision);
        Some(plan)
    }

    /// Whether the stream's queue has space, so that it may accept another request.
    #[must_use]
    pub fn has_capacity(&self, id: StreamId) -> bool {
        self.streams
            .get(&id)
            .is_some_and(|stream| stream.queue.accepts_requests())
    }

    /// Plans a history read if the stream has unsynced watchers and its queue is nearly empty. A
    /// stream has at most one outstanding plan.
    pub fn plan(&mut self, id: StreamId) -> Option<ReadPlan> {
        let to = self.revision;
        let stream = self.streams.get_mut(&id)?;
        let is_being_replaced = stream.replaced == Some(self.restores);
        if stream.reading || stream.unsynced.is_empty() || is_being_replaced {
            return None;
        }
        if stream.queue.bytes() > WATCH_QUEUE_LOW_BYTES {
            return None;
        }
        stream.reading = true;
        let readers = stream
            .unsynced
            .values()
            .map(|id| stream.watchers[id].clone());
        let plan = ReadPlan::new(id, self.restores, stream.rewinds, readers.collect(), to);
        Some(plan)
    }

    /// Handles the result of a planned read. If a snapshot is replacing the history, the next plan
    /// waits for it. After a storage failure the caller must close the stream.
    pub fn complete_read(&mut self, plan: &ReadPlan, read: Result<Deliveries, HistoryError>) {
        let Some(stream) = self.streams.get_mut(&plan.stream) else {
            return;
        };
        stream.reading = false;
        if plan.rewinds != stream.rewinds {
            return;
        }
        match read {
            Ok(Deliveries { covered, events }) => {
                for (serial, events) in events {
                    stream.deliver(serial, covered, events);
                }
                self.sync(plan, covered);
            }
            Err(HistoryError::Compacted { compacted }) => {
                self.watchers -= stream.end_below(compacted, |_| true);
            }
            // A revision cannot be delivered in part. Clients recover from a compaction by listing.
            Err(HistoryError::TooLarge { revision }) => {
                let largest = plan.largest_readers();
                self.watchers -= stream.end_below(revision + 1, |serial| largest.contains(&serial));
            }
            Err(HistoryError::Replaced) => stream.replaced = Some(plan.restores),
            Err(HistoryError::Storage(_)) => {}
        }
    }

    /// Advances the plan's watchers past `covered`, and marks those that have caught up as synced.
    fn sync(&mut self, plan: &ReadPlan, covered: i64) {
        let revision = self.revision;
        let Some(stream) = self.streams.get_mut(&plan.stream) else {
            return;
        };
        let unsynced = std::mem::take(&mut stream.unsynced);
        for (serial, watch_id) in unsynced {
            let Some(watcher) = stream.watchers.get_mut(&watch_id) else {
                continue;
            };
            let WatcherState::Unsynced(next) = watcher.state else {
                continue;
            };
            // A watcher created after the plan was not covered by the read.
            let next = if plan.covers(serial) {
                next.max(covered + 1)
            } else {
                next
            };
            if next > revision {
                watcher.state = WatcherState::Synced;
                self.index.insert(&watcher.range, (plan.stream, watch_id));
            } else {
                watcher.state = WatcherState::Unsynced(next);
                stream.unsynced.insert(serial, watch_id);
            }
        }
    }
}

#[cfg(test)]
mod tests;
