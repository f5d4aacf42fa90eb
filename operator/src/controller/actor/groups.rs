//! Background work for replica groups. It runs in batches of its own, so that a group's slow or
//! rejected calls never hold back the cluster's.

use std::collections::BTreeMap;
use std::sync::Arc;

use standby_api::reasons::Phase;
use standby_core::Micros;
use standby_operator_core::model::{Event, PlannedAction};
use standby_operator_core::reconciler::{
    BackgroundWork, Round, address_families, endpoint_targets,
};
use standby_operator_core::resources::group::{GroupObjects, group_objects};
use standby_operator_core::spec::groups::prefix;
use standby_operator_core::spec::validate::ValidatedCluster;
use standby_operator_core::tracker::{Impact, Writer};

use super::events::intervention_event;
use super::refusals::Outcomes;
use super::{Actor, Done, telemetry};
use crate::context::Context;
use crate::controller::apply::{StepError, actions, groups};
use crate::limits::REAPPLY_DRIFT_MIN_MS;

/// The state of the groups' background work.
#[derive(Default)]
pub(super) struct GroupWork {
    batches: BackgroundWork,
    /// What each group's objects were last set to, and when all of them were last written.
    written: BTreeMap<String, (GroupObjects, Micros)>,
    /// When the objects of removed groups were last deleted.
    removed_at: Option<Micros>,
}

struct Batch {
    cluster: Arc<ValidatedCluster>,
    writes: Vec<Write>,
    actions: Vec<PlannedAction>,
    /// The name prefixes of removed groups.
    removals: Vec<String>,
}

struct Write {
    group: String,
    wanted: GroupObjects,
    /// What need not be written again, and since when.
    known: Option<(GroupObjects, Micros)>,
}

/// The outcome of a batch.
#[derive(Default)]
pub(super) struct GroupsDone {
    /// Each write, and whether it succeeded.
    writes: Vec<(Write, bool)>,
    actions: Vec<PlannedAction>,
    removed_any: bool,
    failed: bool,
    events: Vec<Event>,
    outcomes: Outcomes,
}

impl GroupsDone {
    fn check(&mut self, context: &Context, result: Result<(), StepError>) -> bool {
        let Err(error) = result else { return true };
        telemetry::step_failed(&context.metrics, "groups", &error);
        self.events.extend(intervention_event(&error));
        if self.outcomes.0.is_empty() {
            self.outcomes
                .record(Writer::Groups, Impact::Indirect, Some(&error));
        }
        self.failed = true;
        false
    }
}

impl Actor {
    /// Starts a batch with the groups' objects and with `actions`, which concern their nodes.
    /// Returns the time until deferred work is due.
    pub(super) fn schedule_groups(
        &mut self,
        round: &Round,
        mut actions: Vec<PlannedAction>,
    ) -> Option<Micros> {
        let (cluster, now) = (self.cluster(), self.context.clock.now());
        actions.retain(|planned| !self.groups.batches.just_executed(&planned.action, now));
        self.groups
            .written
            .retain(|name, _| cluster.find_group(name).is_some());
        let paused = round.plan.withheld.is_some() || self.reconciler.spec().is_partial();
        let (writes, removals) = if paused || round.plan.phase == Phase::Deleting {
            (Vec::new(), Vec::new())
        } else {
            let writes = self.group_writes(&cluster, round, now);
            (writes, self.group_removals(&cluster, round, now))
        };
        let is_empty = writes.is_empty() && actions.is_empty() && removals.is_empty();
        if is_empty {
            self.reconciler.refusals().clear(Writer::Groups);
        }
        if !is_empty && self.groups.batches.try_start(now) {
            let context = self.context.clone();
            let batch = Batch {
                cluster,
                writes,
                actions,
                removals,
            };
            self.spawn(async move { Done::Groups(Box::new(run(&context, batch).await)) });
        }
        self.groups.batches.retry_in(now)
    }

    pub(super) fn on_groups_done(&mut self, done: GroupsDone) {
        for event in &done.events {
            self.emit_once(event);
        }
        self.record_outcomes(done.outcomes);
        let (work, now) = (&mut self.groups, self.context.clock.now());
        work.batches.finish(!done.failed, done.actions, now);
        if done.removed_any {
            work.removed_at = Some(now);
        }
        for (write, succeeded) in done.writes {
            if succeeded {
                let at = write.known.map_or(now, |(_, at)| at);
                work.written.insert(write.group, (write.wanted, at));
            } else {
                work.written.remove(&write.group);
            }
        }
    }

    fn group_writes(&self, cluster: &ValidatedCluster, round: &Round, now: Micros) -> Vec<Write> {
        let Round { observation, plan } = round;
        let caches = &self.context.caches;
        let write = |group: &ValidatedCluster| {
            let name = group.group.clone()?;
            let planned = plan
                .groups
                .iter()
                .find(|planned| planned.name.in_spec() == Some(&name))?;
            let members = planned.members.iter().filter(|member| member.serving);
            let serving: Vec<_> = members
                .flat_map(|member| endpoint_targets(observation, &member.name))
                .collect();
            let families = address_families(observation, &self.cached_slices());
            let wanted = group_objects(group, &families, &serving, planned.min_available);
            // Without permission to list Services, even the cluster's own seem to be missing.
            let has_drifted = caches.served_interface(&self.key).is_some()
                && caches.service_matches(&wanted.service) != Some(true);
            let interval = if has_drifted {
                Micros::from_millis(REAPPLY_DRIFT_MIN_MS)
            } else {
                self.reapply_interval()
            };
            let known = self.groups.written.get(&name);
            let known = known.filter(|(_, at)| now.since(*at) < interval);
            known
                .is_none_or(|(known, _)| *known != wanted)
                .then(|| Write {
                    group: name,
                    wanted,
                    known: known.cloned(),
                })
        };
        cluster.groups.iter().filter_map(write).collect()
    }

    /// The groups that have a Service, but neither an entry in the spec nor pods.
    fn group_removals(
        &self,
        cluster: &ValidatedCluster,
        round: &Round,
        now: Micros,
    ) -> Vec<String> {
        // A finalizer may keep a deleted Service in the cache.
        let pause = Micros::from_millis(REAPPLY_DRIFT_MIN_MS);
        if self
            .groups
            .removed_at
            .is_some_and(|at| now.since(at) < pause)
        {
            return Vec::new();
        }
        let has_pod = |group: &str| {
            round.observation.all_nodes().any(|(name, facts)| {
                facts.pod.is_some()
                    && round.observation.cluster.group_name_of(name).in_spec() == Some(group)
            })
        };
        let existing = self.context.caches.groups_with_service(&self.key);
        existing
            .iter()
            .filter(|group| cluster.find_group(group).is_none() && !has_pod(group))
            .map(|group| prefix(&cluster.name, group))
            .collect()
    }
}

/// Writes the endpoints first, so that a pod leaves its Service before it is deleted.
async fn run(context: &Context, batch: Batch) -> GroupsDone {
    let mut done = GroupsDone::default();
    for write in batch.writes {
        let Some(group) = batch.cluster.find_group(&write.group) else {
            continue;
        };
        let known = write.known.as_ref().map(|(objects, _)| objects);
        let result = groups::write(context, group, &write.wanted, known).await;
        let succeeded = done.check(context, result);
        done.writes.push((write, succeeded));
    }
    let result = actions::actions(context, &batch.cluster, &batch.actions).await;
    if done.check(context, result) {
        done.actions = batch.actions;
    }
    for prefix in &batch.removals {
        let result = groups::remove(context, &batch.cluster, prefix).await;
        done.removed_any |= done.check(context, result);
    }
    if !done.failed {
        done.outcomes.record(Writer::Groups, Impact::Indirect, None);
    }
    done
}

#[cfg(test)]
mod tests;
