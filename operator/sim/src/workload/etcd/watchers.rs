//! Watch clients. Each watches a random node through the real watch hub, and resumes on another
//! node when its stream breaks. Across all of its streams it must see every event exactly once and
//! in order.

use bytes::Bytes;
use standby_etcd::limits::WATCH_HISTORY_BYTES;
use standby_etcd::pb::etcdserverpb::WatchCreateRequest;
use standby_etcd::pb::mvccpb::event::EventType;
use standby_etcd::watch::{Item, ItemKind, WatchStream};

use super::clients::{KEYS, key};
use super::{Etcd, EtcdEvent};
use crate::invariants::Invariant;
use crate::time::{MS, SECOND, Time};
use crate::world::{Event, ProcRef, World};

/// The node's side of a watch.
pub struct ServedWatch {
    /// Index of the watcher.
    pub watcher: usize,
    pub stream_number: u64,
    pub stream: WatchStream,
}

/// A watch client.
#[derive(Clone, Debug)]
pub struct Watcher {
    pub key: Bytes,
    /// The end of the range; empty for a single key.
    pub end: Bytes,
    /// The revision to resume from.
    pub next: i64,
    /// The process that serves the current stream.
    pub at: Option<ProcRef>,
    /// Identifies the current stream.
    pub stream_number: u64,
    /// Arrival time of the last response sent to this watcher.
    pub arrives: Time,
}

impl Watcher {
    fn covers(&self, key: &Bytes) -> bool {
        if self.end.is_empty() {
            *key == self.key
        } else {
            *key >= self.key && *key < self.end
        }
    }
}

/// One watcher for all keys and one for a single key.
pub fn watchers() -> Vec<Watcher> {
    let one = |key: Bytes, end: Bytes| Watcher {
        key,
        end,
        next: 1,
        at: None,
        stream_number: 0,
        arrives: 0,
    };
    vec![
        one(key(0), Bytes::from_static(b"l")),
        one(key(KEYS - 1), Bytes::new()),
    ]
}

impl World<Etcd> {
    /// Requests a progress notification, or opens a stream on a random node if there is none.
    /// Occasionally switches nodes anyway.
    pub(super) fn watcher_step(&mut self, which: usize) {
        let again = self.rng.between(SECOND, 20 * SECOND);
        self.schedule_etcd(again, EtcdEvent::Watcher(which));
        let at = self.workload.watchers[which]
            .at
            .filter(|proc| self.proc(*proc).is_some());
        let stays = at.is_some() && !self.rng.permille(100);
        if stays {
            return self.request_progress(which);
        }
        let Some(to) = self.any_node() else { return };
        let (Some(host), site) = (
            self.proc(to).map(|process| process.host),
            self.client_site(),
        ) else {
            return;
        };
        if self.net.reaches(site, host) {
            self.watch(which, to);
        }
    }

    /// Opens a watch stream on `to`.
    fn watch(&mut self, which: usize, to: ProcRef) {
        let watcher = &mut self.workload.watchers[which];
        watcher.stream_number += 1;
        watcher.at = Some(to);
        let stream_number = watcher.stream_number;
        let next = watcher.next;
        let request = WatchCreateRequest {
            key: watcher.key.clone(),
            range_end: watcher.end.clone(),
            start_revision: next,
            ..WatchCreateRequest::default()
        };
        let Some(process) = self.proc_mut(to) else {
            return;
        };
        process
            .server
            .watches
            .retain(|served| served.watcher != which);
        let stream = process.server.hub.open();
        stream.create(&request);
        process.server.watches.push(ServedWatch {
            watcher: which,
            stream_number,
            stream,
        });
        self.report.watches += 1;
        self.pump_watches(to);
    }

    fn request_progress(&mut self, which: usize) {
        let Some(to) = self.workload.watchers[which].at else {
            return;
        };
        let now = self.now;
        let Some(process) = self
            .proc_mut(to)
            .filter(|process| process.paused_until <= now)
        else {
            return;
        };
        if let Some(served) = process
            .server
            .watches
            .iter()
            .find(|served| served.watcher == which)
        {
            served.stream.progress();
        }
        self.pump_watches(to);
    }

    /// Sends the pending responses of all watch streams on `proc`.
    pub(super) fn pump_watches(&mut self, proc: ProcRef) {
        let mut items = Vec::new();
        let Some(process) = self.proc(proc) else {
            return;
        };
        for served in &process.server.watches {
            loop {
                if let Some(item) = served.stream.take() {
                    items.push((served.watcher, served.stream_number, item));
                } else if let Some(plan) = served.stream.plan() {
                    let read = process.server.view.read_history(
                        plan.from,
                        plan.to,
                        &plan,
                        WATCH_HISTORY_BYTES,
                    );
                    served.stream.complete_read(&plan, read);
                } else {
                    break;
                }
            }
        }
        let host = process.host;
        let site = self.client_site();
        for (which, stream_number, item) in items {
            let latency = self.net.latency(host, site, &mut self.rng);
            let watcher = &mut self.workload.watchers[which];
            if watcher.stream_number != stream_number {
                continue;
            }
            if self.net.is_blocked(host, site) {
                // The stream breaks, and the watcher will resume on another node.
                watcher.at = None;
                watcher.stream_number += 1;
                continue;
            }
            watcher.arrives = watcher.arrives.max(self.now + latency);
            let at = watcher.arrives;
            self.schedule_at(
                at,
                Event::Workload(EtcdEvent::WatchResponse(
                    which,
                    stream_number,
                    Box::new(item),
                )),
            );
        }
    }

    /// Delivers a watch response.
    pub(super) fn on_watch_response(&mut self, which: usize, stream_number: u64, item: Item) {
        let watcher = self.workload.watchers[which].clone();
        if watcher.stream_number != stream_number {
            return;
        }
        match item.kind {
            ItemKind::Created | ItemKind::Canceled => {}
            ItemKind::Rejected(reason) => self.violated(
                Invariant::WatchDelivery,
                format!("watcher {which}: rejected: {reason}"),
            ),
            ItemKind::Compacted(at) => {
                if watcher.next >= self.workload.checker.model.compacted.max(2) {
                    let text = format!(
                        "watcher {which} at revision {} was canceled by a compaction at {at}",
                        watcher.next
                    );
                    self.violated(Invariant::WatchDelivery, text);
                }
                self.report.watches_compacted += 1;
                let watcher = &mut self.workload.watchers[which];
                watcher.next = watcher.next.max(at);
                watcher.at = None;
                watcher.stream_number += 1;
                self.schedule_etcd(MS, EtcdEvent::Watcher(which));
            }
            ItemKind::Progress => self.check_watch_events(which, &watcher, &[], item.revision),
            ItemKind::Events(_, events) => {
                let seen: Vec<(i64, Bytes, bool)> = events
                    .iter()
                    .filter_map(|event| {
                        let kv = event.kv.as_ref()?;
                        let put = event.r#type == EventType::Put as i32;
                        Some((kv.mod_revision, kv.key.clone(), put))
                    })
                    .collect();
                let last = seen.last().map_or(0, |(revision, ..)| *revision);
                self.report.events_watched += seen.len() as u64;
                self.check_watch_events(which, &watcher, &seen, last);
            }
        }
    }

    /// Checks that a watcher of all keys has seen every event, at the end of a run.
    pub(super) fn check_watchers_are_done(&self) {
        for (at, watcher) in self.workload.watchers.iter().enumerate() {
            let model = &self.workload.checker.model;
            let unseen = model.events_between(watcher.next, i64::MAX).count();
            let served = watcher.at.is_some_and(|proc| self.proc(proc).is_some());
            if served && watcher.end.len() == 1 && unseen > 0 {
                let text = format!(
                    "watcher {at} is missing {unseen} events from revision {} on",
                    watcher.next
                );
                self.violated(Invariant::WatchDelivery, text);
            }
        }
    }

    /// Checks that `seen` is exactly what the watcher had left to see up to revision `through`.
    fn check_watch_events(
        &mut self,
        which: usize,
        watcher: &Watcher,
        seen: &[(i64, Bytes, bool)],
        through: i64,
    ) {
        let expected: Vec<(i64, Bytes, bool)> = self
            .workload
            .checker
            .model
            .events_between(watcher.next, through)
            .filter(|(_, key, _)| watcher.covers(key))
            .cloned()
            .collect();
        if expected != seen {
            let text = format!(
                "watcher {which}, revisions {} to {through}: expected {expected:?}, received {seen:?}",
                watcher.next
            );
            self.violated(Invariant::WatchDelivery, text);
        }
        let watcher = &mut self.workload.watchers[which];
        watcher.next = watcher.next.max(through + 1);
    }
}
