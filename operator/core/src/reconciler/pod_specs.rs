//! Keeps the last healthy pod specs, and derives the spec in effect from them.

use standby_api::v1alpha1::HealthyPodSpec;

use crate::model::{Observation, PodFacts};
use crate::plan::Plan;
use crate::resources::pod::built_from;
use crate::spec::last_healthy::needs_slot;
use crate::spec::validate::ValidatedCluster;

/// The contents of `status.rollout.lastHealthy`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct PodSpecs {
    pub healthy: Vec<HealthyPodSpec>,
    /// The cluster may move to the operator's node image.
    pub admitted: bool,
}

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
    fn of(&self, spec: &ValidatedCluster) -> Option<&HealthyPodSpec> {
        self.healthy.iter().find(|entry| entry.group == spec.group)
    }

    /// The cluster's own entry, if it needs a slot to get from there to the image of `specified`.
    pub(super) fn behind(&self, specified: &ValidatedCluster) -> Option<&HealthyPodSpec> {
        let own = self.of(specified).filter(|_| !specified.pins_image());
        own.filter(|own| needs_slot(own, &specified.image))
    }

    /// Adds the history to a validated spec. A cluster without a slot keeps its image, so that every
    /// other change, and every replacement of a broken pod, goes on as if there were no upgrade.
    pub(super) fn apply(&self, cluster: &mut ValidatedCluster) {
        let kept = self.behind(cluster).filter(|_| !self.admitted);
        let apply = |spec: &mut ValidatedCluster| {
            if let Some(kept) = kept {
                let image = std::mem::replace(&mut spec.image, kept.image.clone());
                let architecture =
                    std::mem::replace(&mut spec.architecture, kept.architecture.clone());
                spec.history.awaited_image = Some((image, architecture));
            }
            let Some(entry) = self.of(spec) else { return };
            // An alias may hide a pending edit, which only the upgrade would roll out.
            if kept.is_some() {
                spec.history.hash_aliases.clone_from(&entry.hash_aliases);
            }
            let hash = built_from(spec);
            let healthy = spec
                .with_pod_spec(entry)
                .filter(|healthy| built_from(healthy) != hash);
            spec.history.rolled_back = healthy.is_some() && entry.rolled_back == Some(hash);
            spec.history.last_healthy = healthy.map(Box::new);
        };
        cluster.groups.iter_mut().for_each(apply);
        apply(cluster);
    }

    /// Derives missing entries from ready pods, which an earlier release may have created. Returns
    /// whether it found any.
    pub(super) fn infer(&mut self, cluster: &ValidatedCluster, observation: &Observation) -> bool {
        let known = self.healthy.len();
        for spec in with_groups(cluster) {
            if self.of(spec).is_some() {
                continue;
            }
            let nodes = observation.all_nodes();
            let pods: Vec<&PodFacts> = nodes
                .filter(|(name, _)| cluster.for_node(name).group == spec.group)
                .filter_map(|(_, facts)| facts.active_pod().filter(|pod| pod.ready))
                .collect();
            let current = Some(built_from(spec));
            if pods.iter().any(|pod| pod.built_from == current) {
                self.healthy.push(entry_for(spec, &spec.image));
            } else {
                let entry = pods.iter().find_map(|pod| entry_from_pod(spec, pod));
                self.healthy.extend(entry);
            }
        }
        self.healthy.len() > known
    }

    /// Records what a plan has found out about the spec in effect. Returns whether anything changed.
    pub(super) fn record(&mut self, cluster: &ValidatedCluster, plan: &Plan) -> bool {
        let known = self.healthy.len();
        self.healthy
            .retain(|entry| with_groups(cluster).any(|spec| spec.group == entry.group));
        let mut changed = self.healthy.len() < known;
        for spec in with_groups(cluster) {
            let is_own = |name: &String| cluster.for_node(name).group == spec.group;
            let old = self.of(spec);
            let new = if plan.healthy_nodes.iter().any(is_own) {
                let mut new = entry_for(spec, &spec.image);
                match old {
                    Some(old) if old.image == new.image => {
                        new.previous_image.clone_from(&old.previous_image);
                        new.hash_aliases.clone_from(&spec.history.hash_aliases);
                    }
                    _ => new.previous_image = old.map(|old| old.image.clone()),
                }
                new
            } else if let Some(old) = old.filter(|_| plan.failed_trials.iter().any(is_own)) {
                let mut new = old.clone();
                new.rolled_back = Some(built_from(spec));
                new
            } else {
                continue;
            };
            if old != Some(&new) {
                self.healthy.retain(|entry| entry.group != spec.group);
                self.healthy.push(new);
                changed = true;
            }
        }
        changed
    }
}

/// The current spec with the image of an outdated pod, unless the pod has the current image. Its other
/// fields cannot be read back from it.
fn entry_from_pod(spec: &ValidatedCluster, pod: &PodFacts) -> Option<HealthyPodSpec> {
    let image = pod.image.as_ref()?;
    let hash = pod.built_from.as_ref()?;
    if *image == spec.image {
        return None;
    }
    let hash_of = |entry: &HealthyPodSpec| {
        spec.with_pod_spec(entry)
            .map(|healthy| built_from(&healthy))
    };
    // A webhook may have changed the registry, or added a digest. The hash is of the original name.
    let original = format!("{}{}", split_tag(&spec.image).0, split_tag(image).1);
    let exact = [image, &original].map(|image| entry_for(spec, image));
    let exact = exact
        .into_iter()
        .find(|entry| hash_of(entry).as_ref() == Some(hash));
    exact.or_else(|| {
        // With the alias, the pods count as built from this entry, and none is replaced for it.
        let mut entry = entry_for(spec, image);
        entry.hash_aliases = [(hash_of(&entry)?, hash.clone())].into();
        Some(entry)
    })
}

/// An image's repository, and its tag with the colon.
fn split_tag(image: &str) -> (&str, &str) {
    let name = image.split('@').next().unwrap_or(image);
    let colon = name.rfind(':').filter(|at| Some(*at) > name.rfind('/'));
    name.split_at(colon.unwrap_or(name.len()))
}
