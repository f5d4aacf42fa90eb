//! Builds a condition of any type.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

use super::fields::truncate_text;
use super::inputs::Inputs;

/// Builds a condition, keeping its transition time while its status is unchanged.
pub(super) fn build_condition(
    inputs: Inputs<'_>,
    kind: &str,
    status: &str,
    reason: &str,
    message: &str,
) -> Condition {
    let last_transition_time = inputs
        .previous
        .and_then(|previous| {
            previous
                .conditions
                .iter()
                .find(|condition| condition.type_ == kind)
        })
        .filter(|previous| previous.status == status)
        .map_or(Time(inputs.moment.wall), |previous| {
            previous.last_transition_time.clone()
        });
    Condition {
        type_: kind.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message: truncate_text(message),
        last_transition_time,
        observed_generation: Some(inputs.observation.cluster.generation),
    }
}
