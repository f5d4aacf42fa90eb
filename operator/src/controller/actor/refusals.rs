//! Passes the outcomes of background writes to the reconciler, so that the status names a refusal.

use standby_operator_core::reconciler::background::{WriteError, WriteResult};
use standby_operator_core::tracker::{Impact, Writer};

use super::events::intervention_event;
use super::{Actor, telemetry};
use crate::context::Context;
use crate::controller::apply::StepError;

/// Counts and logs a failure of `step`, and classifies it for the reconciler.
pub(super) fn write_result(
    context: &Context,
    step: &'static str,
    result: Result<(), StepError>,
) -> WriteResult {
    result.map_err(|error| {
        telemetry::step_failed(&context.metrics, step, &error);
        intervention_event(&error).map_or(WriteError::Transient, WriteError::Refused)
    })
}

/// The outcome of each step of a batch: `None` for success, or else the refusal. A step that failed
/// for a transient reason is not listed, so its earlier outcome stands.
#[derive(Debug, Default)]
pub(super) struct Outcomes(pub(super) Vec<(Writer, Option<(Impact, String)>)>);

impl Outcomes {
    /// Records how a step ended. `impact` applies if it was refused.
    pub(super) fn record(&mut self, writer: Writer, impact: Impact, error: Option<&StepError>) {
        match error.map(intervention_event) {
            None => self.0.push((writer, None)),
            Some(Some(event)) => self.0.push((writer, Some((impact, event.message)))),
            Some(None) => {}
        }
    }

    /// Records the first error of the objects that derive from the spec. An object of the user's is kept
    /// apart, because a new cluster waits for it.
    pub(super) fn record_objects(&mut self, impact: Impact, error: Option<&StepError>) {
        let (failed, other) = match error {
            Some(StepError::UserObject { .. }) => (Writer::UserObjects, Writer::Objects),
            Some(error) if intervention_event(error).is_none() => return,
            _ => (Writer::Objects, Writer::UserObjects),
        };
        self.record(failed, impact, error);
        self.record(other, impact, None);
    }
}

impl Actor {
    pub(super) fn record_outcomes(&mut self, outcomes: Outcomes) {
        let refusals = self.reconciler.refusals();
        let now = self.context.clock.now();
        for (writer, outcome) in outcomes.0 {
            match outcome {
                Some((impact, message)) => refusals.refused(writer, impact, message, now),
                None => refusals.clear(writer),
            }
        }
    }
}
