//! Plans the creation and deletion of pods and PVCs. A PVC that may hold the only copy of an
//! acknowledged write is never deleted.

use standby_api::names;
use standby_api::reasons::{EventReason, Phase};

use super::planner::Planner;
use crate::health::compatibility::has_other_interface;
use crate::model::{Action, NodeFacts, Observation, PhaseExt, PodFacts, PvcFacts, role_in};
use crate::rules::rollout::{self, trial};
use crate::rules::sync_standby;
use crate::spec::last_healthy::Revision;

const POD_FINISHED: &str = "it has terminated and will not be restarted";
const PROTECTED: &str = "spec.deletionProtection is true";
const OTHER_INTERFACE: &str = "the volume holds data of another interface";

impl Planner<'_> {
    pub(super) fn plan_pods_and_volumes(&mut self) {
        let observation = self.ctx.observation;
        let is_replica_cluster = observation.cluster.sites.is_replica();
        match self.situation.phase {
            Phase::Deleting => self.release_cluster(),
            Phase::Hibernating | Phase::Hibernated => self.hibernate_pods(),
            // Without the recorded view, the site's role may be out of date.
            Phase::ViewUnknown if is_replica_cluster => {}
            _ if is_replica_cluster => self.retire_candidates(),
            _ => self.plan_candidates(),
        }
    }

    /// Plans the pods and PVCs of the nodes that may take over.
    fn plan_candidates(&mut self) {
        let observation = self.ctx.observation;
        if self.plan_start() {
            return;
        }
        let missing = NodeFacts::default();
        // A pod that never takes over may still hold the name. Its group's plan deletes it.
        let wanted = observation.cluster.wanted.iter();
        for name in wanted.filter(|name| !observation.replicas.contains_key(*name)) {
            let facts = observation.node(name).unwrap_or(&missing);
            self.ensure_node(name, facts);
            self.replace_stuck_pod(name, facts);
        }
        for (name, facts) in &observation.nodes {
            if !observation.wanted(name) {
                self.plan_surplus_node(name, facts);
            }
            self.update_role_label(name, facts);
        }
        self.plan_rollout();
    }

    fn release_cluster(&mut self) {
        let observation = self.ctx.observation;
        let cluster = &observation.cluster;
        let mut nodes = Vec::new();
        for (name, facts) in observation.all_nodes() {
            let Some(pvc) = &facts.pvc else { continue };
            // A later cluster with this name would mistake such a PVC for data, or for its own restore.
            if self.situation.unused_volumes.contains(name) {
                if !pvc.owned {
                    let why = "the cluster never started, so it holds no write";
                    self.plan.act(Action::OwnPvc { node: name.clone() }, why);
                }
            } else if must_retain(observation, facts) {
                nodes.push(name.clone());
            }
        }
        let (why, authorities) = if cluster.retain_volumes {
            ("storage.deletionPolicy is Retain", true)
        } else if cluster.protected {
            (PROTECTED, true)
        } else {
            (OTHER_INTERFACE, false)
        };
        let mut kept = Vec::from_iter(authorities.then(|| "the Secrets of the CAs".to_owned()));
        if !nodes.is_empty() {
            kept.insert(0, format!("the PVCs {}", nodes.join(", ")));
            self.plan.act(Action::RetainPvcs { nodes }, why);
        }
        if !kept.is_empty() {
            let message = format!(
                "{} stay, because {why}. A new cluster with this name adopts them. To remove them: \
                 kubectl -n {} delete pvc,secret -l {}={}",
                kept.join(" and "),
                cluster.namespace,
                names::LABEL_CLUSTER,
                cluster.name
            );
            self.plan.emit(EventReason::Retained, message);
        }
        self.plan
            .act(Action::Release, "the cluster is being deleted");
    }

    /// Deletes every pod once the primary has stepped down. The PVCs and the view are kept.
    fn hibernate_pods(&mut self) {
        for (name, facts) in &self.ctx.observation.nodes {
            self.apply_deletion_policy(name, facts);
            let Some(pod) = &facts.pod else { continue };
            if pod.deleting_since.is_some() {
                self.await_termination(name, facts);
            } else if facts.holds_deleted_pvc()
                || (facts.is_losing_volume() && self.volume_may_be_needed(name))
            {
                // Stopped nodes report no damage, so any volume may be the last intact copy.
                let message = format!(
                    "{name} is not hibernated: its PVC is being deleted, and only its pod \
                     preserves a volume that may be needed"
                );
                self.plan.emit(EventReason::VolumeTerminating, message);
            } else if self.situation.may_delete_all_pods {
                self.plan
                    .act(Action::delete_pod(name, pod), "spec.hibernated is true");
            }
        }
    }

    /// Ensures that a node has a usable PVC and a pod that can run.
    fn ensure_node(&mut self, name: &str, facts: &NodeFacts) {
        let Some(pvc) = &facts.pvc else {
            return self.create_node(name, facts);
        };
        if !pvc.is_usable() {
            return self.replace_lost_volume(name, facts, pvc);
        }
        self.apply_deletion_policy(name, facts);
        self.expand_pvc(name, pvc);
        let Some(pod) = &facts.pod else {
            return self.create_pod(name, "the node has no pod");
        };
        if pod.deleting_since.is_some() {
            self.await_termination(name, facts);
        } else if !self.replace_pod_that_cannot_run(name, pod, pvc) {
            self.handle_refused_volume(name, facts);
            self.warn_pod_stuck_starting(name, pod);
            self.handle_lost_host(name, facts, pod);
        }
    }

    /// Creates the missing PVC of a node, and its pod if that is missing too.
    pub(super) fn create_node(&mut self, name: &str, facts: &NodeFacts) {
        let create = Action::create_pvc(self.ctx.observation, name);
        self.plan.act(create, "the node has no PVC");
        if facts.pod.is_none() {
            self.create_pod(name, "the node has no pod");
        }
    }

    /// Deletes a pod that will never run, and returns whether it is one.
    pub(super) fn replace_pod_that_cannot_run(
        &mut self,
        name: &str,
        pod: &PodFacts,
        pvc: &PvcFacts,
    ) -> bool {
        let why = if pod.finished {
            POD_FINISHED
        } else if has_stale_volume_affinity(pod, pvc) && !pod.may_be_restoring() {
            "it is unschedulable, and was created for another volume or before it had one"
        } else if self.ctx.tracker.unplaced.get(name) == Some(&pod.uid) {
            "only a host with other copies can take it"
        } else {
            return false;
        };
        self.plan.act(Action::delete_pod(name, pod), why);
        true
    }

    /// Creates the pod of `name`. During a trial, only the node under trial gets the current spec.
    pub(super) fn create_pod(&mut self, name: &str, why: &str) {
        let observation = self.ctx.observation;
        let is_held =
            trial::hold(observation, name).is_some_and(|hold| hold.applies_to_broken_pods());
        // The last healthy spec could put a new volume on the host that the old one has just left. That is
        // better than an outage, which the current spec may be causing.
        let pvc = observation.pvc(name);
        let avoids_expiring_hosts = pvc.is_none_or(PvcFacts::is_pending)
            && self.ctx.tracker.outage.is_none()
            && observation
                .cluster
                .desired_for(name)
                .drops_karpenter_toleration;
        let is_trial =
            (self.ctx.tracker.trials.includes(name) || avoids_expiring_hosts) && !is_held;
        let revision = if is_trial || trial::fallback(observation, name).is_none() {
            Revision::Desired
        } else {
            Revision::LastHealthy
        };
        let create = Action::CreatePod {
            node: name.to_owned(),
            revision,
            may_share_host: self.ctx.tracker.unplaced.contains_key(name),
        };
        self.plan.act(create, why);
    }

    /// Plans for a node above `spec.instances`. It keeps running while the cluster may need it, and
    /// is then removed.
    fn plan_surplus_node(&mut self, name: &str, facts: &NodeFacts) {
        if facts.active_pod().is_none() {
            self.await_termination(name, facts);
        }
        match self.situation.phase {
            // A wanted node may be waiting for the capacity that this one occupies.
            Phase::AwaitingNodes if self.situation.unused_volumes.contains(name) => {
                if let Some(pod) = facts.active_pod() {
                    let why = "it is above spec.instances, and its volume never had a view";
                    self.plan.act(Action::delete_pod(name, pod), why);
                }
            }
            // Its volume may hold the highest epoch (V10), so it runs until it has reported.
            Phase::AwaitingNodes | Phase::RecoveryBlocked => {
                if facts.pvc.is_some() {
                    self.ensure_node(name, facts);
                    self.replace_broken_surplus_pod(name, facts);
                } else if let Some(pod) = facts.active_pod().filter(|pod| pod.host.is_none()) {
                    let why = "it is above spec.instances, and has neither a volume nor a host";
                    self.plan.act(Action::delete_pod(name, pod), why);
                }
            }
            phase if phase.awaits_view() => {}
            _ if self.ctx.observation.view_needs(name) => {
                self.keep_surplus_node_running(name, facts);
                self.replace_broken_surplus_pod(name, facts);
            }
            _ => self.remove_surplus_node(name, facts),
        }
    }

    /// Keeps a surplus node running while it is in the complete set, since other nodes may have
    /// lost writes that it has.
    fn keep_surplus_node_running(&mut self, name: &str, facts: &NodeFacts) {
        let Some(pvc) = facts.pvc.as_ref().filter(|pvc| pvc.is_usable()) else {
            return;
        };
        if let Some(pod) = facts.active_pod().filter(|pod| pod.finished) {
            self.plan.act(Action::delete_pod(name, pod), POD_FINISHED);
        } else if facts.pod.is_none() {
            self.create_pod(
                name,
                "it is above spec.instances, but the view names it as complete",
            );
        }
        self.expand_pvc(name, pvc);
    }

    /// Surplus nodes take no part in rolling updates, but a pod that does not run is still
    /// recreated from the current spec.
    pub(super) fn replace_broken_surplus_pod(&mut self, name: &str, facts: &NodeFacts) {
        match rollout::due(self.ctx.observation, name) {
            Some(due) if due.is_dead() && !self.plan.deletes_a_pod() => {
                self.plan.act(due.replace(true), due.why());
            }
            _ => self.replace_stuck_pod(name, facts),
        }
    }

    /// Removes a surplus node that the view does not need. That view must be known to be current:
    /// one restored from a backup may name the wrong nodes as complete.
    fn remove_surplus_node(&mut self, name: &str, facts: &NodeFacts) {
        let observation = self.ctx.observation;
        let situation = self.situation;
        let Some(view) = observation.view() else {
            return;
        };
        // It may have the only copy of committed entries that the primary lacks (V11). An Event
        // reports that.
        let refuses_primary = facts.live().is_some_and(|report| report.refuses_view);
        if refuses_primary || situation.keep_all_volumes.is_some() {
            return;
        }
        // It may be the best remaining copy once the complete nodes are gone.
        if !view
            .complete
            .iter()
            .any(|node| observation.is_active(&node.name))
        {
            return;
        }
        // A primary that acknowledges alone may still need it as a standby.
        let is_settled = situation.phase == Phase::Healthy
            || (situation.phase == Phase::Alone
                && sync_standby::primary_suffices(observation, view));
        if !is_settled {
            return;
        }
        if let Some(pod) = facts.active_pod() {
            self.plan
                .act(Action::delete_pod(name, pod), "it is above spec.instances");
        }
        let Some(pvc) = removable_pvc(observation, facts).filter(|_| facts.pod.is_none()) else {
            return;
        };
        if let Some(why) = situation.reason_to_keep_spare(facts) {
            return self.plan.defer(format!("delete PVC {name}"), why);
        }
        self.plan
            .act(Action::delete_pvc(name, pvc), "it is above spec.instances");
    }

    fn update_role_label(&mut self, name: &str, facts: &NodeFacts) {
        let (Some(view), Some(pod)) = (self.ctx.observation.view(), facts.active_pod()) else {
            return;
        };
        let role = role_in(Some(view), name).as_str();
        if pod.role_label.as_deref() != Some(role) {
            let node = name.to_owned();
            let why = format!("that is its role in epoch {}", view.epoch);
            self.plan.act(Action::LabelPod { node, role }, why);
        }
    }

    /// Makes the PVC's owner reference match `storage.deletionPolicy`.
    pub(super) fn apply_deletion_policy(&mut self, name: &str, facts: &NodeFacts) {
        let Some(pvc) = facts.pvc.as_ref().filter(|pvc| !pvc.deleting) else {
            return;
        };
        let observation = self.ctx.observation;
        let node = name.to_owned();
        let action = match (pvc.owned, must_retain(observation, facts)) {
            (true, true) => Action::RetainPvcs { nodes: vec![node] },
            (false, false) if is_known_to_be_ours(observation, facts) => Action::OwnPvc { node },
            _ => return,
        };
        let why = if has_other_interface(facts) {
            OTHER_INTERFACE
        } else if observation.cluster.protected {
            PROTECTED
        } else {
            "storage.deletionPolicy or spec.deletionProtection has changed"
        };
        self.plan.act(action, why);
    }
}

/// The PVC to delete when the node is removed. One of another history may be its last copy.
pub(super) fn removable_pvc<'a>(
    observation: &Observation,
    facts: &'a NodeFacts,
) -> Option<&'a PvcFacts> {
    let pvc = facts.pvc.as_ref();
    pvc.filter(|pvc| !pvc.deleting && !pvc.is_foreign(&observation.cluster.id))
}

/// Whether the node's PVC must outlive the cluster.
fn must_retain(observation: &Observation, facts: &NodeFacts) -> bool {
    let cluster = &observation.cluster;
    cluster.retain_volumes || cluster.protected || has_other_interface(facts)
}

/// Whether the node's volume is known to suit this cluster. An adopted one may hold data of another
/// interface. The only fix for that mistake is to delete the cluster, which must spare the data.
fn is_known_to_be_ours(observation: &Observation, facts: &NodeFacts) -> bool {
    let has_run = observation.cluster.hibernated && observation.view().is_some();
    facts.pvc_created_for_cluster || facts.report.is_some() || has_run
}

/// Whether a pod is unschedulable and lacks its volume's node affinity. Either it was created
/// before the volume existed, so the scheduler counts hosts that the volume cannot reach, or it was
/// created for a volume that is gone.
fn has_stale_volume_affinity(pod: &PodFacts, pvc: &PvcFacts) -> bool {
    pod.is_unschedulable() && pod.pinned_volume != pvc.volume
}
