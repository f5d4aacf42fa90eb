//! The urgency and the failures of Kubernetes API calls.

use standby_api::reasons::EventReason;

use crate::model::Event;

/// Why an API call is urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// A failover may be waiting for it.
    Failover,
    /// A new leader makes this call for every cluster, so it must not delay an actual failover.
    Takeover,
}

/// A failed API call.
#[derive(Clone, Debug)]
pub struct ApiFailure {
    /// What is known about the outcome.
    pub kind: FailureKind,
    /// The error, for the log.
    pub message: String,
    /// The Event to emit if this failure blocks writes.
    pub event: Option<Event>,
}

impl ApiFailure {
    /// The API server's response, if it would refuse a retry too.
    pub(super) fn refusal(&self) -> Option<String> {
        let event = self.event.as_ref()?;
        (event.reason == EventReason::ObjectRefused).then(|| event.message.clone())
    }
}

/// What is known about the outcome of a failed API call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// Another client modified or created the object first.
    Conflict,
    /// The object does not exist.
    NotFound,
    /// The API server rejected the request for another reason.
    Rejected,
    /// The call timed out or the connection failed. A write may still have taken effect.
    NoResponse,
}
