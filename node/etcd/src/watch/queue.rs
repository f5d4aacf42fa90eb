//! A watch stream's send queue. Events, progress notifications and create and cancel responses
//! share it, so that a progress notification never overtakes an event.
//!
//! A revision is split across responses only if the client asked for fragments.

use std::collections::VecDeque;
use std::sync::Arc;

use prost::Message as _;

use crate::limits::{
    MEMORY_EVENT_BYTES, WATCH_FRAGMENT_BYTES, WATCH_QUEUE_BYTES, WATCH_RESPONSE_BYTES,
};
use crate::pb::etcdserverpb::{ResponseHeader, WatchResponse};
use crate::pb::mvccpb::Event;
use crate::pb::mvccpb::event::EventType;

/// The watch ID of a response that belongs to no watch: a rejected create, or stream-wide progress.
pub const NO_WATCH: i64 = -1;

/// A watcher's options for event delivery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventOptions {
    /// Include each key's previous version.
    pub prev_kv: bool,
    /// Split large responses into fragments.
    pub fragment: bool,
}

/// The content of a queued item.
#[derive(Clone, Debug, PartialEq)]
pub enum ItemKind {
    /// The watch was created.
    Created,
    /// The create request was rejected for this reason.
    Rejected(&'static str),
    /// The watch was canceled at the client's request.
    Canceled,
    /// The watch ended because events it needed were compacted at this revision.
    Compacted(i64),
    /// All events up to the item's revision were sent.
    Progress,
    /// Events of one or more whole revisions.
    Events(EventOptions, Vec<Arc<Event>>),
}

/// A queued response.
#[derive(Clone, Debug, PartialEq)]
pub struct Item {
    /// The watch it belongs to.
    pub watch_id: i64,
    /// The header's revision.
    pub revision: i64,
    /// Its content.
    pub kind: ItemKind,
    /// Its approximate size in memory.
    bytes: usize,
}

/// Memory charged for an item in addition to its events.
const ITEM_BYTES: usize = 128;
/// Charged for an event in addition to its keys and values. It also covers the encoding of the
/// other fields, so that limits hold on the wire.
const EVENT_BYTES: usize = 128;

/// Approximate size of the events in memory.
#[must_use]
pub fn size_of_events(events: &[Arc<Event>]) -> usize {
    events.iter().map(|event| size_of_event(event)).sum()
}

/// Approximate size of an event in memory.
#[must_use]
pub fn size_of_event(event: &Event) -> usize {
    let pair = |kv: &crate::pb::mvccpb::KeyValue| kv.key.len() + kv.value.len();
    EVENT_BYTES + event.kv.as_ref().map_or(0, pair) + event.prev_kv.as_ref().map_or(0, pair)
}

/// Approximate memory that an event takes on its way to one stream, including its encoding.
#[must_use]
pub fn delivery_bytes(event: &Event) -> u64 {
    2 * size_of_event(event) as u64 + MEMORY_EVENT_BYTES
}

impl Item {
    /// Creates an item without events.
    #[must_use]
    pub fn plain(watch_id: i64, revision: i64, kind: ItemKind) -> Self {
        Self {
            watch_id,
            revision,
            kind,
            bytes: ITEM_BYTES,
        }
    }

    /// Converts the item to a response. `header` supplies everything but the revision.
    #[must_use]
    pub fn into_response(self, header: ResponseHeader) -> WatchResponse {
        let mut response = WatchResponse {
            header: Some(ResponseHeader {
                revision: self.revision,
                ..header
            }),
            watch_id: self.watch_id,
            ..WatchResponse::default()
        };
        match self.kind {
            ItemKind::Created => response.created = true,
            ItemKind::Rejected(reason) => {
                response.created = true;
                response.canceled = true;
                reason.clone_into(&mut response.cancel_reason);
            }
            ItemKind::Canceled => response.canceled = true,
            ItemKind::Compacted(at) => {
                response.canceled = true;
                response.compact_revision = at;
            }
            ItemKind::Progress => {}
            ItemKind::Events(options, events) => {
                response.events = events
                    .iter()
                    .map(|event| apply_options(event, options))
                    .collect();
            }
        }
        response
    }

    /// Whether the watcher asked for large responses to be fragmented.
    #[must_use]
    pub fn fragments(&self) -> bool {
        matches!(
            self.kind,
            ItemKind::Events(EventOptions { fragment: true, .. }, _)
        )
    }
}

fn apply_options(event: &Event, options: EventOptions) -> Event {
    // A transaction can delete a key and put it again, because etcd misses the overlap with an
    // open-ended deletion. That put creates the key, so it has no previous version.
    let creates = event.r#type == EventType::Put as i32
        && event
            .kv
            .as_ref()
            .is_some_and(|kv| kv.create_revision == kv.mod_revision);
    let prev_kv = event
        .prev_kv
        .as_ref()
        .filter(|_| options.prev_kv && !creates)
        .cloned();
    Event {
        r#type: event.r#type,
        kv: event.kv.clone(),
        prev_kv,
    }
}

/// Splits a response between events into fragments below `limit_bytes` where possible. All but the
/// last have `fragment` set.
#[must_use]
pub fn fragments(mut response: WatchResponse, limit_bytes: usize) -> Vec<WatchResponse> {
    if response.events.len() < 2 || response.encoded_len() < limit_bytes {
        return vec![response];
    }
    let events = std::mem::take(&mut response.events);
    let empty_bytes = response.encoded_len();
    let mut parts = Vec::new();
    let mut part = WatchResponse {
        fragment: true,
        ..response.clone()
    };
    let mut part_bytes = empty_bytes;
    for event in events {
        let event_bytes = event.encoded_len() + EVENT_FRAME_BYTES;
        if !part.events.is_empty() && part_bytes + event_bytes >= limit_bytes {
            parts.push(part);
            part = WatchResponse {
                fragment: true,
                ..response.clone()
            };
            part_bytes = empty_bytes;
        }
        part_bytes += event_bytes;
        part.events.push(event);
    }
    part.fragment = false;
    parts.push(part);
    parts
}

/// Upper bound of the protobuf tag and length that precede an event.
const EVENT_FRAME_BYTES: usize = 6;

/// The queue of one stream.
#[derive(Debug, Default)]
pub struct Queue {
    items: VecDeque<Item>,
    bytes: usize,
}

impl Queue {
    /// Appends an item.
    pub fn push(&mut self, item: Item) {
        self.bytes += item.bytes;
        self.items.push_back(item);
    }

    /// Appends one watcher's events up to and including `revision`. They are merged into the last
    /// item if it is small and for the same watcher, so a slightly slow client gets fewer, larger
    /// responses.
    pub fn push_events(
        &mut self,
        watch_id: i64,
        revision: i64,
        options: EventOptions,
        events: Vec<Arc<Event>>,
    ) {
        let bytes = size_of_events(&events);
        self.bytes += bytes;
        if let Some(Item {
            watch_id: last,
            revision: at,
            kind: ItemKind::Events(queued_options, queued),
            bytes: item_bytes,
        }) = self.items.back_mut()
            && *last == watch_id
            && *queued_options == options
            && *item_bytes + bytes <= WATCH_RESPONSE_BYTES
        {
            *at = revision;
            *item_bytes += bytes;
            queued.extend(events);
            return;
        }
        self.bytes += ITEM_BYTES;
        let bytes = bytes + ITEM_BYTES;
        self.items.push_back(Item {
            watch_id,
            revision,
            kind: ItemKind::Events(options, events),
            bytes,
        });
    }

    /// Removes the next item to send.
    pub fn pop(&mut self) -> Option<Item> {
        let item = self.items.pop_front()?;
        self.bytes -= item.bytes;
        Some(item)
    }

    /// Approximate size of the queued items in memory.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether `bytes` more fit in the queue. An empty queue accepts any size.
    #[must_use]
    pub fn has_capacity(&self, bytes: usize) -> bool {
        self.items.is_empty() || self.bytes + bytes <= WATCH_QUEUE_BYTES
    }
}

/// Converts an item to one response, or to fragments if its watcher asked for them.
#[must_use]
pub fn responses(item: Item, header: ResponseHeader) -> Vec<WatchResponse> {
    let fragmented = item.fragments();
    let response = item.into_response(header);
    if fragmented {
        fragments(response, WATCH_FRAGMENT_BYTES)
    } else {
        vec![response]
    }
}
