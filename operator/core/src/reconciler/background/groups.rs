//! The lane of replica groups: their objects, and the actions that concern their nodes.

use std::collections::BTreeMap;

use standby_core::Micros;

use super::inputs::{Inputs, WriteError, WriteResult, record};
use super::work::BackgroundWork;
use crate::model::{Event, PlannedAction};
use crate::reconciler::endpoint::endpoint_targets;
use crate::reconciler::limits::REAPPLY_DRIFT_MIN_MS;
use crate::reconciler::round::Round;
use crate::resources::group::{GroupObjects, group_objects};
use crate::resources::service::{self, Access};
use crate::spec::groups::prefix;
use crate::spec::validate::ValidatedCluster;
use crate::tracker::{Refusals, Writer};

/// The steps of a batch, in order, so that a pod leaves its Service before it is deleted.
#[derive(Debug, Default)]
pub struct GroupsBatch {
    /// The groups whose objects are due.
    pub writes: Vec<GroupWrite>,
    /// The changes to pods and PVCs.
    pub actions: Vec<PlannedAction>,
    /// The name prefixes of removed groups, whose objects are to be deleted.
    pub removals: Vec<String>,
}

/// A write of one group's objects.
#[derive(Debug)]
pub struct GroupWrite {
    /// The group's name.
    pub group: String,
    /// What must exist.
    pub wanted: GroupObjects,
    /// What need not be written again, and since when.
    pub known: Option<(GroupObjects, Micros)>,
}

/// The outcome of a [`GroupsBatch`].
#[derive(Debug)]
pub struct GroupsDone {
    /// Each write, with its result.
    pub writes: Vec<(GroupWrite, WriteResult)>,
    /// The actions, with their first failure.
    pub actions: (Vec<PlannedAction>, WriteResult),
    /// The result of each removal.
    pub removals: Vec<WriteResult>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct GroupLane {
    pub batches: BackgroundWork,
    /// What each group's objects were last set to, and when all of them were last written.
    written: BTreeMap<String, (GroupObjects, Micros)>,
    /// When the objects of removed groups were last deleted.
    removed_at: Option<Micros>,
}

impl GroupLane {
    pub fn start(
        &mut self,
        inputs: &Inputs<'_>,
        mut actions: Vec<PlannedAction>,
        refusals: &mut Refusals,
    ) -> Option<GroupsBatch> {
        let Inputs { cluster, now, .. } = *inputs;
        actions.retain(|planned| !self.batches.just_executed(&planned.action, now));
        self.written
            .retain(|name, _| cluster.find_group(name).is_some());
        let mut batch = GroupsBatch {
            actions,
            ..GroupsBatch::default()
        };
        if inputs.may_apply {
            let groups = cluster.groups.iter();
            batch.writes = groups
                .filter_map(|group| self.write(inputs, group))
                .collect();
            batch.removals = self.removals(inputs);
        }
        if batch.writes.is_empty() && batch.actions.is_empty() && batch.removals.is_empty() {
            refusals.clear(Writer::Groups);
            return None;
        }
        self.batches.try_start(now).then_some(batch)
    }

    pub fn finish(&mut self, done: GroupsDone, refusals: &mut Refusals, now: Micros) -> Vec<Event> {
        let (actions, acted) = done.actions;
        let writes = done.writes.iter().map(|(_, result)| result);
        let results = writes.chain([&acted]).chain(&done.removals);
        let succeeded = results.clone().all(Result::is_ok);
        let events = record(refusals, Writer::Groups, results, now);
        // Only the batch's first failure is known, so it is recorded for every checked deletion.
        // That does no harm, because an object whose check passed no longer exists.
        for uid in actions
            .iter()
            .filter_map(|planned| planned.action.checked_uid())
        {
            match &acted {
                Ok(()) => refusals.clear_group_check(uid),
                Err(WriteError::Refused(event)) => {
                    refusals.group_check_refused(uid, event.message.clone(), now);
                }
                Err(WriteError::Transient) => {}
            }
        }
        let executed = if acted.is_ok() { actions } else { Vec::new() };
        self.batches.finish(succeeded, executed, now);
        if done.removals.iter().any(Result::is_ok) {
            self.removed_at = Some(now);
        }
        for (write, result) in done.writes {
            if result.is_ok() {
                let at = write.known.map_or(now, |(_, at)| at);
                self.written.insert(write.group, (write.wanted, at));
            } else {
                self.written.remove(&write.group);
            }
        }
        events
    }

    fn write(&self, inputs: &Inputs<'_>, group: &ValidatedCluster) -> Option<GroupWrite> {
        let (Round { observation, plan }, cached) = (inputs.round, inputs.cached);
        let name = group.group.as_deref()?;
        let planned = (plan.groups.iter()).find(|group| group.name.in_spec() == Some(name))?;
        let members = planned.members.iter().filter(|member| member.serving);
        let serving: Vec<_> = members
            .flat_map(|member| endpoint_targets(observation, &member.name))
            .collect();
        let wanted = group_objects(group, &inputs.families, &serving, planned.min_available);
        // Without permission to list Services, even the cluster's own seem to be missing.
        let has_drifted = cached.has_service(&service::name(&group.name, Access::ReadWrite))
            && cached.service_matches(&wanted.service) != Some(true);
        let interval = if has_drifted {
            Micros::from_millis(REAPPLY_DRIFT_MIN_MS)
        } else {
            inputs.reapply_interval
        };
        let known = self.written.get(name);
        let known = known.filter(|(known, at)| {
            inputs.now.since(*at) < interval && known.inherited == wanted.inherited
        });
        let is_due = known.is_none_or(|(known, _)| *known != wanted);
        is_due.then(|| GroupWrite {
            group: name.to_owned(),
            wanted,
            known: known.cloned(),
        })
    }

    /// The groups that have a Service, but neither an entry in the spec nor pods.
    fn removals(&self, inputs: &Inputs<'_>) -> Vec<String> {
        let Inputs { cluster, now, .. } = *inputs;
        // A finalizer may keep a deleted Service in the cache.
        let pause = Micros::from_millis(REAPPLY_DRIFT_MIN_MS);
        if self.removed_at.is_some_and(|at| now.since(at) < pause) {
            return Vec::new();
        }
        let observation = &inputs.round.observation;
        let has_pod = |group: &str| {
            let mut pods = observation
                .all_nodes()
                .filter(|(_, facts)| facts.pod.is_some());
            pods.any(|(name, _)| observation.cluster.group_name_of(name).in_spec() == Some(group))
        };
        let existing = inputs.cached.groups_with_service().into_iter();
        existing
            .filter(|group| cluster.find_group(group).is_none() && !has_pod(group))
            .map(|group| prefix(&cluster.name, &group))
            .collect()
    }
}
