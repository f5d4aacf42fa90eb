//! The status of a cluster whose reconcile has panicked, so that nothing current is known about it.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use standby_api::names;
use standby_api::v1alpha1::reasons::HealthReason;
use standby_api::v1alpha1::{StandbyCluster, StandbyClusterStatus};

use super::fields::truncate_text;

/// The stored status of `resource`, with conditions that name `error`.
#[must_use]
pub fn after_internal_error(
    resource: &StandbyCluster,
    error: &str,
    wall: Timestamp,
) -> StandbyClusterStatus {
    let mut status = resource.status.clone().unwrap_or_default();
    let message = truncate_text(&format!(
        "a bug keeps the operator from reconciling this cluster, so it cannot fail over; the operator \
         keeps trying. Please report it: {error}"
    ));
    for (kind, state) in [
        (names::CONDITION_READY, "Unknown"),
        (names::CONDITION_AVAILABLE, "Unknown"),
        (names::CONDITION_SAFE, "False"),
        (names::CONDITION_STALLED, "True"),
    ] {
        let conditions = &mut status.conditions;
        let previous = conditions
            .extract_if(.., |condition| condition.type_ == kind)
            .next();
        let unchanged = previous.filter(|previous| previous.status == state);
        conditions.push(Condition {
            type_: kind.to_owned(),
            status: state.to_owned(),
            reason: HealthReason::InternalError.to_string(),
            message: message.clone(),
            last_transition_time: unchanged
                .map_or(Time(wall), |previous| previous.last_transition_time),
            observed_generation: resource.metadata.generation,
        });
    }
    status
}
