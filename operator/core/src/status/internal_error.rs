//! The status of a cluster without a plan, because its reconcile has panicked.

use jiff::Timestamp;
use standby_api::reasons::ConditionReason;
use standby_api::{StandbyCluster, StandbyClusterStatus, names};

use super::conditions::condition;
use super::fields::truncate_text;

/// The stored status of `resource`, with conditions that name `error`.
#[must_use]
pub fn after_internal_error(
    resource: &StandbyCluster,
    error: &str,
    wall: Timestamp,
) -> StandbyClusterStatus {
    let message = format!(
        "a bug keeps the operator from reconciling this cluster, so it cannot fail over; the operator \
         keeps trying. Please report it: {error}"
    );
    let reason = ConditionReason::InternalError;
    let conditions = [
        (names::CONDITION_READY, "Unknown", reason),
        (names::CONDITION_AVAILABLE, "Unknown", reason),
        (names::CONDITION_SAFE, "False", reason),
        (names::CONDITION_STALLED, "True", reason),
    ];
    let mut status = resource.status.clone().unwrap_or_default();
    let generation = resource.metadata.generation;
    for state in conditions {
        let new = condition(state, &message, generation, Some(&status), wall);
        status.conditions.retain(|old| old.type_ != new.type_);
        status.conditions.push(new);
    }
    status.phase = Some("Waiting for user action: the operator has a bug".to_owned());
    status.why = Some(truncate_text(&message));
    status
}
