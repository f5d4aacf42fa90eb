//! Derives Kubernetes Events from errors, and sends Events to the API server.

use k8s_openapi::api::core::v1::ObjectReference;
use kube::core::Status;
use kube::runtime::events::{self, Recorder};
use standby_api::names;
use standby_api::reasons::{EventReason, EventType};
use standby_operator_core::model::Event;
use standby_operator_core::reconciler::{ApiFailure, FailureKind};
use tracing::{Instrument, error, info, warn};

use super::Actor;
use crate::controller::apply::StepError;
use crate::k8s::call::{ApiError, BACKGROUND, call_api};
use crate::limits::{EVENT_DELAY_MS, EVENT_NOTE_BYTES_MAX, ms};

/// The Event for an error that needs manual intervention. `None` if a retry may succeed.
pub(super) fn intervention_event(error: &StepError) -> Option<Event> {
    let reason = match error {
        StepError::NameTaken { .. }
        | StepError::Foreign(_)
        | StepError::ForeignService(_)
        | StepError::ForeignCa { .. } => EventReason::NameTaken,
        StepError::LeftOver { .. } => EventReason::SecretLeftOver,
        StepError::UserObject { .. }
        | StepError::NodeVolume { .. }
        | StepError::CannotRotate { .. }
        | StepError::PodRefused { .. }
        | StepError::PodCannotStart { .. }
        | StepError::Unprotected { .. }
        | StepError::NoVolume { .. } => EventReason::ObjectRefused,
        StepError::Api(ApiError::Kube { what, source }) => match &**source {
            kube::Error::Api(status) if is_persistent(status) => {
                let message = format!("cannot {what}: {}", status.message);
                return Some(Event::new(EventReason::ObjectRefused, message));
            }
            _ => return None,
        },
        _ => return None,
    };
    Some(Event::new(reason, error.to_string()))
}

/// Whether a retry would be rejected again, as with a quota, a webhook, a missing permission or a
/// field that conflicts with another client's.
fn is_persistent(status: &Status) -> bool {
    // Expired credentials, a deleted or modified object, a timeout, or rate limiting.
    let transient = matches!(status.code, 401 | 404 | 408 | 409 | 410 | 429);
    let rejected = (400..500).contains(&status.code) && !transient;
    // An unreachable webhook is reported as an internal server error.
    rejected || (status.code == 500 && status.message.contains("webhook"))
}

/// Describes a failed write of the read-write slice to the reconciler.
pub(super) fn endpoint_failure(error: StepError) -> ApiFailure {
    match error {
        StepError::Api(error) => api_failure(error),
        taken => ApiFailure {
            kind: FailureKind::Rejected,
            message: taken.to_string(),
            event: intervention_event(&taken),
        },
    }
}

/// Describes a failed call on the failover path to the reconciler.
pub(super) fn api_failure(error: ApiError) -> ApiFailure {
    let kind = if error.is_conflict() {
        FailureKind::Conflict
    } else if error.is_not_found() {
        FailureKind::NotFound
    } else if error.is_rejection() {
        FailureKind::Rejected
    } else {
        FailureKind::NoResponse
    };
    let message = error.to_string();
    let event = match error {
        ApiError::Timeout { .. } => Some(Event::new(
            EventReason::ApiServerSlow,
            format!(
                "{message}; writes may be blocked until it succeeds. Check for an unresponsive webhook"
            ),
        )),
        ApiError::Kube { .. } => intervention_event(&error.into()),
    };
    ApiFailure {
        kind,
        message,
        event,
    }
}

impl Actor {
    /// Emits an Event unless an equivalent one was emitted in this epoch.
    pub(super) fn emit_once(&mut self, event: &Event) {
        if self.reconciler.should_emit(event) {
            self.emit(event);
        }
    }

    /// Logs an Event and sends it in the background.
    pub(super) fn emit(&self, event: &Event) {
        let reason = event.reason.as_str();
        let type_ = match event.kind {
            EventType::Warning => {
                warn!(reason, "{}", event.message);
                events::EventType::Warning
            }
            EventType::Normal => {
                info!(reason, "{}", event.message);
                events::EventType::Normal
            }
        };
        let Ok(permit) = self.context.events.clone().try_acquire_owned() else {
            error!(
                reason,
                "too many Events are queued; this one is only logged"
            );
            return;
        };
        let mut note = event.message.clone();
        note.truncate(note.floor_char_boundary(EVENT_NOTE_BYTES_MAX));
        let event = events::Event {
            type_,
            reason: reason.to_owned(),
            note: Some(note),
            action: reason.to_owned(),
            secondary: None,
        };
        let reference = ObjectReference {
            api_version: Some(format!("{}/{}", names::GROUP, names::VERSION)),
            kind: Some("StandbyCluster".into()),
            name: Some(self.key.name.clone()),
            namespace: Some(self.key.namespace.clone()),
            uid: Some(self.reconciler.uid().to_owned()),
            ..ObjectReference::default()
        };
        // Use a new recorder each time: a shared one merges Events with the same reason and keeps
        // only the first message.
        let client = self.context.client.clone();
        let reporter = self.context.reporter.clone();
        let recorder = Recorder::new(client, reporter);
        let send = async move {
            tokio::time::sleep(ms(EVENT_DELAY_MS)).await;
            if let Err(error) = publish(&recorder, &event, &reference).await {
                warn!(%error, "failed to send an Event");
            }
            drop(permit);
        };
        tokio::spawn(send.in_current_span());
    }
}

/// An Event is named after the time at which it is sent, so two that are sent at once can get the
/// same name. A second attempt has a new one.
async fn publish(
    recorder: &Recorder,
    event: &events::Event,
    cluster: &ObjectReference,
) -> Result<(), ApiError> {
    let send = || {
        call_api(
            BACKGROUND,
            "send an Event",
            recorder.publish(event, cluster),
        )
    };
    match send().await {
        Err(error) if error.is_conflict() => send().await,
        outcome => outcome,
    }
}

#[cfg(test)]
mod tests;
