//! Handles pods on a host that is down: when another process may be started on the volume, and when
//! the volume is discarded with the host.

use standby_api::reasons::{EventReason, Phase};
use standby_core::Micros;

use super::planner::Planner;
use crate::health::connectivity::primary_reaches;
use crate::limits;
use crate::model::{Action, HostFacts, NodeFacts, PhaseExt, PodFacts, PvcFacts};

impl Planner<'_> {
    /// Waits for the kubelet to confirm that a deleted pod has terminated. If the host is down,
    /// force-deletes the pod once that is safe.
    pub(super) fn await_termination(&mut self, name: &str, facts: &NodeFacts) {
        let Some(pod) = &facts.pod else { return };
        let Some(since) = pod.deleting_since else {
            return;
        };
        if facts.host_downtime(self.ctx.now) == Micros(0) {
            return self.warn_pod_stuck_terminating(name, pod, since);
        }
        if self.holds_needed_pvc(name) {
            let message =
                format!("{name}: only its pod preserves a deleted PVC that may be needed");
            return self.plan.emit(EventReason::VolumeTerminating, message);
        }
        if !self.wait_since(since, limits::POD_TERMINATING_MAX_MS) {
            return;
        }
        if !self.hibernation_stopped_writes(name) && !self.may_force_delete(name, facts) {
            return self.warn_host_unreachable(name);
        }
        let why = "it is being deleted and its host is unreachable; by V2 and V3 its process can \
             acknowledge nothing once it is replaced";
        self.plan.act(Action::force_delete_pod(name, pod), why);
    }

    /// Replaces a pod whose host has been down for `failover.replaceAfterMs`.
    pub(super) fn handle_lost_host(&mut self, name: &str, facts: &NodeFacts, pod: &PodFacts) {
        let now = self.ctx.now;
        // A pod that tolerates every taint can be scheduled on a host that is already down, so its
        // own age counts too. An unscheduled pod is waiting for its volume's host.
        let scheduled_at = if pod.host.is_some() {
            pod.since
        } else {
            Micros(0)
        };
        let downtime = facts.host_downtime(now).min(now.since(scheduled_at));
        // A node that still reports is alive, whatever its host's status says.
        if downtime == Micros(0) || facts.live().is_some() {
            return;
        }
        if !self
            .plan
            .wait_for(downtime, self.ctx.observation.cluster.replace_after)
        {
            return;
        }
        // The host that the volume is bound to may be a ready one, different from the pod's.
        if let Some(pvc) = facts
            .pvc
            .as_ref()
            .filter(|pvc| pvc.volume_host != HostFacts::Ready)
            && let Some(host) = &pvc.bound_to_host
        {
            self.handle_stranded_volume(name, facts, pvc, host);
        } else if self.may_force_delete(name, facts) {
            let why = "its host is down, and its volume can be used elsewhere";
            self.plan.act(Action::force_delete_pod(name, pod), why);
        } else {
            self.warn_host_unreachable(name);
        }
    }

    /// Discards a volume that is bound to a deleted host, so that the node resyncs elsewhere. If
    /// that is not possible, reports why the node waits.
    fn handle_stranded_volume(
        &mut self,
        name: &str,
        facts: &NodeFacts,
        pvc: &PvcFacts,
        host: &str,
    ) {
        let detail = if !pvc.topology_known {
            "and whether it can be used elsewhere is being checked".to_owned()
        } else if !facts.host_gone() {
            "which is not ready and may come back".to_owned()
        } else if let Err(why) = self.check_may_discard(name) {
            if self.situation.unused_volumes.contains(name) {
                format!("which is gone; no view has named it yet: delete the PVC {name}")
            } else {
                format!("which is gone; it is kept because {why}")
            }
        } else {
            let holders = if self.situation.phase == Phase::Healthy {
                "other nodes have"
            } else {
                "the primary has"
            };
            let why = format!(
                "its volume was on host {host}, which is gone; {holders} every acknowledged write"
            );
            self.plan.act(Action::delete_pvc(name, pvc), &why);
            if let Some(pod) = &facts.pod {
                self.plan.act(Action::force_delete_pod(name, pod), why);
            }
            return;
        };
        let message = format!("{name} is waiting: its volume is on host {host}, {detail}");
        self.plan.emit(EventReason::WaitingForHost, message);
    }

    /// Whether it is safe to start a second process on the volume of a pod whose host is
    /// unreachable.
    ///
    /// The old process may still be running. While no other node is a stable primary, it may be the
    /// primary. As a standby, it acknowledges writes and grants read leases (V5) to any primary
    /// that asks. The risk ends when another node has taken its role or the host has been deleted.
    fn may_force_delete(&self, name: &str, facts: &NodeFacts) -> bool {
        let observation = self.ctx.observation;
        let situation = self.situation;
        if matches!(facts.host, HostFacts::Gone(_)) || situation.unused_volumes.contains(name) {
            return true;
        }
        let Some(view) = observation.view() else {
            return false;
        };
        // The node may be reachable and working, whatever its host's status says.
        if view.primary.name == name || primary_reaches(observation, name) {
            return false;
        }
        !view.needs(name) || (situation.phase.has_stable_primary() && !observation.is_standby(name))
    }

    /// Whether the cluster is hibernating and its primary, which is not `name`, has stepped down or
    /// is gone. No node can then acknowledge a write.
    fn hibernation_stopped_writes(&self, name: &str) -> bool {
        let observation = self.ctx.observation;
        let situation = self.situation;
        situation.phase.is_hibernation()
            && observation.view().is_some_and(|view| {
                let primary = &view.primary.name;
                primary != name
                    && (observation.pod(primary).is_none() || situation.primary_stepped_down)
            })
    }

    fn warn_host_unreachable(&mut self, name: &str) {
        let message = format!(
            "{name} is waiting: its host is unreachable, and its process may still be running \
             there; if the host is dead, delete its Node object"
        );
        self.plan.emit(EventReason::WaitingForHost, message);
    }

    /// A process that is blocked on its disk cannot be killed, and no other process can use the
    /// volume meanwhile.
    pub(super) fn warn_pod_stuck_terminating(&mut self, name: &str, pod: &PodFacts, since: Micros) {
        // A pod whose process has ended can only be waiting for a finalizer, which the status names.
        let facts = self.ctx.observation.any_node(name);
        if pod.is_terminated() && facts.is_some_and(|facts| facts.held.is_some()) {
            self.wait_since(since, limits::FINALIZER_STALLS_AFTER_MS);
        } else if self.wait_since(since, limits::POD_STUCK_MS)
            && let Some(host) = &pod.host
        {
            let message = format!(
                "{name} is stuck terminating although its host is ready: its process may be \
                 blocked on its disk; restart host {host}"
            );
            self.plan.emit(EventReason::PodStuckTerminating, message);
        }
    }
}
