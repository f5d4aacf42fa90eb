//! An event on its way to watchers. All watchers share one copy of the event and of its encoding.

use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use standby_interface::budget::Reservation;

use crate::pb::mvccpb::Event;
use crate::pb::mvccpb::event::EventType;

/// The field number of `WatchResponse.events`.
const EVENTS_FIELD: u32 = 11;

/// A queued event.
#[derive(Debug)]
pub struct SharedEvent {
    event: Event,
    /// The event as a field of a response, without and with `prev_kv`.
    encoded: [OnceLock<Bytes>; 2],
    /// Covers the events that were read or applied together, until all are sent.
    _memory: Option<Arc<Reservation>>,
}

impl SharedEvent {
    /// Wraps `event`, which `memory` covers.
    #[must_use]
    pub fn new(event: Event, memory: Option<Arc<Reservation>>) -> Arc<Self> {
        Arc::new(Self {
            event,
            encoded: Default::default(),
            _memory: memory,
        })
    }

    /// The event's revision.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.kv.as_ref().map_or(0, |kv| kv.mod_revision)
    }

    /// The event as a field of a response, with the key's previous version if that is wanted.
    pub(super) fn encoded(&self, wants_previous: bool) -> &Bytes {
        // A transaction can delete a key and put it again, because etcd misses the overlap with an
        // open-ended deletion. That put creates the key, so it has no previous version.
        let creates = self.r#type == EventType::Put as i32
            && self
                .kv
                .as_ref()
                .is_some_and(|kv| kv.create_revision == kv.mod_revision);
        let previous = self.prev_kv.as_ref().filter(|_| wants_previous && !creates);
        self.encoded[usize::from(previous.is_some())].get_or_init(|| {
            let event = Event {
                r#type: self.r#type,
                kv: self.kv.clone(),
                prev_kv: previous.cloned(),
            };
            let mut field =
                Vec::with_capacity(prost::encoding::message::encoded_len(EVENTS_FIELD, &event));
            prost::encoding::message::encode(EVENTS_FIELD, &event, &mut field);
            field.into()
        })
    }
}

impl Deref for SharedEvent {
    type Target = Event;

    fn deref(&self) -> &Event {
        &self.event
    }
}

impl PartialEq for SharedEvent {
    fn eq(&self, other: &Self) -> bool {
        self.event == other.event
    }
}

/// One revision's events, each copied on first use.
pub(super) struct SharedEvents {
    events: Vec<Option<Arc<SharedEvent>>>,
    memory: Option<Arc<Reservation>>,
}

impl SharedEvents {
    pub const fn new(memory: Option<Arc<Reservation>>) -> Self {
        Self {
            events: Vec::new(),
            memory,
        }
    }

    /// Returns the shared copy of `events[at]`.
    pub fn of(&mut self, events: &[Event], at: usize) -> Arc<SharedEvent> {
        self.events.resize(events.len(), None);
        let share = || SharedEvent::new(events[at].clone(), self.memory.clone());
        Arc::clone(self.events[at].get_or_insert_with(share))
    }
}
