//! The pods and PVCs of a group that never takes over. Nothing is deleted merely because the group
//! is unreachable, and no volume while it might be the last copy.

use standby_api::reasons::{EventReason, GroupReason};
use standby_core::Micros;

use super::GroupPlan;
use crate::limits;
use crate::model::{
    Action, GroupName, HostFacts, NodeFacts, NodeRole, Observation, PodFacts, PvcFacts,
};
use crate::plan::planner::Planner;
use crate::plan::pods::removable_pvc;
use crate::rules::groups::is_diverged;

impl Planner<'_> {
    /// `whole` is the cluster's observation, and `blocker` says why no volume may be created.
    pub(super) fn plan_group_pods(
        &mut self,
        group: &GroupPlan,
        whole: &Observation,
        blocker: Option<&str>,
    ) {
        let observation = self.ctx.observation;
        if observation.cluster.hibernated {
            for (name, facts) in &observation.nodes {
                self.apply_deletion_policy(name, facts);
                self.stop_member(name, facts, "spec.hibernated is true");
            }
            return;
        }
        let missing = NodeFacts::default();
        for name in &observation.cluster.wanted {
            let facts = observation.node(name).unwrap_or(&missing);
            if whole.node(name).is_some() {
                let why = "a node that may take over has that name; wait until it is removed";
                self.plan.defer(format!("create {name}"), why.to_owned());
            } else if let Some(why) = blocker.filter(|_| facts.pvc.is_none()) {
                self.plan.defer(format!("create {name}"), why.to_owned());
            } else {
                self.ensure_member(group, name, facts);
            }
        }
        for (name, facts) in &observation.nodes {
            if !observation.wanted(name) {
                self.remove_member(name, facts, whole);
            }
        }
        if group.state != GroupReason::Unreachable {
            self.plan_group_rollout(group);
        }
    }

    fn ensure_member(&mut self, group: &GroupPlan, name: &str, facts: &NodeFacts) {
        let is_partitioned = group.state == GroupReason::Unreachable;
        let Some(pvc) = &facts.pvc else {
            return self.create_node(name, facts);
        };
        if pvc.is_usable() {
            self.apply_deletion_policy(name, facts);
            self.expand_pvc(name, pvc);
        }
        match &facts.pod {
            Some(pod) if pod.deleting_since.is_some() => {
                if !is_partitioned {
                    self.await_member_termination(name, facts, pod);
                }
            }
            _ if !pvc.is_usable() => self.replace_member_volume(group, name, facts, pvc),
            None => self.create_pod(name, "the node has no pod"),
            Some(_) if is_partitioned => {}
            Some(pod) => {
                if self.replace_pod_that_cannot_run(name, pod, pvc) {
                    return;
                }
                if !is_diverged(facts) {
                    self.handle_refused_volume(name, facts);
                }
                self.warn_pod_stuck_starting(name, pod);
                self.replace_stuck_pod(name, facts);
                self.move_member_off_lost_host(name, facts, pod, pvc);
                self.label_member(name, facts, pod);
            }
        }
    }

    fn label_member(&mut self, name: &str, facts: &NodeFacts, pod: &PodFacts) {
        let role = standby_api::NodeRole::Replica.as_str();
        let follows = facts
            .live()
            .is_some_and(|report| report.role == NodeRole::Follower);
        if follows && pod.role_label.as_deref() != Some(role) {
            let node = name.to_owned();
            self.plan
                .act(Action::LabelPod { node, role }, "it never takes over");
        }
    }

    /// Force-deletes a terminating pod whose host is down. Its process acknowledges nothing (V12),
    /// so it does no harm if it still runs.
    fn await_member_termination(&mut self, name: &str, facts: &NodeFacts, pod: &PodFacts) {
        let Some(since) = pod.deleting_since else {
            return;
        };
        if facts.host_downtime(self.ctx.now) == Micros(0) {
            self.warn_pod_stuck_terminating(name, pod, since);
        } else if self.may_release_volume(name, facts)
            && self.wait_since(since, limits::POD_TERMINATING_MAX_MS)
        {
            let why = "it is being deleted and its host is unreachable";
            self.plan.act(Action::force_delete_pod(name, pod), why);
        }
    }

    /// Whether the pod may go although a PVC that is being deleted would go with it.
    fn may_release_volume(&mut self, name: &str, facts: &NodeFacts) -> bool {
        let keep = self.situation.keep_all_volumes.clone();
        let keep = keep.or_else(|| self.situation.reason_to_keep_spare(facts));
        let Some(why) = keep.filter(|_| facts.is_losing_volume()) else {
            return true;
        };
        let message = format!("{name}: its volume is being deleted or lost; its pod stays: {why}");
        self.plan.emit(EventReason::VolumeTerminating, message);
        false
    }

    /// Makes way for a new PVC. Kubernetes removes the old one once no pod uses it.
    fn replace_member_volume(
        &mut self,
        group: &GroupPlan,
        name: &str,
        facts: &NodeFacts,
        pvc: &PvcFacts,
    ) {
        if group.state == GroupReason::Unreachable
            || !self.may_release_volume(name, facts)
            || self.lost_volume_may_return(name, facts)
        {
            return;
        }
        if !pvc.deleting {
            let why = "its volume is lost, and the primary has every write";
            self.plan.act(Action::delete_pvc(name, pvc), why);
        }
        let Some(pod) = &facts.pod else { return };
        if let Err(blocker) = group.check_may_disrupt(name) {
            let message = format!("{name}: its volume is being deleted; waiting for {blocker}");
            self.plan.emit(EventReason::VolumeTerminating, message);
        } else if !self.plan.deletes_a_pod() {
            let why = "its volume is being deleted or lost, and the pod still uses it";
            self.plan.act(Action::delete_pod(name, pod), why);
        }
    }

    /// Replaces a pod whose host has been down for `failover.replaceAfterMs`, in a group that is not
    /// partitioned.
    fn move_member_off_lost_host(
        &mut self,
        name: &str,
        facts: &NodeFacts,
        pod: &PodFacts,
        pvc: &PvcFacts,
    ) {
        let observation = self.ctx.observation;
        let now = self.ctx.now;
        if facts.host_downtime(now) == Micros(0) || facts.live().is_some() {
            return;
        }
        // After a partition, members return one by one. The time before that does not count.
        let heard_since = self.ctx.tracker.replicas.heard_since(observation);
        let Some(since) = heard_since.or(facts.host_gone().then_some(Micros(0))) else {
            return;
        };
        let downtime = facts
            .host_downtime(now)
            .min(now.since(since.max(pod.since)));
        let timeout = observation.cluster.replace_after;
        if !self.plan.wait_for(downtime, timeout)
            || !self.wait_since(since, limits::GROUP_RECONNECT_MS)
        {
            return;
        }
        let stranded = pvc.bound_to_host.as_ref();
        let Some(host) = stranded.filter(|_| pvc.volume_host != HostFacts::Ready) else {
            let why = "its host is down, and its volume can be used elsewhere";
            return self.plan.act(Action::force_delete_pod(name, pod), why);
        };
        let detail = if !pvc.topology_known || !facts.host_gone() {
            "which is not ready and may come back".to_owned()
        } else if let Some(why) = &self.situation.keep_all_volumes {
            format!("which is gone; it is kept because {why}")
        } else {
            let why = format!("its volume was on host {host}, which is gone");
            self.plan.act(Action::delete_pvc(name, pvc), &why);
            return self.plan.act(Action::force_delete_pod(name, pod), why);
        };
        let message = format!("{name} is waiting: its volume is on host {host}, {detail}");
        self.plan.emit(EventReason::WaitingForHost, message);
    }

    pub(in crate::plan) fn stop_member(&mut self, name: &str, facts: &NodeFacts, why: &str) {
        let Some(pod) = &facts.pod else { return };
        if pod.deleting_since.is_some() {
            self.await_member_termination(name, facts, pod);
        } else if self.may_release_volume(name, facts) {
            self.plan.act(Action::delete_pod(name, pod), why);
        }
    }

    /// Removes a node that its group no longer has. If a candidate needs its name, that candidate
    /// takes over the volume, which holds only committed entries.
    fn remove_member(&mut self, name: &str, facts: &NodeFacts, whole: &Observation) {
        let why = if whole.wanted(name) {
            "it is to be a node that may take over"
        } else if whole.cluster.group_name_of(name) == GroupName::Own {
            "it is above spec.instances"
        } else {
            "it is not in spec.replicaGroups"
        };
        self.stop_member(name, facts, why);
        let pvc = removable_pvc(whole, facts);
        let Some(pvc) = pvc.filter(|_| !whole.wanted(name) && facts.pod.is_none()) else {
            return;
        };
        if let Some(keep) = &self.situation.keep_all_volumes {
            let why = format!("it may be the last copy: {keep}");
            self.plan.defer(format!("delete PVC {name}"), why);
        } else if let Some(why) = self.situation.reason_to_keep_spare(facts) {
            self.plan.defer(format!("delete PVC {name}"), why);
        } else {
            self.plan.act(Action::delete_pvc(name, pvc), why);
        }
    }
}
