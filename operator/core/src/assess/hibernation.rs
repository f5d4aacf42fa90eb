//! Assesses a hibernating cluster: the primary steps down (V8), and then all pods are deleted. The
//! volumes and the view are kept, so resuming works like recovery from a full restart.

use standby_api::reasons::Phase;
use standby_core::texts::HIBERNATION_REFUSED;

use super::situation::Situation;
use crate::limits;
use crate::model::{NodeRole, Observation};
use crate::rules::Context;
use crate::rules::site::main_nodes;

/// Why the cluster keeps running unless the user insists. Only its pods keep an autoscaler from removing
/// the hosts of local volumes.
pub(crate) fn refusal(observation: &Observation) -> Option<String> {
    main_nodes(observation).find_map(|(name, facts)| {
        let pvc = facts.pvc.as_ref().filter(|pvc| pvc.on_cloud_host)?;
        let host = pvc.bound_to_host.as_ref()?;
        Some(format!(
            "{HIBERNATION_REFUSED} the volume of {name} is on a local disk of cloud host {host}, \
             and is lost if an autoscaler removes that idle host; if none can, set \
             spec.storage.hibernateOnLocalDisks: true; the cluster keeps running"
        ))
    })
}

pub(super) fn assess(ctx: Context<'_>) -> Situation {
    let observation = ctx.observation;
    let kept = match observation.view() {
        Some(view) => format!("volumes and view (epoch {}) are kept", view.epoch),
        None => "volumes are kept".into(),
    };
    if main_nodes(observation).all(|(_, facts)| facts.pod.is_none()) {
        return Situation::new(
            Phase::Hibernated,
            format!("spec.hibernated is true: {kept}"),
        );
    }
    // Only a primary with a standby has anything to drain.
    let primary = observation.view().and_then(|view| {
        let report = observation.live(&view.primary)?;
        (report.epoch() == view.epoch && !view.synchronous.is_empty()).then_some(report)
    });
    let role = primary.map(|report| report.role);
    let drain_done = primary.is_some_and(|report| report.drained)
        || ctx.has_lasted(ctx.tracker.timers.stepped_down, limits::DRAIN_MAX_MS);
    let (may_delete_all_pods, progress) = match role {
        Some(NodeRole::Primary) => (false, "the primary steps down first"),
        Some(NodeRole::SteppedDown) if !drain_done => {
            (false, "the primary has stepped down and is draining")
        }
        _ => (true, "the pods are terminating"),
    };
    let why = format!("spec.hibernated is true: {progress}; {kept}");
    Situation {
        primary_stepped_down: role == Some(NodeRole::SteppedDown),
        may_delete_all_pods,
        ..Situation::new(Phase::Hibernating, why)
    }
}
