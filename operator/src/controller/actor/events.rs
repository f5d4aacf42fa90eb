//! Emits Kubernetes Events and logs them, without duplicates.

use k8s_openapi::api::core::v1::ObjectReference;
use kube::core::Status;
use kube::runtime::events::{Event, EventType, Recorder};
use standby_api::names;
use standby_operator_core::plan::{Notice, Plan};
use standby_operator_core::words::meaning;
use tracing::{Instrument, Span, error, info, warn};

use super::Actor;
use crate::controller::apply::StepError;
use crate::k8s::call::ApiError;
use crate::limits::{EVENT_DELAY_MS, EVENT_NOTE_BYTES_MAX, EVENTS_REMEMBERED_MAX, ms};

/// The Event for an error that needs manual intervention. `None` if a retry may succeed.
pub(super) fn for_people(error: &StepError) -> Option<Notice> {
    let (reason, message) = match error {
        StepError::NameTaken { .. } => ("NameTaken", error.to_string()),
        StepError::LeftOver { .. } => ("SecretLeftOver", error.to_string()),
        StepError::Api(ApiError::Kube { what, source }) => {
            let kube::Error::Api(status) = &**source else {
                return None;
            };
            let message = format!("cannot {what}: {}", status.message);
            stays_refused(status).then_some(("ObjectRefused", message))?
        }
        _ => return None,
    };
    Some(Notice {
        reason,
        warning: true,
        message,
    })
}

/// Whether a retry would be rejected again, as with a quota, a webhook, a missing permission or a
/// field that conflicts with another client's.
fn stays_refused(status: &Status) -> bool {
    // Transient: expired credentials, a deleted or modified object, a timeout, or rate limiting.
    let passes = matches!(status.code, 401 | 404 | 408 | 409 | 410 | 429);
    let refused = (400..500).contains(&status.code) && !passes;
    // An unreachable webhook is reported as an internal server error.
    refused || (status.code == 500 && status.message.contains("webhook"))
}

impl Actor {
    /// Emits an Event that explains why a step that blocks writes is failing.
    pub(super) fn tell_refused(&mut self, error: &StepError) {
        let slow = matches!(error, StepError::Api(ApiError::Timeout { .. }));
        let slow = slow.then(|| Notice {
            reason: "ApiServerSlow",
            warning: true,
            message: format!(
                "{error}: writes may be blocked until this succeeds; check for an unresponsive \
                 webhook"
            ),
        });
        if let Some(notice) = for_people(error).or(slow) {
            self.tell(&notice);
        }
    }

    pub(super) fn complain(&mut self) {
        if let Some(complaint) = self.complaint.clone() {
            self.tell(&Notice {
                reason: "Invalid",
                warning: true,
                message: complaint,
            });
        }
    }

    pub(super) fn tell_all(&mut self, plan: &Plan) {
        self.complain();
        for notice in &plan.notices {
            self.tell(notice);
        }
    }

    /// Emits an Event, at most once per epoch and normalized message.
    pub(super) fn tell(&mut self, notice: &Notice) {
        let mark = format!(
            "{} {} {}",
            self.epoch(),
            notice.reason,
            meaning(&notice.message)
        );
        if self.told.len() >= EVENTS_REMEMBERED_MAX {
            self.told.clear();
        }
        if !self.told.insert(mark) {
            return;
        }
        if notice.warning {
            warn!(reason = notice.reason, "{}", notice.message);
        } else {
            info!(reason = notice.reason, "{}", notice.message);
        }
        let Ok(permit) = self.context.events.clone().try_acquire_owned() else {
            error!(
                reason = notice.reason,
                "too many Events are queued; this one is only logged"
            );
            return;
        };
        let mut note = notice.message.clone();
        while note.len() > EVENT_NOTE_BYTES_MAX {
            note.pop();
        }
        let event = Event {
            type_: if notice.warning {
                EventType::Warning
            } else {
                EventType::Normal
            },
            reason: notice.reason.to_owned(),
            note: Some(note),
            action: notice.reason.to_owned(),
            secondary: None,
        };
        let reference = ObjectReference {
            api_version: Some(format!("{}/{}", names::GROUP, names::VERSION)),
            kind: Some("StandbyCluster".into()),
            name: Some(self.key.name.clone()),
            namespace: Some(self.key.namespace.clone()),
            uid: Some(self.uid.clone()),
            ..ObjectReference::default()
        };
        // Use a new recorder each time: a shared one merges Events with the same reason and keeps
        // only the first message.
        let (client, reporter) = (self.context.client.clone(), self.context.reporter.clone());
        let recorder = Recorder::new(client, reporter);
        let send = async move {
            tokio::time::sleep(ms(EVENT_DELAY_MS)).await;
            let sent = recorder.publish(&event, &reference);
            if let Err(error) =
                crate::k8s::call::call_api(crate::k8s::call::BACKGROUND, "send an Event", sent)
                    .await
            {
                warn!(%error, "failed to send an Event");
            }
            drop(permit);
        };
        tokio::spawn(send.instrument(Span::current()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn people_are_told_of_what_does_not_pass_by_itself() {
        let said = |code, message: &str| {
            let status = Status::failure(message, "test").with_code(code);
            let source = Box::new(kube::Error::Api(status.boxed()));
            let what = "apply Service db-rw".to_owned();
            for_people(&ApiError::Kube { what, source }.into()).map(|notice| notice.message)
        };
        let quota = said(403, "exceeded quota");
        let told = "cannot apply Service db-rw: exceeded quota";
        assert_eq!(quota.as_deref(), Some(told));
        assert!(said(422, "is invalid").is_some());
        assert!(said(500, "failed calling webhook").is_some());
        for (code, message) in [(409, "changed"), (429, "too many"), (500, "no leader")] {
            assert_eq!(said(code, message), None);
        }
    }
}
