//! A harness for the watch core: one stream over an in-memory history, with responses rendered as
//! short lines.

use crate::watch::history::KeyFilter as _;
use std::sync::Arc;

use bytes::Bytes;

use crate::pb::etcdserverpb::{WatchCreateRequest, WatchResponse};
use crate::pb::mvccpb::event::EventType;
use crate::pb::mvccpb::{Event, KeyValue};
use crate::watch::SharedEvent;
use crate::watch::core::WatchCore;
use crate::watch::history::{HistoryChunk, HistoryError, Interest, RevisionEvents};
use crate::watch::queue::{Item, ItemKind};
use crate::watch::stream::StreamId;

/// A put of `key` at `revision` over an older version.
pub fn put(key: &str, revision: i64) -> Event {
    let kv = |mod_revision| KeyValue {
        key: Bytes::copy_from_slice(key.as_bytes()),
        create_revision: 1,
        mod_revision,
        value: Bytes::from(mod_revision.to_string()),
        ..KeyValue::default()
    };
    Event {
        r#type: EventType::Put.into(),
        kv: Some(kv(revision)),
        prev_kv: Some(kv(1)),
    }
}

/// A deletion of `key` at `revision`.
pub fn delete(key: &str, revision: i64) -> Event {
    let mut event = put(key, revision);
    event.r#type = EventType::Delete.into();
    event
}

/// An in-memory history.
#[derive(Clone, Debug, Default)]
pub struct MemoryHistory {
    pub revisions: Vec<RevisionEvents>,
    pub compacted: i64,
}

impl MemoryHistory {
    /// Like [`crate::state::ReadView::read_history`], with the limit counted in events.
    pub fn read(
        &self,
        from: i64,
        to: i64,
        want: &dyn Fn(&Bytes) -> Interest,
        limit_events: usize,
    ) -> Result<HistoryChunk, HistoryError> {
        if from < self.compacted {
            return Err(HistoryError::Compacted {
                compacted: self.compacted,
            });
        }
        let mut chunk = HistoryChunk {
            revisions: Vec::new(),
            covered: to,
        };
        let mut gathered = 0;
        for past in self
            .revisions
            .iter()
            .filter(|past| (from..=to).contains(&past.revision))
        {
            if gathered >= limit_events {
                chunk.covered = past.revision - 1;
                break;
            }
            let wanted = |event: &&Event| want(&event.kv.as_ref().unwrap().key) != Interest::Skip;
            let events: Vec<Event> = past.events.iter().filter(wanted).cloned().collect();
            gathered += events.len();
            if !events.is_empty() {
                chunk.revisions.push(RevisionEvents {
                    revision: past.revision,
                    events,
                });
            }
        }
        Ok(chunk)
    }
}

/// A core with one stream over a history.
pub struct Harness {
    pub core: WatchCore,
    pub stream: StreamId,
    pub history: MemoryHistory,
}

impl Harness {
    /// Starts at revision 1, like an empty store.
    pub fn new() -> Self {
        let mut core = WatchCore::new(1);
        let stream = core.open(false, None);
        Self {
            core,
            stream,
            history: MemoryHistory::default(),
        }
    }

    /// Applies the next revision, which puts each of `keys`, or deletes it if written as `-key`.
    pub fn apply(&mut self, keys: &str) {
        let applied = self.next_revision(keys);
        self.core.applied(&applied, &mut Vec::new());
    }

    /// Like `apply`, but without events, as when they do not fit in memory.
    pub fn apply_without_events(&mut self, keys: &str) {
        let mut applied = self.next_revision(keys);
        for event in applied.events.drain(..) {
            self.core.omit(&event.kv.unwrap().key);
        }
        self.core.applied(&applied, &mut Vec::new());
    }

    fn next_revision(&mut self, keys: &str) -> RevisionEvents {
        let revision = self.core.revision() + 1;
        let events = keys
            .split_whitespace()
            .map(|key| match key.strip_prefix('-') {
                Some(key) => delete(key, revision),
                None => put(key, revision),
            })
            .collect();
        let applied = RevisionEvents { revision, events };
        self.history.revisions.push(applied.clone());
        applied
    }

    /// Jumps to `revision` and compacts everything below it.
    pub fn jump(&mut self, revision: i64) {
        self.history.compacted = revision;
        self.core.jumped(revision, &mut Vec::new());
    }

    /// Creates a watch on the range from `key` to `end`.
    pub fn create(&mut self, key: &'static str, end: &'static str, start: i64) {
        self.create_as(&WatchCreateRequest {
            key: key.into(),
            range_end: end.into(),
            start_revision: start,
            ..WatchCreateRequest::default()
        });
    }

    /// Creates a watch from a full request.
    pub fn create_as(&mut self, request: &WatchCreateRequest) {
        self.core.create(self.stream, request);
    }

    /// Performs one history read, if the stream needs one.
    pub fn read(&mut self, limit_events: usize) -> bool {
        self.read_after(limit_events, |_, _| {})
    }

    /// Like [`Self::read`], with `meanwhile` between planning and reading.
    pub fn read_after(
        &mut self,
        limit_events: usize,
        meanwhile: fn(&mut WatchCore, StreamId),
    ) -> bool {
        let Some(plan) = self.core.plan(self.stream) else {
            return false;
        };
        meanwhile(&mut self.core, self.stream);
        let want = |key: &Bytes| plan.interest(key);
        let read = self.history.read(plan.from, plan.to, &want, limit_events);
        let read = read.map(|chunk| plan.distribute(&chunk));
        self.core.complete_read(&plan, read);
        true
    }

    /// Reads history and takes responses until there are no more.
    pub fn drain(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        loop {
            while let Some(item) = self.core.take(self.stream, usize::MAX) {
                lines.push(line(&item));
            }
            if !self.read(2) {
                return lines;
            }
        }
    }
}

fn line(item: &Item) -> String {
    let id = item.watch_id;
    let at = item.revision;
    match &item.kind {
        ItemKind::Created => format!("{id} created @{at}"),
        ItemKind::Rejected(reason) => format!("{id} refused @{at}: {reason}"),
        ItemKind::Canceled => format!("{id} canceled @{at}"),
        ItemKind::Compacted(compacted) => format!("{id} compacted {compacted} @{at}"),
        ItemKind::Progress => format!("{id} progress @{at}"),
        ItemKind::Events(_, events) => {
            let events: Vec<String> = events.iter().map(short).collect();
            format!("{id} {} @{at}", events.join(" "))
        }
    }
}

fn short(event: &Arc<SharedEvent>) -> String {
    let kv = event.kv.as_ref().unwrap();
    let sign = if event.r#type == i32::from(EventType::Delete) {
        "-"
    } else {
        ""
    };
    format!(
        "{sign}{}:{}",
        std::str::from_utf8(&kv.key).unwrap(),
        kv.mod_revision
    )
}

/// The revisions of a response's events.
pub fn revisions(response: &WatchResponse) -> Vec<i64> {
    response
        .events
        .iter()
        .map(|event| event.kv.as_ref().unwrap().mod_revision)
        .collect()
}
