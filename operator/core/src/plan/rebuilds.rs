//! Replaces volumes that work, but are damaged, on an expiring or shared host, or in the wrong storage
//! class. This only deletes one PVC; the node is then rebuilt like any other whose PVC was deleted.

use standby_api::reasons::{ConditionReason as Reason, EventReason, GroupReason, Phase};

use super::planner::Planner;
use crate::limits;
use crate::model::{Action, Aspect, NodeFacts, PodFacts, Precondition};
use crate::rules::damage::{self, Delay};
use crate::rules::rollout;
use crate::rules::rollout::evacuation::{Evacuation, toleration_remedy};
use crate::rules::rollout::separation::Separation;
use crate::spec::last_healthy::Revision;
use crate::spec::policy::MayMove;
use crate::tracker::{Refusal, Writer};

impl Planner<'_> {
    /// Runs after all other steps that delete pods or PVCs.
    pub(super) fn plan_rebuilds(&mut self) {
        let observation = self.ctx.observation;
        if observation.cluster.deleting || observation.cluster.hibernated {
            return;
        }
        if let Some(mismatch) = damage::hash_mismatch(observation) {
            self.plan.emit(EventReason::HashMismatch, &mismatch);
            let problem = Aspect::Damage.problem(Reason::HashMismatch, mismatch);
            self.plan.problems.push(problem);
        }
        let mut scrubs = observation
            .all_nodes()
            .filter_map(|(_, facts)| facts.scrub());
        if let Some(token) = &observation.cluster.requests.scrub
            && scrubs.any(|scrub| scrub.pass.is_some() && !scrub.has_answered(token))
        {
            self.plan.poll(limits::SCRUB_POLL_MS);
        }
        self.rebuild_damaged_nodes();
        self.evacuate_expiring_hosts();
        self.change_storage_class();
        self.separate_copies();
        self.warn_of_skipped_drain();
    }

    /// Warns from the start, because such a host is gone seconds after it gets the taint.
    fn warn_of_skipped_drain(&mut self) {
        let observation = self.ctx.observation;
        let is_skipped =
            |facts: &NodeFacts| facts.active_pod().is_some_and(|pod| pod.skipped_by_drain);
        let Some((name, _)) = observation.all_nodes().find(|(_, facts)| is_skipped(facts)) else {
            return;
        };
        let message = format!(
            "{name} tolerates the taint karpenter.sh/disrupted, so Karpenter terminates its host \
             without waiting for it, and local volumes are lost: {}",
            toleration_remedy(observation, name)
        );
        self.plan.warn(
            EventReason::ActionNeeded,
            Reason::DisruptionTolerated,
            &message,
        );
    }

    fn rebuild_damaged_nodes(&mut self) {
        let observation = self.ctx.observation;
        for (name, scrub) in damage::damaged(observation) {
            let damage = format!("{name} is damaged ({})", damage::summary(scrub));
            self.plan.emit(EventReason::DataDamaged, &damage);
            let result = match observation.any_node(name) {
                Some(facts) if facts.is_losing_volume() => Ok(()),
                // It may have restarted and resynced since its last report.
                Some(facts) if facts.live().is_some() => {
                    damage::check_may_discard(observation, name, scrub)
                        .and_then(|()| rollout::check_data_fits(observation, name))
                        .and_then(|()| {
                            self.discard(name, &format!("{damage}, and its source is verified"))
                        })
                }
                _ => Err(Delay::Waiting("it does not report".into())),
            };
            if let Err(delay) = &result {
                self.plan
                    .defer(format!("rebuild {name}"), delay.why().to_owned());
            }
            let (reason, outlook) = match result {
                Ok(()) => (Reason::Repairing, "is being rebuilt".to_owned()),
                Err(Delay::Waiting(why)) => {
                    (Reason::Repairing, format!("waits to be rebuilt: {why}"))
                }
                Err(Delay::Blocked(why)) => (Reason::RepairBlocked, format!("is kept: {why}")),
            };
            let problem = Aspect::Damage.problem(reason, format!("{damage} and {outlook}"));
            self.plan.problems.push(problem);
        }
    }

    fn evacuate_expiring_hosts(&mut self) {
        let observation = self.ctx.observation;
        let Some(next) = Evacuation::next(observation) else {
            return;
        };
        let name = next.node;
        if self.discard_unreachable_volume(name) {
            return;
        }
        let why = next.why();
        let Err(delay) = next
            .check(observation)
            .and_then(|()| self.discard(name, &why))
        else {
            return;
        };
        self.plan.defer(
            format!("rebuild {name} on another host"),
            delay.why().to_owned(),
        );
        // The host has a deadline, so a long wait needs help too.
        let limit_ms = if self.plan.resyncs.is_empty() {
            limits::EVACUATION_MAX_MS
        } else {
            limits::EVACUATION_RESYNC_MAX_MS
        };
        let needs_help =
            matches!(delay, Delay::Blocked(_)) || self.wait_since(next.since, limit_ms);
        if !needs_help {
            return;
        }
        let message = format!("{why}, which cannot be rebuilt elsewhere: {}", delay.why());
        let reason = Reason::VolumeReplacementBlocked;
        self.plan.warn(EventReason::ActionNeeded, reason, &message);
        // A replica group never stalls its cluster (V12).
        if observation.wanted(name) || observation.cluster.sites.is_replica() {
            self.plan
                .problems
                .push(Aspect::Stall.problem(reason, message));
        }
    }

    /// Discards the volume of another node whose pod cannot return to its expiring host, if that node and
    /// `next` would wait for each other. Returns whether it did.
    fn discard_unreachable_volume(&mut self, next: &str) -> bool {
        let observation = self.ctx.observation;
        let is_unschedulable =
            |facts: &NodeFacts| facts.active_pod().is_some_and(PodFacts::is_unschedulable);
        let is_waiting = |facts: &NodeFacts| {
            is_unschedulable(facts) || (facts.active_pod().is_some() && facts.holds_deleted_pvc())
        };
        if !observation.node(next).is_some_and(is_waiting)
            || self.situation.phase == Phase::Alone
            || self.ctx.tracker.outage.is_some()
            || damage::damaged(observation).next().is_some()
        {
            return false;
        }
        for (name, facts) in &observation.nodes {
            if let Some(pvc) = facts.pvc.as_ref().filter(|pvc| pvc.is_usable())
                && name != next
                && is_unschedulable(facts)
                && let Some(stuck) = Evacuation::of(observation, name)
                && !stuck.could_return
                && self.check_may_discard(name).is_ok()
                && damage::check_redundant(observation, name).is_ok()
            {
                self.plan.act(Action::delete_pvc(name, pvc), stuck.why());
                return true;
            }
        }
        false
    }

    /// An obstacle raises no warning, because `Safe` already reports a cluster that depends on one host.
    fn separate_copies(&mut self) {
        let observation = self.ctx.observation;
        let Some(next) = Separation::next(observation) else {
            return;
        };
        let name = next.node;
        let result = next.check(observation).and_then(|()| {
            self.plan.is_separating = true;
            if next.is_local {
                self.discard(name, &next.why())
            } else {
                self.reschedule(name, &next.why())
            }
        });
        if let Err(delay) = result {
            let what = format!("move {name} to another host");
            self.plan.defer(what, delay.why().to_owned());
        }
    }

    /// Replaces the pod of `name`, which keeps its volume, if the cluster can spare that node now.
    fn reschedule(&mut self, name: &str, why: &str) -> Result<(), Delay> {
        let Some(pod) = self.ctx.observation.pod(name) else {
            return Ok(());
        };
        self.check_may_rebuild(name).map_err(Delay::Waiting)?;
        self.drop_if_pending_standby(name)?;
        let replace = Action::replace_pod(name, pod, Revision::Desired, true);
        let refusal = self.ctx.tracker.refusals.get(Writer::PodCheck);
        self.delete_checked(replace, refusal, why)
    }

    fn change_storage_class(&mut self) {
        let observation = self.ctx.observation;
        for (name, facts) in observation.all_nodes() {
            if facts
                .pvc
                .as_ref()
                .is_some_and(|pvc| pvc.class_unrecorded && pvc.is_usable())
            {
                let why = "only a later change of storageClassName replaces an existing volume";
                self.plan.act(
                    Action::RecordPvcClass {
                        node: name.to_owned(),
                    },
                    why,
                );
            }
        }
        let mut left = rollout::in_other_class(observation);
        left.retain(|name| !self.replace_pending_pvc(name));
        let Some(&name) = left.first() else { return };
        let Some(class) = &observation.cluster.desired_for(name).storage_class else {
            return;
        };
        let result = self
            .check_provisioned(name, class)
            .and_then(|()| rollout::check_class_change(observation, name))
            .and_then(|()| self.discard(name, &format!("it moves to storage class {class}")));
        if let Err(delay) = &result {
            let what = format!("move the volume of {name} to storage class {class}");
            self.plan.defer(what, delay.why().to_owned());
        }
        if let Err(Delay::Blocked(why)) = result {
            let message = format!("the volumes cannot move to storage class {class}: {why}");
            let event = EventReason::VolumeReplacementBlocked;
            self.plan
                .warn(event, Reason::VolumeReplacementBlocked, &message);
        } else if observation.cluster.policy.may_move(observation.wall) == MayMove::Yes {
            let progress = format!("{} left to move to storage class {class}", left.len());
            self.plan.class_change = Some(progress);
        }
    }

    /// Deletes a PVC that never got a volume of its former class, and returns whether it is one. It
    /// holds nothing, so this waits for neither other nodes nor a maintenance window.
    fn replace_pending_pvc(&mut self, name: &str) -> bool {
        let observation = self.ctx.observation;
        let Some(
            facts @ NodeFacts {
                pvc: Some(pvc),
                report: None,
                ..
            },
        ) = observation.any_node(name)
        else {
            return false;
        };
        // A backup tool may be about to bind a PVC that it has restored.
        let is_ours = (facts.pvc_created_for_cluster || pvc.created_for_class.is_some())
            && !facts.pod.as_ref().is_some_and(PodFacts::may_be_restoring);
        let is_unused = observation.is_never_promoted(name)
            || self.situation.unused_volumes.contains(name)
            || !self.volume_may_be_needed(name);
        let is_empty = pvc.is_pending() && is_ours && is_unused;
        if is_empty && !pvc.deleting {
            let why = "it has no volume, and the spec no longer names its storage class";
            self.plan.act(Action::delete_pvc(name, pvc), why);
        }
        is_empty
    }

    /// Checks that no node that `next` must wait for is still without a working volume of `class`.
    fn check_provisioned(&mut self, next: &str, class: &str) -> Result<(), Delay> {
        let observation = self.ctx.observation;
        let group = |name| observation.cluster.group_name_of(name);
        for (name, facts) in observation.all_nodes() {
            let (Some(pvc), Some(pod)) = (&facts.pvc, facts.active_pod()) else {
                continue;
            };
            let is_awaited = observation.wanted(name) || group(name) == group(next);
            if !is_awaited || pvc.lacks_class(Some(class)) || pod.container.has_started() {
                continue;
            }
            let (problem, object) = if pvc.is_pending() {
                ("has no volume yet", "pvc")
            } else {
                ("has not started on its new volume", "pod")
            };
            let why = match pod.waiting_reason.as_str() {
                "" => format!("{name} {problem}"),
                reason => format!("{name} {problem} ({reason})"),
            };
            return Err(if self.wait_since(pod.since, limits::PROVISIONING_MAX_MS) {
                Delay::Blocked(format!(
                    "{why}; see `kubectl describe {object} {name}`, or change storageClassName back"
                ))
            } else {
                Delay::Waiting(why)
            });
        }
        Ok(())
    }

    /// Deletes the PVC of `name` if the cluster can spare that node now.
    fn discard(&mut self, name: &str, why: &str) -> Result<(), Delay> {
        let observation = self.ctx.observation;
        let Some(pvc) = observation.pvc(name).filter(|pvc| pvc.is_usable()) else {
            return Ok(());
        };
        self.check_may_rebuild(name).map_err(Delay::Waiting)?;
        self.drop_if_pending_standby(name)?;
        let refusals = &self.ctx.tracker.refusals;
        let refusal = if observation.is_never_promoted(name) {
            refusals.group_check(&pvc.uid)
        } else {
            refusals.get(Writer::VolumeCheck)
        };
        let desired = observation.cluster.desired_for(name);
        let delete = Action::DeletePvc {
            node: name.to_owned(),
            uid: pvc.uid.clone(),
            replacement_bytes: Some(observation.new_volume_bytes(desired, Some(name))),
        };
        self.delete_checked(delete, refusal, why)
    }

    /// Plans a deletion that begins by checking its replacement. After a `refusal` it is attempted
    /// again at intervals, and counts as blocked until that check passes.
    fn delete_checked(
        &mut self,
        delete: Action,
        refusal: Option<&Refusal>,
        why: &str,
    ) -> Result<(), Delay> {
        let refused = self.refused_check(refusal);
        if refused.as_ref().is_none_or(|refused| refused.is_retry_due) {
            self.plan.act(delete, why);
        }
        refused.map_or(Ok(()), |refused| Err(Delay::Blocked(refused.why)))
    }

    /// Writes wait for a pending standby until the epoch ends (V4), even if the standby that it was
    /// to replace has returned.
    fn drop_if_pending_standby(&mut self, name: &str) -> Result<(), Delay> {
        let observation = self.ctx.observation;
        let mut peers = observation
            .live_primary()
            .into_iter()
            .flat_map(|primary| &primary.peers);
        if !peers.any(|peer| peer.awaited && peer.node.name == name) {
            return Ok(());
        }
        let why = format!("writes must stop waiting for the pending standby {name} first");
        if let Some(view) = observation.view()
            && let Some(next) = self.unchanged_successor(view)
        {
            self.record(next, Precondition::View(view.clone()), &why);
        }
        Err(Delay::Waiting(why))
    }

    fn check_may_rebuild(&self, name: &str) -> Result<(), String> {
        let observation = self.ctx.observation;
        let situation = self.situation;
        let plan = &self.plan;
        if let Some(why) = situation
            .keep_all_volumes
            .as_ref()
            .or(situation.suspicion.as_ref())
        {
            return Err(why.clone());
        }
        if observation.is_never_promoted(name) {
            self.check_group_in_sync(name)?;
        } else if situation.phase != Phase::Healthy {
            return Err(situation.why.clone());
        } else if self.volume_may_be_needed(name) {
            return Err("another node must take its role first".into());
        }
        rollout::check_others_stable(observation, name)?;
        if let Some((other, progress)) = plan.resyncs.iter().find(|(other, _)| *other != name) {
            return Err(format!("{other} {progress}"));
        }
        let interferes = |action: &Action| match action {
            Action::DeletePod { .. } | Action::DeletePvc { .. } | Action::RecordView { .. } => true,
            Action::PushView { await_nodes, .. } => {
                await_nodes.iter().any(|node| node.name == name)
            }
            _ => false,
        };
        match plan
            .actions
            .iter()
            .find(|planned| interferes(&planned.action))
        {
            Some(planned) => Err(format!("another step comes first: {}", planned.action)),
            None => Ok(()),
        }
    }

    /// Checks that the group of `name` is reachable, and that its other members are caught up.
    fn check_group_in_sync(&self, name: &str) -> Result<(), String> {
        let observation = self.ctx.observation;
        let own = observation.cluster.group_name_of(name);
        let group = self.plan.groups.iter().find(|group| group.name == own);
        let group = group.ok_or("its group is being removed")?;
        if matches!(
            group.state,
            GroupReason::Unreachable | GroupReason::Disconnected
        ) {
            return Err(format!("{own}: {}", group.why));
        }
        let serves = group
            .members
            .iter()
            .any(|member| member.name == name && member.serving);
        for other in group.members.iter().filter(|member| member.name != name) {
            if other.state != GroupReason::InSync {
                return Err(format!("{}: {}", other.name, other.why));
            }
            // A serving member whose PVC is being deleted keeps its pod until `name` serves again.
            let keeps_pod =
                |facts: &NodeFacts| other.serving && !serves && facts.active_pod().is_some();
            let facts = observation.any_node(&other.name);
            if !facts.is_some_and(|facts| facts.is_active() || keeps_pod(facts)) {
                return Err(format!("{} is being rebuilt", other.name));
            }
        }
        Ok(())
    }
}
