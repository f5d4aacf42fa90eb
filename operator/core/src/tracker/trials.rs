//! Which node tries a pod spec that has not become healthy yet.
//!
//! A new leader adopts the pod that it finds with that spec. If it finds none, the node returns with
//! the last healthy spec, and the rolling update replaces its pod once more.

use std::collections::BTreeMap;

use standby_core::Micros;

use crate::model::{Action, GroupName, Observation, PlannedAction};
use crate::spec::last_healthy::Revision;

#[derive(Clone, Debug, PartialEq, Eq)]
struct Trial {
    node: String,
    since: Micros,
    /// The hash of the spec under trial.
    built_from: String,
    /// The UID of the pod that made way.
    replaced: Option<String>,
    /// That pod worked, so a failure is the spec's fault.
    is_conclusive: bool,
    /// The pod is being rolled back. The entry stays until that shows, or the pod would be adopted.
    is_over: bool,
}

impl Trial {
    /// Whether the node has a new pod of another spec: it was rolled back, or the API server accepted only
    /// that one.
    fn has_ended(&self, observation: &Observation) -> bool {
        let pod = observation
            .any_node(&self.node)
            .and_then(|facts| facts.pod.as_ref());
        pod.is_some_and(|pod| {
            self.replaced.as_ref() != Some(&pod.uid)
                && pod.built_from.as_ref() != Some(&self.built_from)
        })
    }
}

/// One trial for all nodes that may take over, and one for each group that never does.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Trials(BTreeMap<GroupName, Trial>);

fn scope(observation: &Observation, node: &str) -> GroupName {
    // A group is planned on an observation in which its members are not set apart.
    let is_member = observation
        .node(node)
        .is_some_and(|facts| facts.never_promoted && facts.pod.is_some());
    if is_member || observation.is_never_promoted(node) {
        observation.cluster.group_name_of(node)
    } else {
        GroupName::Own
    }
}

impl Trials {
    pub(super) fn observe(&mut self, observation: &Observation) {
        let untried = |node: &str| {
            let desired = observation.cluster.desired_for(node);
            desired.last_healthy.as_ref().and(Some(&desired.built_from))
        };
        self.0.retain(|_, trial| {
            let exists =
                observation.wanted(&trial.node) || observation.any_node(&trial.node).is_some();
            exists && untried(&trial.node) == Some(&trial.built_from)
        });
        for (name, facts) in observation.all_nodes() {
            if let Some(hash) = untried(name)
                && !observation.cluster.desired_for(name).rolled_back
                && let Some(pod) = facts.active_pod()
                && pod.built_from.as_ref() == Some(hash)
            {
                self.0.entry(scope(observation, name)).or_insert(Trial {
                    node: name.clone(),
                    since: pod.since,
                    built_from: hash.clone(),
                    replaced: None,
                    is_conclusive: true,
                    is_over: false,
                });
            }
        }
    }

    /// Whether the next pod of `node` gets the spec under trial.
    pub(crate) fn includes(&self, node: &str) -> bool {
        self.0
            .values()
            .any(|trial| trial.node == node && !trial.is_over)
    }

    /// When the trial that `node` depends on began, if its pod is yet to come and its host is up.
    pub(crate) fn without_pod_since(
        &self,
        observation: &Observation,
        node: &str,
    ) -> Option<Micros> {
        let trial = self.0.get(&scope(observation, node))?;
        let facts = observation.any_node(&trial.node)?;
        let is_coming = !trial.is_over && facts.active_pod().is_none() && !facts.is_host_down();
        is_coming.then_some(trial.since)
    }

    /// Whether a trial has ended, and no plan has reported that yet.
    pub(crate) fn has_ended(&self, observation: &Observation) -> bool {
        self.0.values().any(|trial| trial.has_ended(observation))
    }

    /// Starts and ends trials by what a plan does. Returns the nodes whose trial has shown that their
    /// spec fails.
    pub(crate) fn record(
        &mut self,
        observation: &Observation,
        actions: &[PlannedAction],
        now: Micros,
    ) -> Vec<String> {
        let ended = self
            .0
            .extract_if(.., |_, trial| trial.has_ended(observation));
        let mut ended: Vec<Trial> = ended.map(|(_, trial)| trial).collect();
        for planned in actions {
            let Action::DeletePod {
                node,
                uid,
                replacement: Some(replacement),
                ..
            } = &planned.action
            else {
                continue;
            };
            let desired = observation.cluster.desired_for(node);
            if replacement.revision == Revision::LastHealthy {
                for trial in self.0.values_mut().filter(|trial| trial.node == *node) {
                    trial.is_over = true;
                    // A pod that still has an older spec says nothing about the one under trial.
                    trial.is_conclusive &= trial.replaced.as_ref() != Some(uid);
                    ended.push(trial.clone());
                }
            } else if desired.last_healthy.is_some() && !self.includes(node) {
                let trial = Trial {
                    node: node.clone(),
                    since: now,
                    built_from: desired.built_from.clone(),
                    replaced: Some(uid.clone()),
                    is_conclusive: replacement.dry_run,
                    is_over: false,
                };
                self.0.insert(scope(observation, node), trial);
            }
        }
        let failed = ended.into_iter().filter(|trial| trial.is_conclusive);
        failed.map(|trial| trial.node).collect()
    }
}
