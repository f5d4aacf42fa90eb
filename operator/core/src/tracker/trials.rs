//! Remembers which node is under trial. `rules/rollout/trial.rs` explains trials.
//!
//! Between the deletion of the old pod and the creation of the new one, only this state says that
//! the node must get the current spec. It is not stored. A new leader takes any pod that has the
//! untried spec to be under trial. If there is none, the node comes back with the last healthy
//! spec, and the rolling update replaces its pod once more.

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
    /// The UID of the pod that was deleted to start the trial, if this leader deleted it.
    replaced_uid: Option<String>,
    /// Whether a failure proves that the spec is bad. It does not if the node was broken before.
    is_conclusive: bool,
    /// The pod is being replaced with one of the last healthy spec. The entry stays until the new
    /// pod appears, because the old one would otherwise be taken for a new trial.
    is_rolling_back: bool,
}

impl Trial {
    /// Whether the node has a new pod without the spec under trial. Either the pod was rolled back,
    /// or the API server accepted only the last healthy spec.
    fn has_ended(&self, observation: &Observation) -> bool {
        let pod = observation
            .any_node(&self.node)
            .and_then(|facts| facts.pod.as_ref());
        pod.is_some_and(|pod| {
            self.replaced_uid.as_ref() != Some(&pod.uid)
                && pod.built_from.as_ref() != Some(&self.built_from)
        })
    }
}

/// The trials in progress. The nodes that may take over share one, and every other group has its own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Trials(BTreeMap<GroupName, Trial>);

/// The key in [`Trials`] of the trial that `node` takes part in.
fn scope(observation: &Observation, node: &str) -> GroupName {
    // While a group is being planned, its members are among the observation's ordinary nodes, and
    // only the label on their pods identifies them.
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
    /// Drops the trials whose node or spec is gone, and adds those that an earlier leader started.
    pub(super) fn observe(&mut self, observation: &Observation) {
        let untried_hash = |node: &str| {
            let desired = observation.cluster.desired_for(node);
            desired.last_healthy.as_ref().and(Some(&desired.built_from))
        };
        self.0.retain(|_, trial| {
            let exists =
                observation.wanted(&trial.node) || observation.any_node(&trial.node).is_some();
            exists && untried_hash(&trial.node) == Some(&trial.built_from)
        });
        for (name, facts) in observation.all_nodes() {
            if let Some(hash) = untried_hash(name)
                && !observation.cluster.desired_for(name).rolled_back
                && let Some(pod) = facts.active_pod()
                && pod.built_from.as_ref() == Some(hash)
            {
                self.0.entry(scope(observation, name)).or_insert(Trial {
                    node: name.clone(),
                    since: pod.since,
                    built_from: hash.clone(),
                    replaced_uid: None,
                    // A replica may have been down before it got this pod.
                    is_conclusive: facts.never_promoted || observation.view_needs(name),
                    is_rolling_back: false,
                });
            }
        }
    }

    /// Whether the next pod of `node` gets the spec under trial.
    pub(crate) fn includes(&self, node: &str) -> bool {
        self.0
            .values()
            .any(|trial| trial.node == node && !trial.is_rolling_back)
    }

    /// When the trial in the group of `node` began, if the pod under trial does not exist yet and its
    /// host is up.
    pub(crate) fn without_pod_since(
        &self,
        observation: &Observation,
        node: &str,
    ) -> Option<Micros> {
        let trial = self.0.get(&scope(observation, node))?;
        let facts = observation.any_node(&trial.node)?;
        let is_coming =
            !trial.is_rolling_back && facts.active_pod().is_none() && !facts.is_host_down();
        is_coming.then_some(trial.since)
    }

    /// Whether a trial has ended, and no plan has reported that yet.
    pub(crate) fn has_ended(&self, observation: &Observation) -> bool {
        self.0.values().any(|trial| trial.has_ended(observation))
    }

    /// Starts and ends trials according to the pod replacements among `actions`. Returns the nodes
    /// on which the current spec has failed, although they had worked before.
    pub(crate) fn record(
        &mut self,
        observation: &Observation,
        actions: &[PlannedAction],
        now: Micros,
    ) -> Vec<String> {
        let ended = self
            .0
            .extract_if(.., |_, trial| trial.has_ended(observation));
        // A rollback was reported when it began.
        let ended = ended.map(|(_, trial)| trial);
        let mut ended: Vec<Trial> = ended.filter(|trial| !trial.is_rolling_back).collect();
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
                    trial.is_rolling_back = true;
                    // If the node still has its old pod, the current spec was never tried.
                    if trial.replaced_uid.as_ref() == Some(uid) {
                        trial.is_conclusive = false;
                    }
                    ended.push(trial.clone());
                }
            } else if desired.last_healthy.is_some() && !self.includes(node) {
                // Only the replacement of a working pod needs a dry run.
                let pod_was_working = replacement.dry_run;
                let trial = Trial {
                    node: node.clone(),
                    since: now,
                    built_from: desired.built_from.clone(),
                    replaced_uid: Some(uid.clone()),
                    is_conclusive: pod_was_working,
                    is_rolling_back: false,
                };
                self.0.insert(scope(observation, node), trial);
            }
        }
        let failed = ended.into_iter().filter(|trial| trial.is_conclusive);
        failed.map(|trial| trial.node).collect()
    }
}
