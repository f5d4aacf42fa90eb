//! Volumes that end, that are too small, that a host does not find, or that a node refuses.

use standby_core::{FOREIGN_VOLUME_MESSAGE, Micros};

use super::lost_host::terminating;
use super::nodes::{delete_claim, delete_pod, in_view};
use super::{Action, Phase, Plan, Situation, rolling, spare};
use crate::judge;
use crate::limits;
use crate::observe::{NodeFacts, Observation, PodFacts, PvcFacts};

/// Whether a node's volume may hold acknowledged writes that no other has.
pub(super) fn may_be_needed(observation: &Observation, situation: &Situation, name: &str) -> bool {
    situation.view_in_doubt || in_view(observation, name)
}

/// Whether a node's pod must not be deleted, whatever the reason: a volume that may be needed would go with it.
pub(super) fn is_holder(observation: &Observation, situation: &Situation, name: &str) -> bool {
    observation
        .node(name)
        .is_some_and(NodeFacts::holds_deleted_claim)
        && may_be_needed(observation, situation, name)
        && !situation.unused.contains(name)
}

/// The last look at a plan, so that no rule for pods can forget [`is_holder`].
pub(super) fn keep_holders(observation: &Observation, situation: &Situation, plan: &mut Plan) {
    plan.actions.retain(|planned| match &planned.action {
        Action::DeletePod { node, .. } => !is_holder(observation, situation, node),
        _ => true,
    });
}

/// A node whose claim is being deleted, or whose volume is lost. While the view names it, it stays as
/// it is until others have everything; then a new claim takes the old one's place.
pub(super) fn volume_ends(
    observation: &Observation,
    situation: &Situation,
    name: &str,
    (facts, claim): (&NodeFacts, &PvcFacts),
    now: Micros,
    plan: &mut Plan,
) {
    let what = if claim.deleting {
        "the volume claim is being deleted"
    } else {
        "the volume is lost"
    };
    // One that is lost would have to be deleted first.
    let unused = claim.deleting && situation.unused.contains(name);
    if may_be_needed(observation, situation, name) && !unused {
        let text = format!("{name}: {what}; its pod stays until others have everything");
        plan.tell("VolumeEnding", true, text);
        return;
    }
    let knows_more = facts.report.as_ref().is_some_and(|it| it.refuses_view);
    if knows_more
        && !claim.lost
        && situation.phase != Phase::Healthy
        && facts.active_pod().is_some()
    {
        let text = format!(
            "{name}: {what}; its pod stays, for it has writes that the primary lacks (V11)"
        );
        return plan.tell("VolumeEnding", true, text);
    }
    if claim.lost && !claim.deleting && situation.keeps_volumes.is_none() {
        plan.act(
            delete_claim(name, claim),
            "its volume is lost, and others have everything",
        );
    }
    // The claim goes when no pod uses it; a new one follows.
    let Some(pod) = facts.active_pod() else {
        return terminating(observation, situation, name, facts, now, plan);
    };
    // A dead host reports no end of its containers: two such nodes would wait for each other.
    let away = facts.host_away(now) > Micros(0) && facts.live().is_none();
    let spare = away && spare::may_go(observation, situation, name, now, plan).is_ok();
    // So would two whose disks take nothing.
    let useless = judge::has_bad_disk(observation, name) && situation.keeps_volumes.is_none();
    match rolling::may_take(observation, name) {
        Err(why) if !unused && !spare && !useless => plan.tell(
            "VolumeEnding",
            true,
            format!("{name}: {what}; waiting for {why}"),
        ),
        _ if plan.deletes_pods() => {}
        _ => plan.act(
            delete_pod(name, pod, false),
            format!("{what}, and it waits for the pod"),
        ),
    }
}

/// Whether a pod finds no host because it does not carry the demands of its volume: there was none yet when it was made,
/// and Kubernetes counts hosts that the volume can never go to; or there was another, which is gone.
pub(super) fn is_another(pod: &PodFacts, claim: &PvcFacts) -> bool {
    let placed = pod.host.is_some() || pod.waiting_reason.is_empty();
    !placed && pod.pinned_volume != claim.volume
}

/// A claim that asks for less than `storage.size`.
pub(super) fn grow(observation: &Observation, name: &str, claim: &PvcFacts, plan: &mut Plan) {
    let wanted = observation.cluster.desired.storage_bytes;
    if claim.requested_bytes == 0 || claim.requested_bytes >= wanted {
        return;
    }
    match claim.expandable {
        Some(true) => plan.act(
            Action::ExpandPvc {
                node: name.to_owned(),
                bytes: wanted,
            },
            format!(
                "storage.size is {wanted} bytes, the claim asks for {}",
                claim.requested_bytes
            ),
        ),
        Some(false) => plan.tell(
            "CannotGrow",
            true,
            format!(
                "the volume of {name} stays at {} bytes: its storage class does not grow volumes \
                 (allowVolumeExpansion); have at least three nodes, delete its claim, and once the others have everything the \
                 operator replaces its pod, with a volume of {wanted} bytes that they fill",
                claim.requested_bytes
            ),
        ),
        // Not looked up yet.
        None => {}
    }
}

/// A pod that a ready host does not begin. When that was set up anew under its old name, the volume which Kubernetes waits
/// for is gone; but it says the same while the network or a driver fails there. So nothing is deleted.
pub(super) fn not_begun(name: &str, facts: &NodeFacts, now: Micros, plan: &mut Plan) {
    let pod = facts.active_pod();
    let host = pod.and_then(|pod| pod.host.as_ref());
    let (Some(host), Some(since)) = (host, pod.and_then(|pod| pod.sandbox_pending_since)) else {
        return;
    };
    let (held, limit) = (now.since(since), Micros::from_millis(limits::POD_STUCK_MS));
    plan.look_when(held, limit);
    if held >= limit {
        let text = format!(
            "{name} does not start on host {host}, which is ready: `kubectl describe pod {name}` says why; if the \
             host was set up anew and the volume is gone, delete the claim {name}"
        );
        plan.tell("PodDoesNotStart", true, text);
    }
}

/// A node that runs and refuses to work with the volume it found. A volume of another cluster is
/// never deleted here: it may be somebody's data. One of this cluster that is of no use is, when
/// everything it could hold is with others.
pub(super) fn refused_volume(
    observation: &Observation,
    situation: &Situation,
    name: &str,
    facts: &NodeFacts,
    now: Micros,
    plan: &mut Plan,
) {
    let (Some(pod), Some(claim)) = (facts.active_pod(), &facts.pvc) else {
        return;
    };
    let Some(report) = facts.live() else {
        let said = &pod.container.termination_message;
        if said.contains(FOREIGN_VOLUME_MESSAGE) {
            let text = format!(
                "{name} does not start: {said}; if nobody needs that volume, delete the claim {name} and \
                 its pod"
            );
            plan.tell("ForeignVolume", true, text);
        }
        return;
    };
    // Its pod was made for another cluster.
    if report.cluster_id != observation.cluster.id {
        let text = format!(
            "{name} is refused: its volume belongs to cluster {}, this one is {}; if nobody needs \
             that volume, delete the claim {name} and its pod",
            report.cluster_id, observation.cluster.id
        );
        plan.tell("ForeignVolume", true, text);
        return;
    }
    let settled = situation.phase == Phase::Healthy && situation.suspicion.is_none();
    let others_doubt = observation
        .nodes
        .values()
        .filter_map(NodeFacts::live)
        .any(|report| report.refuses_view);
    if report.refusal.is_empty() || others_doubt || !settled || in_view(observation, name) {
        return;
    }
    let (held, limit) = (now.since(pod.since), observation.cluster.replace_after);
    if held < limit {
        plan.look_when(held, limit);
        return;
    }
    let why = format!(
        "it refuses ({}), and others have everything that its volume could hold",
        report.refusal
    );
    plan.act(delete_claim(name, claim), why.clone());
    plan.act(delete_pod(name, pod, false), why);
}
