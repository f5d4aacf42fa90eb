//! Feeds the [`Trial`] of the cluster and of each group, and derives their current specs.
//! `rules/rollout/trial.rs` explains trials and slots.

use std::collections::BTreeMap;
use std::mem;

use standby_api::{HealthyPodSpec, RolloutStatus};

use super::trial::{Event, Trial};
use crate::health::writes;
use crate::model::{Observation, PodFacts};
use crate::plan::{Plan, Verdict};
use crate::resources::pod::built_from;
use crate::rules::rollout::{space, trial};
use crate::spec::last_healthy::needs_slot;
use crate::spec::validate::ValidatedCluster;

/// What is known about the pod specs of a cluster and its groups.
#[derive(Clone, Debug, Default)]
pub(super) struct PodSpecs {
    /// The trials by the name of their group. The cluster's own has none.
    trials: BTreeMap<Option<String>, Trial>,
    /// The specs that pods have got before they were proved, by their group and hash.
    unproved: BTreeMap<(Option<String>, String), HealthyPodSpec>,
    /// The cluster may move to the operator's node image.
    pub admitted: bool,
    /// See [`PodHistory::has_open_pod`](crate::spec::validate::PodHistory::has_open_pod).
    pub has_open_pod: bool,
}

/// The settings of the cluster itself, followed by those of its groups.
fn with_groups(cluster: &ValidatedCluster) -> impl Iterator<Item = &ValidatedCluster> {
    [cluster].into_iter().chain(&cluster.groups)
}

impl PodSpecs {
    /// Takes over what an earlier leader has recorded.
    pub(super) fn restore(&mut self, rollout: &RolloutStatus) {
        for entry in &rollout.last_healthy {
            let mut previous = rollout.previous.iter();
            let trial = Trial {
                last_healthy: Some(entry.clone()),
                previous: previous.find(|other| other.group == entry.group).cloned(),
            };
            self.trials.insert(entry.group.clone(), trial);
        }
    }

    /// `status.rollout`, without the upgrade.
    pub(super) fn status(&self) -> RolloutStatus {
        let trials = || self.trials.values().cloned();
        RolloutStatus {
            last_healthy: trials().filter_map(|trial| trial.last_healthy).collect(),
            previous: trials().filter_map(|trial| trial.previous).collect(),
            upgrade: None,
        }
    }

    /// The cluster's own last healthy spec, if the cluster needs a slot to move from that spec's
    /// image to the image of `specified`.
    pub(super) fn behind(&self, specified: &ValidatedCluster) -> Option<&HealthyPodSpec> {
        let own = self.trials.get(&None)?.last_healthy.as_ref()?;
        let pod = &specified.pod;
        (pod.pinned_image.is_none() && needs_slot(own, &pod.image)).then_some(own)
    }

    /// Fills in the history of a validated cluster and its groups. A cluster without a slot keeps its
    /// old image, so that other changes and the replacement of broken pods go on as if there were
    /// no upgrade.
    pub(super) fn apply(&self, cluster: &mut ValidatedCluster) {
        let kept = self.behind(cluster).filter(|_| !self.admitted);
        let apply_to = |spec: &mut ValidatedCluster| {
            if let Some(kept) = kept {
                spec.pod.image.clone_from(&kept.image);
                spec.pod.architecture.clone_from(&kept.architecture);
            }
            if let Some(trial) = self.trials.get(&spec.group) {
                if let Some(healthy) = &trial.last_healthy {
                    spec.pod.keep_resources_of(healthy);
                }
                spec.history = trial.history(spec);
            }
            spec.history.has_open_pod = self.has_open_pod;
        };
        cluster.groups.iter_mut().for_each(apply_to);
        apply_to(cluster);
    }

    /// Derives missing entries from ready pods, as after the status was lost. Returns whether it found
    /// any.
    pub(super) fn infer(&mut self, cluster: &ValidatedCluster, observation: &Observation) -> bool {
        let mut has_found = false;
        self.unproved.retain(|(_, hash), _| {
            let mut pods = observation.all_nodes().flat_map(|(_, facts)| &facts.pod);
            pods.any(|pod| pod.built_from.as_ref() == Some(hash))
        });
        for spec in with_groups(cluster) {
            let trial = self.trials.entry(spec.group.clone()).or_default();
            if trial.last_healthy.is_some() && spec.history.last_healthy.is_none() {
                continue;
            }
            // The user may edit the spec again before it is proved.
            let current = built_from(spec);
            let key = |hash: &String| (spec.group.clone(), hash.clone());
            self.unproved.insert(key(&current), trial.entry_for(spec));
            if trial.last_healthy.is_some() {
                continue;
            }
            let nodes = observation.all_nodes();
            let pods: Vec<&PodFacts> = nodes
                .filter(|(name, _)| cluster.for_node(name).group == spec.group)
                .filter_map(|(_, facts)| facts.active_pod().filter(|pod| pod.ready))
                .collect();
            let hashes = pods.iter().filter_map(|pod| pod.built_from.as_ref());
            let exact = hashes.filter_map(|hash| Some((hash, self.unproved.get(&key(hash))?)));
            let exact = exact.max_by_key(|(hash, _)| **hash == current);
            let inferred = || pods.iter().find_map(|pod| entry_from_pod(spec, pod));
            if let Some(entry) = exact.map(|(_, entry)| entry.clone()).or_else(inferred) {
                *trial = mem::take(trial).step(spec, Event::Found(entry));
                has_found = true;
            }
        }
        has_found
    }

    /// Steps the trials by the verdicts of `plan`, and drops those of removed groups. Returns whether
    /// anything changed.
    pub(super) fn record(
        &mut self,
        cluster: &ValidatedCluster,
        observation: &Observation,
        plan: &Plan,
    ) -> bool {
        // A replica that is down does not count, or it could preserve a spec that the data has long outgrown.
        let may_still_fail = |name: &String| {
            if observation.view_needs(name) {
                !plan.nodes_with(Verdict::Passed).any(|node| node == name)
            } else {
                observation.live_by_name(name).is_some() && observation.is_outdated(name)
            }
        };
        let step = |spec: &ValidatedCluster| {
            let is_own = |name: &&String| cluster.for_node(name).group == spec.group;
            let find = |verdict| plan.nodes_with(verdict).find(is_own);
            let is_under_trial = spec.history.last_healthy.is_some();
            // One node passes a trial, and from then on one node reopens it.
            let outcome = match (find(Verdict::Passed), find(Verdict::Failed)) {
                (Some(_), failed) if is_under_trial || failed.is_none() => Some(Event::Passed),
                (_, Some(node)) => Some(Event::Failed {
                    node,
                    works_elsewhere: trial::healthy_with_current_spec(observation)
                        .any(|name| is_own(&name) && name != node),
                }),
                (_, None) => self.proved_late(spec, observation).map(Event::Found),
            };
            let excused = find(Verdict::Excused).map(|_| Event::Excused);
            let mut nodes = observation.cluster.wanted.iter().filter(is_own);
            let finished = (!nodes.any(may_still_fail)).then_some(Event::Finished);
            let events = [outcome, excused, finished].into_iter().flatten();
            let trial = self.trials.get(&spec.group).cloned().unwrap_or_default();
            let trial = events.fold(trial, |trial, event| trial.step(spec, event));
            (spec.group.clone(), trial)
        };
        let trials = with_groups(cluster).map(step).collect();
        mem::replace(&mut self.trials, trials) != self.trials
    }

    /// A spec that was edited before it was proved, if all pods have it and take writes.
    fn proved_late(
        &self,
        spec: &ValidatedCluster,
        observation: &Observation,
    ) -> Option<HealthyPodSpec> {
        let hash_of = |name: &str| observation.pod(name)?.built_from.as_ref();
        let primary = &observation.view()?.primary.name;
        let hash = hash_of(primary)?;
        let entry = self.unproved.get(&(spec.group.clone(), hash.clone()))?;
        let is_proved = spec.history.last_healthy.is_some()
            && space::has_unknown_spec(observation, primary)
            && (observation.cluster.wanted.iter()).all(|name| hash_of(name) == Some(hash))
            && writes::obstacle(observation).is_none();
        is_proved.then(|| entry.clone())
    }
}

/// The spec of a pod that differs from `spec` only in its image, which is all that can be read back. It may
/// have kept its resources as they are named.
fn entry_from_pod(spec: &ValidatedCluster, pod: &PodFacts) -> Option<HealthyPodSpec> {
    let all = [&spec.pod.resources, &spec.pod.named_resources];
    all.into_iter().find_map(|resources| {
        let mut settings = spec.pod.clone();
        settings.resources.clone_from(resources);
        settings.image = pod.image.clone()?;
        let entry = settings.record(spec.group.as_ref());
        let hash = built_from(&spec.with_pod_spec(&entry)?);
        (pod.built_from == Some(hash)).then_some(entry)
    })
}
