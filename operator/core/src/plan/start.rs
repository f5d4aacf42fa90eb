//! Plans the pods and PVCs of a cluster that has yet to start, and records on the PVCs what their data
//! began with.

use super::planner::Planner;
use crate::model::{Action, NodeFacts, Recorded, StartVerdict};
use crate::resources::origin::OriginRecord;
use crate::rules::{restore, start};
use crate::spec::requests::Candidate;

const NOT_CHOSEN: &str = "the cluster does not start from its volume";

impl Planner<'_> {
    /// Plans what precedes the usual start of the nodes, and returns whether they must wait for it.
    pub(super) fn plan_start(&mut self) -> bool {
        let (observation, start) = (self.ctx.observation, &self.situation.start);
        let mut nodes = observation.nodes.iter();
        if let Some((name, facts)) =
            nodes.find(|(_, facts)| restore::is_abandoned(observation, start, facts))
        {
            self.discard_unchosen(name, facts);
            return true;
        }
        match &start.verdict {
            StartVerdict::Started => false,
            StartVerdict::From(Candidate::Volumes) if start::is_recorded(observation, start) => {
                false
            }
            _ if start.needs_new_volumes() => {
                self.replace_retained_volumes() || self.plan_restore()
            }
            _ => {
                self.read_retained_volumes();
                true
            }
        }
    }

    /// Runs a node on each retained volume, only for its report. The PVCs stay as they are.
    fn read_retained_volumes(&mut self) {
        for (name, facts) in &self.ctx.observation.nodes {
            let Some(pvc) = facts
                .pvc
                .as_ref()
                .filter(|_| !facts.pvc_created_for_cluster)
            else {
                continue;
            };
            match &facts.pod {
                Some(pod) if pod.deleting_since.is_some() => self.await_termination(name, facts),
                Some(pod) if pvc.deleting => {
                    self.plan
                        .act(Action::delete_pod(name, pod), "its PVC is being deleted");
                }
                Some(pod) => {
                    if !self.replace_pod_that_cannot_run(name, pod, pvc) {
                        self.warn_pod_stuck_starting(name, pod);
                        self.replace_broken_surplus_pod(name, facts);
                    }
                }
                None if pvc.is_usable() => {
                    self.create_pod(name, "it reports what its volume holds");
                }
                None => {}
            }
        }
    }

    /// Removes the view and the volumes that the user has not chosen. All but the first volume stay until
    /// the restore has succeeded. Returns whether the next step must wait.
    fn replace_retained_volumes(&mut self) -> bool {
        let (observation, start) = (self.ctx.observation, &self.situation.start);
        if let Some(view) = observation.view() {
            if start.is_chosen {
                self.plan.act(
                    Action::DiscardView(view.clone()),
                    "the cluster does not start from its volumes",
                );
            }
            return true;
        }
        if observation.cluster.id.0 != observation.cluster.start.uid {
            return true;
        }
        if !start.is_chosen {
            return false;
        }
        let awaited = restore::awaiting_data(observation, start);
        let mut must_wait = observation.recorded != Recorded::Absent;
        let others = observation
            .nodes
            .iter()
            .filter(|(_, facts)| !facts.pvc_created_for_cluster);
        for (name, facts) in others.filter(|_| observation.recorded == Recorded::Absent) {
            if awaited.is_none_or(|first| first == name) {
                self.discard_unchosen(name, facts);
                must_wait = true;
            } else {
                self.stop(name, facts);
            }
        }
        must_wait
    }

    fn discard_unchosen(&mut self, name: &str, facts: &NodeFacts) {
        self.stop(name, facts);
        if let Some(pvc) = facts.pvc.as_ref().filter(|pvc| !pvc.deleting) {
            let (node, uid) = (name.to_owned(), pvc.uid.clone());
            self.plan.act(Action::DiscardPvc { node, uid }, NOT_CHOSEN);
        }
    }

    fn stop(&mut self, name: &str, facts: &NodeFacts) {
        match facts.active_pod() {
            Some(pod) => self.plan.act(Action::delete_pod(name, pod), NOT_CHOSEN),
            None => self.await_termination(name, facts),
        }
    }

    /// Plans only for the first node if a restore is in progress, and returns whether one is.
    fn plan_restore(&mut self) -> bool {
        let (observation, start) = (self.ctx.observation, &self.situation.start);
        let Some(name) = restore::first_node(observation, start) else {
            return false;
        };
        let missing = NodeFacts::default();
        let facts = observation.node(name).unwrap_or(&missing);
        if restore::awaiting_data(observation, start).is_none() {
            // It is scheduled first, because its volume may be bound to a host.
            if facts.pod.is_none() {
                self.create_pod(name, "its volume needs no further restore");
            }
            return facts.pod.is_none();
        }
        self.apply_deletion_policy(name, facts);
        if let Some(pod) = facts.active_pod() {
            if !pod.may_be_restoring() {
                let why = "its volume must be filled first";
                self.plan.act(Action::delete_pod(name, pod), why);
            }
        } else if facts.pod.is_some() {
            self.await_termination(name, facts);
        } else if facts.pvc.is_none() {
            let create = Action::create_pvc(observation, name);
            self.plan.act(create, "the restore needs a volume to fill");
        }
        true
    }

    /// Annotates each PVC whose record is missing or outdated.
    pub(super) fn record_origin(&mut self) {
        let (observation, start) = (self.ctx.observation, &self.situation.start);
        let is_new = start.verdict != StartVerdict::Started;
        let is_deleted_unstarted = is_new && observation.cluster.deleting;
        let is_switching =
            start.needs_new_volumes() && observation.cluster.id.0 != observation.cluster.start.uid;
        let mut nodes = observation.nodes.values();
        let has_abandoned =
            is_new && nodes.any(|facts| restore::is_abandoned(observation, start, facts));
        let Some(wanted) = start
            .record
            .as_ref()
            .filter(|_| !is_deleted_unstarted && !is_switching && !has_abandoned)
        else {
            return;
        };
        for (name, pvc) in start::recordable(observation) {
            let is_current = |record: &OriginRecord| {
                record.revision == wanted.revision && record.pvc_uid == pvc.uid
            };
            if !pvc.record.as_ref().is_some_and(is_current) {
                let node = name.clone();
                let pvc_uid = pvc.uid.clone();
                let record = OriginRecord {
                    pvc_uid,
                    ..wanted.clone()
                };
                let why = "the next cluster with this name must know it";
                self.plan.act(Action::RecordPvcOrigin { node, record }, why);
            }
        }
    }
}
