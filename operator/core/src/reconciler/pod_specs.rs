//! Records the last healthy pod spec of the cluster and of each group, and derives their current
//! specs. `rules/rollout/trial.rs` explains trials and slots.

use std::collections::BTreeMap;

use standby_api::HealthyPodSpec;

use crate::health::writes;
use crate::model::{Observation, PodFacts};
use crate::plan::Plan;
use crate::resources::pod::built_from;
use crate::rules::rollout::{is_outdated, space, trial};
use crate::spec::last_healthy::needs_slot;
use crate::spec::validate::{NodeImage, ValidatedCluster};

/// The contents of `status.rollout.lastHealthy` and `status.rollout.previous`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct PodSpecs {
    pub healthy: Vec<HealthyPodSpec>,
    pub previous: Vec<HealthyPodSpec>,
    /// The specs that pods have got before they were proved, by their hash.
    unproved: BTreeMap<String, HealthyPodSpec>,
    /// The cluster may move to the operator's node image.
    pub admitted: bool,
}

/// The settings of the cluster itself, followed by those of its groups.
fn with_groups(cluster: &ValidatedCluster) -> impl Iterator<Item = &ValidatedCluster> {
    [cluster].into_iter().chain(&cluster.groups)
}

fn entry_for(spec: &ValidatedCluster, image: &str) -> HealthyPodSpec {
    let mut entry = HealthyPodSpec::default();
    entry.group.clone_from(&spec.group);
    image.clone_into(&mut entry.image);
    entry.architecture.clone_from(&spec.architecture);
    entry.spec.clone_from(&spec.pod_fields);
    entry
}

impl PodSpecs {
    fn entry_of(&self, spec: &ValidatedCluster) -> Option<&HealthyPodSpec> {
        self.healthy.iter().find(|entry| entry.group == spec.group)
    }

    fn previous_of(&self, spec: &ValidatedCluster) -> Option<&HealthyPodSpec> {
        self.previous.iter().find(|entry| entry.group == spec.group)
    }

    /// The cluster's own last healthy spec, if the cluster needs a slot to move from that spec's
    /// image to the image of `specified`.
    pub(super) fn behind(&self, specified: &ValidatedCluster) -> Option<&HealthyPodSpec> {
        if specified.pins_image() {
            return None;
        }
        let own = self.entry_of(specified)?;
        needs_slot(own, &specified.image).then_some(own)
    }

    /// Fills in the history of a validated cluster and its groups. A cluster without a slot keeps its
    /// old image, so that other changes and the replacement of broken pods go on as if there were
    /// no upgrade.
    pub(super) fn apply(&self, cluster: &mut ValidatedCluster) {
        let kept = self.behind(cluster).filter(|_| !self.admitted);
        for group in &mut cluster.groups {
            self.apply_to(group, kept);
        }
        self.apply_to(cluster, kept);
    }

    /// Fills in the history of one spec. `kept` has the image to use while there is no slot.
    fn apply_to(&self, spec: &mut ValidatedCluster, kept: Option<&HealthyPodSpec>) {
        if let Some(kept) = kept {
            spec.history.awaited_image = Some(NodeImage {
                name: std::mem::replace(&mut spec.image, kept.image.clone()),
                architecture: std::mem::replace(&mut spec.architecture, kept.architecture.clone()),
            });
        }
        let Some(entry) = self.entry_of(spec) else {
            return;
        };
        let hash = built_from(spec);
        let last_healthy = spec
            .with_pod_spec(entry)
            .filter(|healthy| built_from(healthy) != hash);
        spec.history.rolled_back = last_healthy.is_some() && entry.rolled_back == Some(hash);
        spec.history.last_healthy = last_healthy.map(Box::new);
        if spec.history.rolled_back {
            spec.history.failed_node.clone_from(&entry.failed_node);
        }
        let previous = self
            .previous_of(spec)
            .and_then(|entry| spec.with_pod_spec(entry));
        spec.history.previous = previous.map(Box::new);
    }

    /// Derives missing entries from ready pods, as after the status was lost. Returns whether it found
    /// any.
    pub(super) fn infer(&mut self, cluster: &ValidatedCluster, observation: &Observation) -> bool {
        let known = self.healthy.len();
        self.unproved.retain(|hash, _| {
            let mut pods = observation.all_nodes().flat_map(|(_, facts)| &facts.pod);
            pods.any(|pod| pod.built_from.as_ref() == Some(hash))
        });
        for spec in with_groups(cluster) {
            let healthy = self.entry_of(spec);
            if healthy.is_some() && spec.history.last_healthy.is_none() {
                continue;
            }
            // The user may edit the spec again before it is proved.
            let (current, entry) = (built_from(spec), passed_entry(spec, healthy));
            self.unproved.insert(current.clone(), entry);
            if spec.history.last_healthy.is_some() {
                continue;
            }
            let nodes = observation.all_nodes();
            let pods: Vec<&PodFacts> = nodes
                .filter(|(name, _)| cluster.for_node(name).group == spec.group)
                .filter_map(|(_, facts)| facts.active_pod().filter(|pod| pod.ready))
                .collect();
            let hashes = pods.iter().filter_map(|pod| pod.built_from.as_ref());
            let exact = hashes.filter_map(|hash| self.unproved.get_key_value(hash));
            let exact = exact.max_by_key(|(hash, _)| **hash == current);
            let entry = exact.map(|(_, entry)| entry.clone());
            let inferred = || pods.iter().find_map(|pod| entry_from_pod(spec, pod));
            self.healthy.extend(entry.or_else(inferred));
        }
        self.healthy.len() > known
    }

    /// Records the trials that have passed or failed in `plan`, and drops the entries of removed
    /// groups and of finished updates. Returns whether anything changed.
    pub(super) fn record(
        &mut self,
        cluster: &ValidatedCluster,
        observation: &Observation,
        plan: &Plan,
    ) -> bool {
        let mut changed = false;
        for spec in with_groups(cluster) {
            let is_own = |name: &&String| cluster.for_node(name).group == spec.group;
            let failed = plan.failed_trials.iter().find(is_own);
            let has_passed = plan.healthy_nodes.iter().any(|name| is_own(&name));
            let works_elsewhere = failed.is_some()
                && trial::healthy_with_current_spec(observation)
                    .any(|name| is_own(&name) && Some(name) != failed);
            let mut next = self.next_entry(spec, has_passed, failed, works_elsewhere);
            next = next.or_else(|| self.proved_late(spec, observation).cloned());
            if plan.excused_trials.iter().any(|name| is_own(&name)) {
                next = next.or_else(|| self.entry_of(spec).cloned());
                if let Some(next) = &mut next {
                    (next.rolled_back, next.failed_node) = (None, None);
                }
            }
            if let Some(new) = next
                && self.entry_of(spec) != Some(&new)
            {
                self.healthy.retain(|entry| entry.group != spec.group);
                self.healthy.push(new);
                changed = true;
            }
        }
        let known = self.healthy.len() + self.previous.len();
        self.healthy
            .retain(|entry| with_groups(cluster).any(|spec| spec.group == entry.group));
        // A replica that is down does not count, or it could preserve a spec that the data has long outgrown.
        // The exception is one that may need the old image to open its volume.
        let may_still_fail = |name: &&String| {
            if observation.view_needs(name) {
                !plan.healthy_nodes.contains(name)
            } else if observation.live_by_name(name).is_some() {
                is_outdated(observation, name)
            } else {
                plan.unconverted.contains(name)
            }
        };
        self.previous.retain(|entry| {
            let mut nodes = observation.cluster.wanted.iter().filter(may_still_fail);
            nodes.any(|name| cluster.for_node(name).group == entry.group)
        });
        changed || self.healthy.len() + self.previous.len() < known
    }

    /// A spec that was edited before it was proved, if all pods have it and take writes.
    fn proved_late(
        &self,
        spec: &ValidatedCluster,
        observation: &Observation,
    ) -> Option<&HealthyPodSpec> {
        let hash_of = |name: &str| observation.pod(name)?.built_from.as_ref();
        let primary = &observation.view()?.primary.name;
        let hash = hash_of(primary)?;
        let entry = self.unproved.get(hash)?;
        let is_proved = entry.group == spec.group
            && spec.history.last_healthy.is_some()
            && space::has_unknown_spec(observation, primary)
            && (observation.cluster.wanted.iter()).all(|name| hash_of(name) == Some(hash))
            && writes::obstacle(observation).is_none();
        is_proved.then_some(entry)
    }

    /// The last healthy spec after `spec` has passed, or has failed on a node. Saves or restores the
    /// previous spec accordingly.
    fn next_entry(
        &mut self,
        spec: &ValidatedCluster,
        has_passed: bool,
        failed: Option<&String>,
        works_elsewhere: bool,
    ) -> Option<HealthyPodSpec> {
        let is_under_trial = spec.history.last_healthy.is_some();
        if failed.is_some() && !is_under_trial {
            let mut entry = self.previous_of(spec)?.clone();
            self.previous.retain(|entry| entry.group != spec.group);
            entry.rolled_back = Some(built_from(spec));
            entry.failed_node = failed.cloned();
            return Some(entry);
        }
        if has_passed {
            // After several edits in a row, only the oldest spec is known to work on every node.
            if is_under_trial && self.previous_of(spec).is_none() {
                self.previous.extend(self.entry_of(spec).cloned());
            }
            return Some(passed_entry(spec, self.entry_of(spec)));
        }
        let mut entry = failed.and(self.entry_of(spec))?.clone();
        entry.rolled_back = Some(built_from(spec));
        let later_node = failed.filter(|_| works_elsewhere);
        entry.failed_node = spec.history.failed_node.as_ref().or(later_node).cloned();
        Some(entry)
    }
}

/// The entry that replaces `old` once a node is healthy with `spec`.
fn passed_entry(spec: &ValidatedCluster, old: Option<&HealthyPodSpec>) -> HealthyPodSpec {
    let mut new = entry_for(spec, &spec.image);
    match old {
        Some(old) if old.image == new.image => new.previous_image.clone_from(&old.previous_image),
        Some(old) => new.previous_image = Some(old.image.clone()),
        None => {}
    }
    new
}

/// The spec of a pod that differs from `spec` only in its image, which is all that can be read back.
fn entry_from_pod(spec: &ValidatedCluster, pod: &PodFacts) -> Option<HealthyPodSpec> {
    let entry = entry_for(spec, pod.image.as_ref()?);
    let hash = built_from(&spec.with_pod_spec(&entry)?);
    (pod.built_from == Some(hash)).then_some(entry)
}
