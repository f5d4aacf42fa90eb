//! Replaces broken pods outside the order of a rolling update, which would never reach them because
//! it waits for a healthy cluster. Their volumes are not touched.

use standby_api::reasons::EventReason;
use standby_core::Micros;

use super::planner::Planner;
use crate::health::compatibility::mismatch;
use crate::health::connectivity::{is_resyncing, primary_reaches};
use crate::limits;
use crate::model::{
    Action, HostFacts, LinkState, NodeFacts, NodeRole, Observation, PodFacts, Recorded,
};
use crate::rules::{Context, rollout};

impl Planner<'_> {
    /// Deletes a pod that has been broken for a long time, if a new one might work.
    pub(super) fn replace_stuck_pod(&mut self, name: &str, facts: &NodeFacts) {
        self.reopen_failed_trial(name, facts);
        self.try_other_spec(name, facts);
        if let Some(pod) = facts.active_pod()
            && let Some((since, why)) = broken_since(self.ctx, name, facts, pod)
            && self.wait_since(since, stuck_timeout_ms(self.ctx.observation, name, facts))
            && !self.plan.deletes_a_pod()
            && !self.awaits_trial_pod(name)
        {
            let action = match rollout::due(self.ctx.observation, name) {
                Some(due) => due.replace(true),
                None => Action::delete_pod(name, pod),
            };
            self.plan.act(action, why);
        }
    }

    /// Warns about a pod whose ready host does not set it up. The volume may be gone or attached
    /// elsewhere, but a network or driver failure looks the same, so nothing is deleted.
    pub(super) fn warn_pod_stuck_starting(&mut self, name: &str, pod: &PodFacts) {
        if let (Some(host), Some(since)) = (&pod.host, pod.sandbox_pending_since)
            && self.wait_since(since, limits::POD_STUCK_MS)
        {
            let advice = volume_advice(self.ctx.observation, name);
            let message = format!(
                "{name} does not start on host {host}, which is ready: see `kubectl describe pod \
                 {name}`; {advice}"
            );
            self.plan.emit(EventReason::PodStuckStarting, message);
        }
    }
}

/// A full disk whose online resize has timed out has had its time already.
fn stuck_timeout_ms(observation: &Observation, name: &str, facts: &NodeFacts) -> u64 {
    let is_full = facts.live().is_some_and(|report| report.disk_full);
    if is_full && rollout::due(observation, name).is_some_and(|due| due.makes_room) {
        limits::TRIAL_OUTAGE_MS
    } else {
        limits::POD_STUCK_MS
    }
}

/// What may be wrong with the volume of a pod that does not start.
fn volume_advice(observation: &Observation, name: &str) -> String {
    let pvc = observation.node(name).and_then(|facts| facts.pvc.as_ref());
    if pvc.is_some_and(|pvc| pvc.topology_known && pvc.bound_to_host.is_none()) {
        return "after a Multi-Attach error, the volume waits to be detached from its previous \
                host, which takes 6 minutes or more; if that host is off, taint it with \
                node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"
            .to_owned();
    }
    if observation.view().is_some_and(|view| view.needs(name)) {
        return format!(
            "keep the PVC {name}: the view lists it as having every acknowledged write"
        );
    }
    format!("if the host was reinstalled and the volume is gone, delete the PVC {name}")
}

/// Since when and how the pod has been broken in a way that a new pod might fix.
fn broken_since(
    ctx: Context<'_>,
    name: &str,
    facts: &NodeFacts,
    pod: &PodFacts,
) -> Option<(Micros, &'static str)> {
    if let Some(since) = crash_looping_since(ctx.observation, name, facts, pod) {
        return Some((
            since,
            "its container has been crash-looping for a long time",
        ));
    }
    // The other cases justify a replacement only if the pod is due for one anyway.
    rollout::due(ctx.observation, name).filter(|due| !due.role_only && due.hold.is_none())?;
    if let Some(since) = disconnected_since(ctx.observation, name, pod) {
        return Some((
            since,
            "it has not reached the primary for a long time, and there is a newer spec",
        ));
    }
    if let Some(since) = unreachable_since(ctx, name, facts, pod) {
        return Some((
            since,
            "it has been unreachable for a long time, and there is a newer spec",
        ));
    }
    let since = blocked_by_full_disk_since(ctx, facts, pod)?;
    Some((
        since,
        "its disk is full, a standby is missing, and its pod is due for replacement",
    ))
}

/// Since when the container has kept exiting without ever reporting.
///
/// This excludes a node whose volume or image does not suit the cluster, which would fail again,
/// and one whose PVC is being deleted, because only the pod preserves that volume.
fn crash_looping_since(
    observation: &Observation,
    name: &str,
    facts: &NodeFacts,
    pod: &PodFacts,
) -> Option<Micros> {
    let pvc = facts.pvc.as_ref();
    let is_host_bound = pvc.is_none_or(|pvc| pvc.bound_to_host.is_some() || !pvc.topology_known);
    // Such a pod keeps the cordoned host, and the volume on it, from being removed.
    let protects_host = pod.cordoned && is_host_bound;
    let is_crash_looping = facts.is_active()
        && pod.container.exited
        && facts.live().is_none()
        && facts.host == HostFacts::Ready
        && !pod.container.found_foreign_volume()
        && mismatch(observation, name, facts).is_none()
        && !protects_host;
    // A quick reboot leaves the host ready, but changes the pod's address, which discards its last report.
    is_crash_looping.then(|| silent_since(facts, pod).max(pod.unready_since.unwrap_or(Micros(0))))
}

/// When the pod last reported, or else when it was first seen. Time during which its host was down
/// does not count, so the pod gets a chance to start afterward.
pub(super) fn silent_since(facts: &NodeFacts, pod: &PodFacts) -> Micros {
    let last_report = facts
        .report
        .as_ref()
        .filter(|report| report.pod_uid == pod.uid);
    let reported_at = last_report.map_or(Micros(0), |report| report.at);
    reported_at.max(pod.since).max(pod.host_ready_since)
}

/// Since when a node that reports to the operator has been unable to reach the primary, which is
/// working without it. The cause may be the network or an incompatible protocol.
fn disconnected_since(observation: &Observation, name: &str, pod: &PodFacts) -> Option<Micros> {
    let report = observation.live_by_name(name)?;
    let primary = observation.live_primary()?;
    if primary.role != NodeRole::Primary
        || primary_reaches(observation, name)
        || is_resyncing(observation, name)
    {
        return None;
    }
    let link = report.link.filter(|link| link.state != LinkState::Up)?;
    let last_message = Micros(report.at.0.saturating_sub(link.silent.0));
    Some(last_message.max(pod.since))
}

/// Since when neither the operator nor the primary has reached the pod. Such a pod acknowledges
/// nothing.
fn unreachable_since(
    ctx: Context<'_>,
    name: &str,
    facts: &NodeFacts,
    pod: &PodFacts,
) -> Option<Micros> {
    let observation = ctx.observation;
    let tracker = ctx.tracker;
    if facts.live().is_some() || facts.host != HostFacts::Ready {
        return None;
    }
    let last_contact = match observation.live_primary() {
        Some(primary) if primary.role != NodeRole::Primary => return None,
        Some(_) if primary_reaches(observation, name) => return None,
        // Writes have been waiting for it at least this long.
        Some(_) if observation.view_needs(name) => tracker.timers.standby_missing.started_at()?,
        Some(_) => tracker
            .catching_up
            .get(name)
            .map_or(Micros(0), |contact| contact.last),
        None if observation.recorded == Recorded::Absent && !observation.cluster.had_view => {
            Micros(0)
        }
        // It may be the primary, and still be serving other nodes.
        None => return None,
    };
    Some(last_contact.max(silent_since(facts, pod)))
}

/// Since when the cluster has lacked a standby while this follower's disk is full. Its file system
/// may need a remount to grow.
fn blocked_by_full_disk_since(
    ctx: Context<'_>,
    facts: &NodeFacts,
    pod: &PodFacts,
) -> Option<Micros> {
    facts
        .live()
        .filter(|report| report.disk_full && report.role == NodeRole::Follower)?;
    let timers = &ctx.tracker.timers;
    let without_standby = if ctx.observation.view()?.alone {
        timers.in_epoch
    } else {
        timers.standby_missing
    };
    Some(without_standby.started_at()?.max(pod.since))
}
