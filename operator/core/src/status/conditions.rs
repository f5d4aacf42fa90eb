//! Derives the conditions from the problems.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use standby_api::StandbyClusterStatus;
use standby_api::reasons::{BackupReason, ConditionReason as Reason};

use super::fields::truncate_text;
use super::inputs::Inputs;
use super::problem::{Aspect, CONDITIONS, Problem, Problems};

/// Each condition has the reason of its first problem, and the messages and remedies of all.
pub(super) fn conditions(inputs: Inputs<'_>, problems: &Problems) -> Vec<Condition> {
    let build = |(aspect, kind, when_failing): (Aspect, &str, bool)| {
        let value = |is_true| if is_true { "True" } else { "False" };
        let (status, mut reason, mut message) = if let Some(first) = problems.of(aspect).next() {
            let mut sentences = Vec::new();
            for sentence in problems.of(aspect).flat_map(Problem::sentences) {
                if !sentences.contains(&sentence) {
                    sentences.push(sentence);
                }
            }
            let is_unknown = !when_failing && is_uncertain(first.reason);
            let status = if is_unknown {
                "Unknown"
            } else {
                value(when_failing)
            };
            (status, first.reason, sentences.join("; "))
        } else {
            let (reason, message) = problems.normal.get(&aspect)?;
            (value(!when_failing), *reason, message.clone())
        };
        // The operator fixes nothing meanwhile, which matters more than the cause.
        if aspect == Aspect::Readiness && inputs.plan.withheld.is_some() {
            reason = Reason::Paused;
            message = format!("paused, the operator changes nothing: {message}");
        }
        let generation = Some(inputs.observation.cluster.generation);
        let state = (kind, status, reason);
        Some(condition(
            state,
            &message,
            generation,
            inputs.previous,
            inputs.moment.wall,
        ))
    };
    CONDITIONS.into_iter().filter_map(build).collect()
}

/// Whether `reason` says that the operator cannot tell if an aspect works.
pub(super) fn is_uncertain(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::PrimaryStateUnknown
            | Reason::PrimaryUnreachableFromOperator
            | Reason::BackupReason(BackupReason::Suspended)
    )
}

/// Builds a condition, keeping its transition time while its status is unchanged.
pub(super) fn condition(
    (kind, status, reason): (&str, &str, Reason),
    message: &str,
    generation: Option<i64>,
    previous: Option<&StandbyClusterStatus>,
    wall: Timestamp,
) -> Condition {
    let mut previous = previous.into_iter().flat_map(|status| &status.conditions);
    let unchanged = previous.find(|found| found.type_ == kind && found.status == status);
    Condition {
        type_: kind.to_owned(),
        status: status.to_owned(),
        reason: reason.to_string(),
        message: truncate_text(message),
        last_transition_time: unchanged
            .map_or(Time(wall), |previous| previous.last_transition_time.clone()),
        observed_generation: generation,
    }
}
