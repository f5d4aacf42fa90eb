//! Holds the nodes back while the first one's volume is being filled, and records on the PVCs what
//! their data began with.

use super::planner::Planner;
use crate::model::{Action, NodeFacts};
use crate::rules::restore;

impl Planner<'_> {
    /// Plans only for the first node if a restore is in progress, and returns whether one is.
    pub(super) fn plan_restore(&mut self) -> bool {
        let Some((name, facts)) = restore::first_node(self.ctx) else {
            return false;
        };
        let missing = NodeFacts::default();
        let facts = facts.unwrap_or(&missing);
        if restore::awaiting_data(self.ctx).is_none() {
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
            let create = Action::create_pvc(self.ctx.observation, name);
            let why = "the restore needs a volume to fill";
            self.plan.act(create, why);
        }
        true
    }

    /// Annotates the PVCs that an earlier release has created, so that a later cluster with the same
    /// `spec.bootstrap` adopts them.
    pub(super) fn record_bootstrap(&mut self) {
        let observation = self.ctx.observation;
        let cluster = &observation.cluster;
        let hash = cluster
            .bootstrap
            .as_ref()
            .and_then(|facts| facts.hash.as_ref());
        if hash.is_none() || !restore::had_view(self.ctx) {
            return;
        }
        for (name, facts) in observation.all_nodes() {
            if facts.pvc.as_ref().is_some_and(|pvc| {
                pvc.bootstrap.as_ref() != hash && !pvc.deleting && !pvc.is_foreign(&cluster.id)
            }) {
                let node = name.clone();
                let why = "the cluster has started on it";
                self.plan.act(Action::RecordPvcBootstrap { node }, why);
            }
        }
    }
}
