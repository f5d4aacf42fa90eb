//! The invariants that hold in every test. They read the simulated state, not the operator's observation of
//! the nodes, so a wrong belief of the operator cannot satisfy them.

use std::collections::BTreeSet;

use standby_core::{Micros, View};
use standby_operator_core::model::{Action, ClusterFacts, check_record};
use standby_operator_core::plan::Plan;
use standby_operator_core::reconciler::Round;
use standby_operator_core::spec::last_healthy::Revision;

use super::{Host, Pod, Sim, Volume, Write};

impl Sim {
    pub(super) fn check_plan(&mut self, Round { observation, plan }: &Round) {
        let cluster = &observation.cluster;
        if let Some((next, precondition)) = plan.view_to_record() {
            check_record(precondition, next).expect("the recorded view is valid");
            let approval = cluster.requests.accept_data_loss.as_ref();
            let is_approved = approval.is_some_and(|approval| {
                approval.node == next.primary.name && approval.epoch + 1 == next.epoch.0
            });
            let is_approved =
                is_approved || (precondition.is_recovery() && self.first_seen.is_some());
            if let Some(recorded) = self
                .recorded()
                .filter(|_| !cluster.sites.is_used() && !is_approved)
            {
                let succession = recorded.check_successor(next);
                succession.expect("only a change of sites or a loss needs an approval");
            }
        }
        if !cluster.hibernated && !cluster.deleting {
            self.check_disruptions(cluster, plan);
        }
        self.check_deletions(cluster, plan);
    }

    /// Checks that a primary which acknowledges a write has all earlier ones, unless their loss was approved.
    pub(super) fn check_nothing_lost(&self, primary: &str, view: &View, log: &[Write]) {
        let last = self.acknowledged.last();
        let is_approved =
            (view.loss.zip(last)).is_some_and(|(loss, last)| loss.epoch > last.position.epoch);
        assert!(
            is_approved || log.starts_with(&self.acknowledged),
            "{primary} acknowledges a write while missing earlier ones:\n{}",
            self.text
        );
    }

    /// Checks that an image which has never started reaches only one of the nodes that may take over.
    pub(super) fn check_new_pod(&self, node: &str, pod: &Pod) {
        let image = &pod.image;
        // Without an earlier spec, a new cluster or group has no other image to give a pod.
        let has_choice =
            |name: &str| self.has_healthy_spec(self.spec().for_node(name).group.as_ref());
        let is_untried =
            has_choice(node) && !self.started.is_empty() && !self.started.contains(image);
        // A deleted pod lingers if its host is down.
        let is_gone = |pod: &Pod| pod.deleting_since.is_some() && self.is_host_down(pod);
        let mut others = (self.pods.iter())
            .filter(|(name, pod)| *name != node && !is_gone(pod) && has_choice(name));
        let spreads = is_untried
            && self.broken.contains(image)
            && !pod.never_promoted
            && others.any(|(_, other)| !other.never_promoted && other.image == *image);
        assert!(!spreads, "{image} spreads to {node}:\n{}", self.text);
    }

    /// Whether the plan gives the node the last healthy spec back to end an outage. The node must be full or
    /// unreachable, unless writes have stopped for a minute, after which an unproved spec goes whatever the cause.
    fn is_rescued(&self, name: &str, plan: &Plan) -> bool {
        let is_rolled_back = plan.actions.iter().any(|planned| {
            matches!(&planned.action, Action::DeletePod { node, replacement: Some(new), .. }
                if node == name && new.revision == Revision::LastHealthy && !new.dry_run)
        });
        let is_long = self.now().since(self.written_at) >= Micros::from_millis(60_000);
        let is_suspect = self.is_full(name) || self.partitioned.contains(name);
        is_rolled_back && !self.has_written && (is_long || is_suspect)
    }

    fn works(&self, name: &str) -> bool {
        let mut primary = self.view.iter().map(|_| self.primary());
        self.follows_or_leads(name) && !primary.any(|primary| self.cannot_append(&primary, name))
    }

    /// Checks that no working pod makes way for one that the API server refuses.
    pub(super) fn check_expendable(&self, node: &str) {
        let stops_writes = !self.has_written && self.is_full(node);
        let works = self.works(node) && !stops_writes && !self.partitioned.contains(node);
        assert!(
            !works || self.is_subscriber(node),
            "{node} cannot be replaced:\n{}",
            self.text
        );
    }

    /// Checks that the plan disrupts no more of the nodes that may take over than the cluster can spare.
    fn check_disruptions(&self, cluster: &ClusterFacts, plan: &Plan) {
        let is_running = |name: &String| {
            let pod = self.pods.get(name);
            pod.is_some_and(|pod| pod.deleting_since.is_none() && pod.process.is_some())
        };
        let mut disrupted = BTreeSet::new();
        for planned in &plan.actions {
            if let Action::DeletePod { node, .. } = &planned.action
                && cluster.wanted.contains(node)
                && is_running(node)
                && !self.is_subscriber(node)
                && !self.is_discarded(node)
                && !self.disk(node).is_some_and(|disk| disk.refused)
            {
                disrupted.insert(node);
            }
        }
        assert!(
            disrupted.len() <= 1,
            "two nodes are disrupted at once:\n{plan}\n{}",
            self.text
        );
        // A pod that does not work may be replaced even if another is down.
        let works = disrupted
            .iter()
            .any(|name| self.works(name) && !self.is_rescued(name, plan));
        // Nor does a full primary or standby wait for a replica that is down, if the update gives it space.
        let is_needed = |name: &String| self.recorded().is_none_or(|view| view.needs(name));
        // If the operator does not know the spec of a pod, any other may have a higher quota.
        let may_gain_space = |name: &String| {
            let desired = cluster.desired_for(name);
            let is_known = |hash: &String| {
                *hash == desired.built_from || desired.earlier_limits.contains_key(hash)
            };
            self.process(name).is_some()
                && self.store.data >= self.quota_bytes(name)
                && !is_known(&self.pods[name].built_from)
        };
        let is_urgent = || {
            let mut needed = cluster.wanted.iter().filter(|name| is_needed(name));
            needed.any(|name| self.gains_space_from_new_pod(name) || may_gain_space(name))
        };
        let is_spared = |name: &String| is_running(name) || (!is_needed(name) && is_urgent());
        assert!(
            !works || cluster.wanted.iter().all(is_spared),
            "a working node is disrupted while another is down:\n{plan}\n{}",
            self.text
        );
    }

    /// The node's volume, unless its data is gone or unreadable whatever the operator does.
    pub fn readable_volume(&self, name: &str) -> Option<&Volume> {
        let volume = self.volume(name)?;
        let is_gone = |host| matches!(self.hosts[host], Host::Gone(_));
        let is_lost = (self.pvcs[name].lost && self.process(name).is_none())
            || volume.host.iter().any(is_gone);
        (!is_lost && !volume.refused).then_some(volume)
    }

    /// Whether the administrator has asked to discard the node's volume, with the writes that only it has.
    fn is_discarded(&self, name: &str) -> bool {
        let annotations = self.resource.metadata.annotations.as_ref();
        let request = annotations.and_then(|all| all.get("standby.dev/discard-volumes"));
        let choice = annotations.and_then(|all| all.get("standby.dev/start-from"));
        let is_replaced = choice.is_some_and(|choice| {
            let is_retained =
                (self.pvcs.get(name)).is_some_and(|pvc| pvc.created_for != self.uid());
            let is_for_volumes = choice.starts_with("volumes@");
            choice.ends_with(self.uid())
                && self.status().epoch.is_none()
                && is_retained != is_for_volumes
        });
        is_replaced
            || (request.zip(self.id(name)))
                .is_some_and(|(request, id)| request.contains(&id.to_string()))
    }

    /// Checks the PVCs that the plan deletes, and the deleted PVCs whose last pod it deletes.
    fn check_deletions(&mut self, cluster: &ClusterFacts, plan: &Plan) {
        let mut destroyed = Vec::new();
        for planned in &plan.actions {
            match &planned.action {
                Action::DeletePvc { node, .. } => {
                    let is_member = self.pvcs.get(node).is_some_and(|pvc| pvc.never_promoted);
                    let is_empty =
                        self.volume(node).is_none() && (is_member || self.acknowledged.is_empty());
                    assert!(
                        self.is_discarded(node)
                            || is_empty
                            || self.recorded().is_some_and(|view| !view.needs(node)),
                        "the PVC of {node} may hold the only copy of a write:\n{plan}\n{}",
                        self.text
                    );
                    self.pvc_deletions.push(format!("{node}: {}", planned.why));
                    destroyed.push(node);
                }
                Action::DiscardPvc { node, .. } => {
                    let has_run = self
                        .volume(node)
                        .is_some_and(|volume| volume.adopted.is_some());
                    assert!(
                        self.is_discarded(node) || !has_run,
                        "{node} is discarded unasked:\n{plan}\n{}",
                        self.text
                    );
                }
                Action::DeletePod { node, .. }
                    if self.pvcs.get(node).is_some_and(|pvc| pvc.deleting) =>
                {
                    destroyed.push(node);
                }
                _ => {}
            }
        }
        let others = self.pvcs.keys().filter(|name| !destroyed.contains(name));
        let remaining: Vec<&Volume> = others
            .filter_map(|name| self.readable_volume(name))
            .collect();
        for name in destroyed.iter().filter(|name| !self.is_discarded(name)) {
            if let Err(loss) = self.check_replaceable(cluster, name, &remaining) {
                panic!("{name} is destroyed, but {loss}:\n{plan}\n{}", self.text);
            }
        }
    }

    fn check_replaceable(
        &self,
        cluster: &ClusterFacts,
        name: &str,
        remaining: &[&Volume],
    ) -> Result<(), &'static str> {
        // A volume that seems lost may come back, so its writes count. Damage elsewhere is no reason
        // to keep it, because it cannot be a source.
        let pvc = &self.pvcs[name];
        let Some(volume) = self.volume(name).filter(|volume| !volume.log.is_empty()) else {
            return Ok(());
        };
        let mut copies = remaining
            .iter()
            .filter(|other| other.log.starts_with(&volume.log));
        if copies.clone().next().is_none() {
            return Err("no other volume has its writes");
        }
        // A pod of a deleted PVC can go without a primary, which could have reported damage.
        let is_informed = !pvc.deleting || self.reachable_disk(&self.primary()).is_some();
        if pvc.lost || self.readable_volume(name).is_none() || !is_informed {
            return Ok(());
        }
        // The operator must heed all damage that was found. In a rebuild, it must also find the
        // damage that is older than the finding. Later damage can strike after any verification.
        let members = cluster.groups.iter().flat_map(|group| &group.members);
        let is_wanted = members.chain(&cluster.wanted).any(|wanted| wanted == name);
        let rebuilt_since = volume.found_at.filter(|_| is_wanted && !pvc.deleting);
        let is_older = |at: Micros| rebuilt_since.is_some_and(|since| at <= since);
        if copies.any(|copy| copy.found_at.is_none() && !copy.damaged_at.is_some_and(is_older)) {
            Ok(())
        } else {
            Err("every other copy is damaged")
        }
    }
}
