//! Kubernetes Events that a plan asks to have emitted.

use standby_api::reasons::{EventReason, EventType};

/// An Event on the `StandbyCluster`. Plans repeat it while its cause lasts; the controller emits it
/// again only when the message changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The Event's `reason`.
    pub reason: EventReason,
    /// The Event's `type`.
    pub kind: EventType,
    /// The Event's `message`.
    pub message: String,
}

impl Event {
    /// Creates an Event with the default type of `reason`.
    #[must_use]
    pub fn new(reason: EventReason, message: impl Into<String>) -> Self {
        Self {
            reason,
            kind: reason.default_type(),
            message: message.into(),
        }
    }

    /// Overrides the type, for the reasons that can have either.
    #[must_use]
    pub fn with_kind(self, kind: EventType) -> Self {
        debug_assert!(self.reason.types().contains(&kind));
        Self { kind, ..self }
    }
}
