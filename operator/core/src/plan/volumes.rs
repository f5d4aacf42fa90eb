//! Handles volumes that are being deleted, lost, or refused by their node.

use standby_api::reasons::{EventReason, Phase};
use standby_core::Micros;

use super::planner::Planner;
use crate::health::connectivity::primary_reaches;
use crate::health::disk;
use crate::model::{Action, NodeFacts, Observation, PvcFacts};
use crate::rules::{rollout, volume_discard};

/// Whether the node's disk is full or hung, and the node is not worth keeping. Beside a full primary, a
/// full node has every write, so it stays while another node is down.
fn has_useless_disk(observation: &Observation, name: &str) -> bool {
    let is_full = |name: &str| (observation.live_by_name(name)).is_some_and(|node| node.disk_full);
    let runs = |facts: &NodeFacts| facts.live().is_some() && facts.active_pod().is_some();
    let is_down = |other: &String| !observation.node(other).is_some_and(runs);
    let is_worth_keeping = is_full(name)
        && (observation.view()).is_some_and(|view| is_full(&view.primary.name))
        && observation.cluster.wanted.iter().any(is_down);
    disk::is_full_or_hung(observation, name) && !is_worth_keeping
}

impl Planner<'_> {
    /// Whether the node's volume may hold the only copy of an acknowledged write.
    pub(super) fn volume_may_be_needed(&self, name: &str) -> bool {
        self.situation
            .volume_may_be_needed(self.ctx.observation, name)
    }

    /// Whether deleting the node's pod would also destroy a volume that may be needed.
    pub(super) fn holds_needed_pvc(&self, name: &str) -> bool {
        let facts = self.ctx.observation.node(name);
        let situation = self.situation;
        let Some(facts) = facts.filter(|facts| facts.holds_deleted_pvc()) else {
            return false;
        };
        // A cluster that has yet to start keeps no volume that the user deletes or has not chosen.
        if situation.start.is_undecided() || situation.start.needs_new_volumes() {
            return false;
        }
        situation.reason_to_keep_spare(facts).is_some()
            || (self.volume_may_be_needed(name) && !situation.unused_volumes.contains(name))
    }

    /// Removes every deletion of a pod that [holds a needed PVC](Self::holds_needed_pvc), so that
    /// no other step has to check for it.
    pub(super) fn protect_pods_holding_deleted_pvcs(&mut self) {
        let mut actions = std::mem::take(&mut self.plan.actions);
        actions.retain(|planned| match &planned.action {
            Action::DeletePod { node, .. } => !self.holds_needed_pvc(node),
            _ => true,
        });
        self.plan.actions = actions;
    }

    /// Checks that the volume of a node that will not recover by itself may be discarded now. See
    /// [`volume_discard`] for why this is safe.
    pub(super) fn check_may_discard(&self, name: &str) -> Result<(), String> {
        let observation = self.ctx.observation;
        if observation.view().is_some_and(|view| view.needs(name)) {
            return Err("the view lists it as having every acknowledged write".into());
        }
        if let Some(why) = &self.situation.keep_all_volumes {
            return Err(why.clone());
        }
        // The node may be about to become the standby (V4).
        if primary_reaches(observation, name) {
            return Err("the primary still reaches its node".into());
        }
        if self.situation.phase != Phase::Healthy
            && let Some(other) = volume_discard::resync_in_progress(self.ctx, name, |other| {
                self.plan.deletes_pvc(other)
            })
        {
            return Err(format!("{other} must be in sync first"));
        }
        Ok(())
    }

    /// Handles a node whose PVC is being deleted or whose volume is lost. While the view needs the
    /// node, it is left alone until others are in sync. Then its pod is deleted to make way for a
    /// new PVC.
    pub(super) fn replace_lost_volume(&mut self, name: &str, facts: &NodeFacts, pvc: &PvcFacts) {
        let observation = self.ctx.observation;
        let situation = self.situation;
        let problem = if pvc.deleting {
            "the PVC is being deleted"
        } else {
            "the volume is lost"
        };
        // A lost volume does not count as unused: its PVC would have to be deleted first.
        let is_unused = pvc.deleting && situation.unused_volumes.contains(name);
        if self.volume_may_be_needed(name) && !is_unused {
            let message = format!("{name}: {problem}; its pod stays until other nodes are in sync");
            return self.plan.emit(EventReason::VolumeTerminating, message);
        }
        if facts.refuses_view()
            && !pvc.lost
            && situation.phase != Phase::Healthy
            && facts.active_pod().is_some()
        {
            let message = format!(
                "{name}: {problem}; its pod stays because it has writes that the primary lacks \
                 (V11)"
            );
            return self.plan.emit(EventReason::VolumeTerminating, message);
        }
        if let Some(why) = situation.reason_to_keep_spare(facts) {
            let message = format!("{name}: {problem}; its pod stays because {why}");
            return self.plan.emit(EventReason::VolumeTerminating, message);
        }
        if self.lost_volume_may_return(name, facts) {
            return;
        }
        let may_discard_volumes = situation.keep_all_volumes.is_none();
        if pvc.lost && !pvc.deleting && may_discard_volumes {
            let why = "its volume is lost, and other nodes have every acknowledged write";
            self.plan.act(Action::delete_pvc(name, pvc), why);
        }
        // Kubernetes removes the PVC once no pod uses it. A later reconcile creates a new one.
        let Some(pod) = facts.active_pod() else {
            return self.await_termination(name, facts);
        };
        // A dead host never reports its containers as terminated, so two nodes on dead hosts would
        // wait for each other. So would two nodes with bad disks.
        let host_is_dead = facts.host_downtime(self.ctx.now) > Micros(0) && facts.live().is_none();
        let skips_wait = is_unused
            || (host_is_dead && self.check_may_discard(name).is_ok())
            || (has_useless_disk(observation, name) && may_discard_volumes);
        if !skips_wait && let Err(blocker) = rollout::check_may_disrupt(observation, name) {
            let message = format!("{name}: {problem}; waiting for {blocker}");
            self.plan.emit(EventReason::VolumeTerminating, message);
        } else if !self.plan.deletes_a_pod() {
            let why = format!("{problem}, and the pod still uses it");
            self.plan.act(Action::delete_pod(name, pod), why);
        }
    }

    /// Whether to wait for a `Lost` PVC. Some drivers recreate a `PersistentVolume` in order to change
    /// it, and its PVC is `Lost` in between.
    pub(super) fn lost_volume_may_return(&mut self, name: &str, facts: &NodeFacts) -> bool {
        let Some(pvc) = facts.pvc.as_ref().filter(|pvc| pvc.lost && !pvc.deleting) else {
            return false;
        };
        let now = self.ctx.now;
        let since = self
            .ctx
            .tracker
            .lost_pvcs
            .get(&pvc.uid)
            .copied()
            .unwrap_or(now);
        let elapsed = now.since(since).max(facts.host_downtime(now));
        let has_waited = self
            .plan
            .wait_for(elapsed, self.ctx.observation.cluster.replace_after);
        if !has_waited {
            let message = format!(
                "{name}: the volume is lost; it is replaced unless it returns within failover.replaceAfterMs"
            );
            self.plan.emit(EventReason::VolumeTerminating, message);
        }
        !has_waited
    }

    /// Handles a node that refuses its volume. Another cluster's volume is never deleted, because
    /// it may hold data that is still needed. An unusable volume of this cluster is deleted once
    /// other nodes have every write it could hold.
    pub(super) fn handle_refused_volume(&mut self, name: &str, facts: &NodeFacts) {
        let observation = self.ctx.observation;
        let situation = self.situation;
        let (Some(pod), Some(pvc)) = (facts.active_pod(), &facts.pvc) else {
            return;
        };
        let Some(report) = facts.live() else {
            if pod.container.found_foreign_volume() {
                let message = format!(
                    "{name} does not start: {}; if that volume is not needed, delete the PVC \
                     {name} and its pod",
                    pod.container.termination_message
                );
                self.plan.emit(EventReason::ForeignVolume, message);
            }
            return;
        };
        // The pod itself was created for another cluster.
        if report.cluster_id != observation.cluster.id {
            let message = format!(
                "{name} is refused: its volume belongs to cluster {}, and this is cluster {}; if \
                 that volume is not needed, delete the PVC {name} and its pod",
                report.cluster_id, observation.cluster.id
            );
            return self.plan.emit(EventReason::ForeignVolume, message);
        }
        let is_settled = situation.phase == Phase::Healthy && situation.suspicion.is_none();
        let primary_is_refused = observation.live_reports().any(|other| other.refuses_view);
        if !report.refuses() || primary_is_refused || !is_settled || observation.view_needs(name) {
            return;
        }
        if let Some(why) = situation.reason_to_keep_spare(facts) {
            return self.plan.defer(format!("delete PVC {name}"), why);
        }
        let pod_age = self.ctx.now.since(pod.since);
        if self
            .plan
            .wait_for(pod_age, observation.cluster.replace_after)
        {
            let why = format!(
                "it refuses ({}), and other nodes have every write that its volume could hold",
                report.refusal
            );
            self.plan.act(Action::delete_pvc(name, pvc), &why);
            self.plan.act(Action::delete_pod(name, pod), why);
        }
    }
}
