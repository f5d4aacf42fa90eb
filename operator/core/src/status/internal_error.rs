//! The status of a cluster without a plan: its reconcile has panicked, or it refuses its retained PVCs.

use jiff::Timestamp;
use standby_api::backup::CONDITION_RESTORED;
use standby_api::reasons::{BackupReason, ConditionReason};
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
    stalled(
        resource,
        conditions,
        "the operator has a bug",
        &message,
        wall,
    )
}

/// The status of a new cluster that does not start on the retained PVCs.
#[must_use]
pub fn after_refusal(
    resource: &StandbyCluster,
    refusal: &str,
    wall: Timestamp,
) -> StandbyClusterStatus {
    let reason = BackupReason::RestoreFailed.into();
    let not_restored = BackupReason::NotRestored.into();
    let conditions = [
        (names::CONDITION_READY, "False", reason),
        (names::CONDITION_AVAILABLE, "False", reason),
        (names::CONDITION_STALLED, "True", reason),
        (CONDITION_RESTORED, "False", not_restored),
    ];
    let mut status = stalled(resource, conditions, "the restore failed", refusal, wall);
    status.observed_generation = resource.metadata.generation;
    status
}

/// The stored status of `resource`, with `obstacle` in the headline, and each type of condition set to a
/// status and a reason.
fn stalled(
    resource: &StandbyCluster,
    wanted: [(&str, &str, ConditionReason); 4],
    obstacle: &str,
    message: &str,
    wall: Timestamp,
) -> StandbyClusterStatus {
    let mut status = resource.status.clone().unwrap_or_default();
    let generation = resource.metadata.generation;
    for state in wanted {
        let new = condition(state, message, generation, Some(&status), wall);
        status.conditions.retain(|old| old.type_ != new.type_);
        status.conditions.push(new);
    }
    status.phase = Some(format!("Waiting for user action: {obstacle}"));
    status.why = Some(truncate_text(message));
    status
}
