//! Reports declared users that are not in effect.

use standby_api::reasons::ConditionReason as Reason;

use super::inputs::Inputs;
use super::problem::Aspect::{Readiness, Spec};
use super::problem::Problem;
use crate::rules::users::reporter;

/// A list that is on its way is only pending, so that an ordinary edit leaves the cluster `Ready`.
pub(super) fn difference(inputs: Inputs<'_>) -> Option<Problem> {
    let observation = inputs.observation;
    let desired = &observation.cluster.desired;
    let id = desired.users.as_ref()?.id;
    let is_replica = observation.cluster.sites.is_replica();
    let node = reporter(observation)?;
    let name = &node.node.name;
    let fails = |cause: &str| {
        let message = format!("{name} cannot apply spec.etcd.users: {cause}");
        Readiness.problem(Reason::UsersNotApplied, message)
    };
    let pending = Spec.problem(Reason::Progressing, "apply spec.etcd.users");
    Some(match &node.storage.users {
        None => {
            fails("its image is too old").with_remedy("update spec.image, or remove that field")
        }
        Some(report) if report.applied == id => return None,
        Some(report) if let Some(cause) = &report.failure => fails(cause),
        Some(_) if desired.users_to_apply().is_none() => {
            pending.with_remedy("waiting until every pod has tls.client: Mutual")
        }
        Some(_) if is_replica => pending.with_remedy(
            "a replica cluster has its home's users until it is promoted: give both the same list",
        ),
        Some(_) => pending,
    })
}
