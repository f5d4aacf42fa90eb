//! A watch stream's send queue. Events, progress notifications and create and cancel responses
//! share it, so that a progress notification never overtakes an event.
//!
//! A revision is split across responses only if the client asked for fragments.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use standby_interface::budget::{Priority, Reservation};

use super::event::SharedEvent;
use super::watcher::{EventOptions, Serial, Watcher};
use crate::limits::{
    MEMORY_EVENT_BYTES, WATCH_QUEUE_BYTES, WATCH_REORDER_ITEMS_MIN, WATCH_REPLIES_MAX,
    WATCH_RESPONSE_BYTES,
};
use crate::pb::mvccpb::Event;

/// The watch ID of a response that belongs to no watch: a rejected create, or stream-wide progress.
pub const NO_WATCH: i64 = -1;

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
    Events(EventOptions, Vec<Arc<SharedEvent>>),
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
    /// The watcher that its events are for.
    pub(super) serial: Serial,
}

/// The events of an item that [`Queue::drop_events`] removed.
pub(super) struct DroppedEvents {
    pub watch_id: i64,
    pub serial: Serial,
    pub first_revision: i64,
}

/// Memory charged for an item in addition to its events.
const ITEM_BYTES: usize = 128;
/// The items that an empty queue keeps space for.
const ITEMS_KEPT: usize = 16;
/// Charged for an event in addition to its keys and values. It also covers the encoding of the
/// other fields, so that limits hold on the wire.
const EVENT_BYTES: usize = 128;

/// Approximate size of the events in memory.
#[must_use]
pub fn size_of_events(events: &[Arc<SharedEvent>]) -> usize {
    events.iter().map(|event| size_of_event(event)).sum()
}

/// Approximate size of an event in memory.
#[must_use]
pub fn size_of_event(event: &Event) -> usize {
    let pair = |kv: &crate::pb::mvccpb::KeyValue| kv.key.len() + kv.value.len();
    EVENT_BYTES + event.kv.as_ref().map_or(0, pair) + event.prev_kv.as_ref().map_or(0, pair)
}

/// Approximate memory that an event takes on its way to watchers, including its encoding.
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
            serial: 0,
        }
    }

    /// Its approximate size in memory, which is more than its encoding.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Its events; none if it is another kind of response.
    #[must_use]
    pub fn events(&self) -> &[Arc<SharedEvent>] {
        match &self.kind {
            ItemKind::Events(_, events) => events,
            _ => &[],
        }
    }

    const fn has_events(&self) -> bool {
        matches!(self.kind, ItemKind::Events(..))
    }

    /// Splits off as many leading revisions as fit in `max_bytes`, but at least one. Returns `None`
    /// if that would be the whole item.
    fn split_front(&mut self, max_bytes: usize) -> Option<Self> {
        let ItemKind::Events(options, events) = &mut self.kind else {
            return None;
        };
        let mut count = 0;
        let mut bytes = 0;
        for revision in events.chunk_by(|one, next| one.revision() == next.revision()) {
            let more = size_of_events(revision);
            if count > 0 && ITEM_BYTES + bytes + more > max_bytes {
                let front: Vec<_> = events.drain(..count).collect();
                self.bytes -= bytes;
                return Some(Self {
                    watch_id: self.watch_id,
                    revision: front[count - 1].revision(),
                    kind: ItemKind::Events(*options, front),
                    bytes: ITEM_BYTES + bytes,
                    serial: self.serial,
                });
            }
            count += revision.len();
            bytes += more;
        }
        None
    }
}

/// The queue of one stream.
#[derive(Debug, Default)]
pub struct Queue {
    items: VecDeque<Item>,
    /// The number of items that were removed from the front. It turns a position into an index.
    popped: usize,
    /// The position of each watcher's latest item, if only other watchers' events follow it. The last
    /// item is not listed, so a stream with one watcher never uses this.
    open_items: HashMap<Serial, usize>,
    bytes: usize,
    events: usize,
    /// The number of items without events, which no eviction frees.
    replies: usize,
    /// Covers the memory that belongs to this stream alone. The events are shared with other
    /// streams, and have their own reservation.
    memory: Option<Reservation>,
    /// Whether the stream converts, and so copies, the events that it sends.
    copies_events: bool,
}

impl Queue {
    /// Creates a queue that accounts for its memory.
    pub fn within(memory: Option<Reservation>, copies_events: bool) -> Self {
        Self {
            memory,
            copies_events,
            ..Self::default()
        }
    }

    /// The memory that belongs to this stream alone, for a queue of `items` that have `events` and
    /// a size of `bytes` in total.
    fn own_bytes(&self, items: usize, events: usize, bytes: usize) -> u64 {
        let pointers = events * size_of::<Arc<SharedEvent>>();
        let copies = if self.copies_events { 2 * bytes } else { 0 };
        (items * ITEM_BYTES + pointers + copies) as u64
    }

    /// Resizes the reservation to what the queue holds now.
    fn account(&mut self) {
        let bytes = self.own_bytes(self.items.len(), self.events, self.bytes);
        if let Some(memory) = &mut self.memory {
            memory.resize(bytes);
        }
    }

    /// Appends an item without events.
    pub fn push(&mut self, item: Item) {
        self.bytes += item.bytes;
        self.replies += 1;
        self.open_items.clear();
        self.items.push_back(item);
        self.account();
    }

    /// Reserves the memory for one more item with the live `events`, and returns whether they fit.
    pub fn admits(&mut self, events: &[Arc<SharedEvent>]) -> bool {
        let bytes = size_of_events(events);
        if !self.has_capacity(bytes) {
            return false;
        }
        let items = self.items.len() + 1;
        let own_bytes = self.own_bytes(items, self.events + events.len(), self.bytes + bytes);
        let memory = self.memory.as_mut();
        memory.is_none_or(|memory| memory.try_grow_to(own_bytes, Priority::High))
    }

    /// Appends one watcher's events up to and including `revision`. They are merged into that
    /// watcher's latest item if it is small, so a slightly slow client gets fewer, larger responses.
    /// In a long queue, they may pass other watchers' events that way, but no progress notification or
    /// other reply.
    pub(super) fn push_events(
        &mut self,
        watch_id: i64,
        watcher: &Watcher,
        revision: i64,
        events: Vec<Arc<SharedEvent>>,
    ) {
        let bytes = size_of_events(&events);
        self.bytes += bytes;
        self.events += events.len();
        if let Some(last) = self.open_item(watcher.serial)
            && let ItemKind::Events(_, queued) = &mut last.kind
            && last.bytes + bytes <= WATCH_RESPONSE_BYTES
        {
            last.revision = revision;
            last.bytes += bytes;
            queued.extend(events);
        } else {
            if let Some(last) = self.items.back().filter(|last| last.has_events()) {
                let position = self.popped + self.items.len() - 1;
                self.open_items.insert(last.serial, position);
            }
            self.bytes += ITEM_BYTES;
            self.items.push_back(Item {
                watch_id,
                revision,
                kind: ItemKind::Events(watcher.options, events),
                bytes: bytes + ITEM_BYTES,
                serial: watcher.serial,
            });
        }
        self.account();
    }

    /// The latest item of a watcher, if further events may join it.
    fn open_item(&mut self, serial: Serial) -> Option<&mut Item> {
        let last = self.items.back()?;
        if last.serial == serial && last.has_events() {
            return self.items.back_mut();
        }
        if self.items.len() < WATCH_REORDER_ITEMS_MIN {
            return None;
        }
        let position = self.open_items.get(&serial)?;
        self.items.get_mut(position.checked_sub(self.popped)?)
    }

    /// Removes the next item to send. It exceeds `max_bytes` only if it has a single revision.
    pub fn pop(&mut self, max_bytes: usize) -> Option<Item> {
        let first = self.items.front_mut()?;
        let item = if first.bytes > max_bytes
            && let Some(front) = first.split_front(max_bytes)
        {
            // The split has made two items of one.
            self.bytes += ITEM_BYTES;
            front
        } else {
            if self.open_items.get(&first.serial) == Some(&self.popped) {
                self.open_items.remove(&first.serial);
            }
            self.popped += 1;
            self.items.pop_front()?
        };
        self.bytes -= item.bytes;
        self.events -= item.events().len();
        if !item.has_events() {
            self.replies -= 1;
        }
        if self.items.is_empty() {
            self.items.shrink_to(ITEMS_KEPT);
            self.open_items.shrink_to(ITEMS_KEPT);
        }
        self.account();
        Some(item)
    }

    /// Removes all events, and the progress notifications that would now overtake them.
    pub(super) fn drop_events(&mut self) -> Vec<DroppedEvents> {
        if self.events == 0 {
            return Vec::new();
        }
        let describe = |item: &Item| {
            Some(DroppedEvents {
                watch_id: item.watch_id,
                serial: item.serial,
                first_revision: item.events().first()?.revision(),
            })
        };
        let dropped = self.items.iter().filter_map(describe).collect();
        self.items
            .retain(|item| !matches!(item.kind, ItemKind::Events(..) | ItemKind::Progress));
        self.items.shrink_to_fit();
        self.open_items = HashMap::new();
        self.replies = self.items.len();
        self.bytes = self.replies * ITEM_BYTES;
        self.events = 0;
        self.account();
        dropped
    }

    pub(super) fn items(&self) -> impl Iterator<Item = &Item> {
        self.items.iter()
    }

    pub(super) fn events(&self) -> usize {
        self.events
    }

    /// Approximate size of the queued items in memory.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the reply to another request fits.
    #[must_use]
    pub fn accepts_requests(&self) -> bool {
        self.replies < WATCH_REPLIES_MAX && self.has_capacity(0)
    }

    /// Whether `bytes` more fit in the queue. An empty queue accepts any size.
    #[must_use]
    pub fn has_capacity(&self, bytes: usize) -> bool {
        self.items.is_empty() || self.bytes + bytes <= WATCH_QUEUE_BYTES
    }
}
