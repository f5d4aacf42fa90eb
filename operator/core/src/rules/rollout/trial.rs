//! A new pod spec is tried on one pod. Until that pod is healthy, no other working pod is replaced for
//! it, and every other new pod is built from the last healthy spec.

use super::availability::Serving;
use crate::model::{GroupName, NodeFacts, Observation};

const MEMORY_ADVICE: &str = "raise resources.limits.memory, or delete unneeded keys, then compact";

/// Why a working pod does not get the current spec yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Hold {
    /// Another node has it, and is not healthy.
    Trial {
        node: String,
        /// What is wrong with that node.
        why: String,
        /// Its process reports, so the spec at least starts.
        is_running: bool,
    },
    /// Its trial has failed.
    RolledBack,
    /// The cluster's own nodes try their spec before a group does.
    ClusterFirst,
    /// The spec lowers the memory limit below what the node's keys need, so no trial is necessary.
    MemoryTooLow { limit_bytes: u64, needed_bytes: u64 },
}

impl Hold {
    pub(crate) fn why(&self) -> String {
        match self {
            Self::Trial { node, why, .. } => format!("{node}: {why}"),
            Self::RolledBack => "the first pod of the new spec was refused or did not become \
                                 healthy, and has the last healthy spec again: correct the spec, or \
                                 try it again with `kubectl standby restart POD`"
                .to_owned(),
            Self::ClusterFirst => "the cluster's own nodes try the new spec first".to_owned(),
            Self::MemoryTooLow { limit_bytes, needed_bytes } => format!(
                "the keys need a memory limit of at least {} MiB, and the new spec has {} MiB: \
                 {MEMORY_ADVICE}",
                needed_bytes >> 20,
                limit_bytes >> 20
            ),
        }
    }

    /// Whether even a pod that does not run should stay away from the current spec.
    pub(crate) fn applies_to_broken_pods(&self) -> bool {
        matches!(
            self,
            Self::Trial {
                is_running: false,
                ..
            }
        )
    }
}

fn has_current_spec(observation: &Observation, name: &str, facts: &NodeFacts) -> bool {
    let current = Some(&observation.cluster.desired_for(name).built_from);
    (facts.pod.as_ref()).is_some_and(|pod| pod.built_from.as_ref() == current)
}

/// Checks that a node works well enough to vouch for its pod's spec.
fn check_healthy(observation: &Observation, name: &str, facts: &NodeFacts) -> Result<(), String> {
    let report = facts.live();
    if facts.never_promoted {
        let is_ready = facts.active_pod().is_some_and(|pod| pod.ready);
        let works = is_ready && report.is_some_and(|report| !report.refuses());
        return works.then_some(()).ok_or("it is not ready".to_owned());
    }
    let serving = Serving::of(observation).ok_or("the primary is not in its role")?;
    serving.check_stable(name)?;
    let pair = report.zip(observation.live_primary());
    let shortage = pair.and_then(|(report, primary)| report.lacks_space_unlike(primary));
    shortage.map_or(Ok(()), Err)
}

/// The nodes that are healthy with the current spec.
pub(crate) fn healthy_with_current_spec(
    observation: &Observation,
) -> impl Iterator<Item = &String> {
    let nodes = observation.all_nodes().filter(|(name, facts)| {
        has_current_spec(observation, name, facts)
            && check_healthy(observation, name, facts).is_ok()
    });
    nodes.map(|(name, _)| name)
}

/// The hash that the node `name` falls back to, unless a node has become healthy with its current spec.
pub(crate) fn fallback<'a>(observation: &'a Observation, name: &str) -> Option<&'a String> {
    let cluster = &observation.cluster;
    let desired = cluster.desired_for(name);
    desired.last_healthy.as_ref().filter(|_| {
        let mut healthy = healthy_with_current_spec(observation);
        !healthy.any(|other| std::ptr::eq(cluster.desired_for(other), desired))
    })
}

/// Whether the pod of `name` has a spec with which no node has become healthy yet.
pub(crate) fn is_under_trial(observation: &Observation, name: &str, facts: &NodeFacts) -> bool {
    has_current_spec(observation, name, facts) && fallback(observation, name).is_some()
}

/// The hold of a node that would be full under the current spec, and has more memory now.
fn memory_too_low(observation: &Observation, name: &str) -> Option<Hold> {
    let limit_bytes = observation.cluster.desired_for(name).memory_limit_bytes?;
    let storage = &observation.any_node(name)?.live()?.storage;
    let is_lowered = storage
        .memory_limit_bytes
        .is_none_or(|now| limit_bytes < now);
    let needed_bytes = storage.memory_needed_bytes;
    (is_lowered && limit_bytes < needed_bytes).then_some(Hold::MemoryTooLow {
        limit_bytes,
        needed_bytes,
    })
}

/// Why the memory limit of the current spec stops the rolling update, if it does.
pub(crate) fn memory_problem(observation: &Observation) -> Option<String> {
    let problem = observation.all_nodes().find_map(|(name, facts)| {
        if !has_current_spec(observation, name, facts) {
            return memory_too_low(observation, name).map(|hold| hold.why());
        }
        let report = facts.live().filter(|report| report.memory_full.is_some())?;
        let shortage = report.lacks_space_unlike(observation.live_primary()?)?;
        let is_held = !facts.never_promoted && is_under_trial(observation, name, facts);
        is_held.then(|| format!("{shortage}: {MEMORY_ADVICE}"))
    });
    problem.map(|problem| format!("the rolling update has stopped, because {problem}"))
}

/// What keeps the current spec from the node `name`, if anything.
pub(crate) fn hold(observation: &Observation, name: &str) -> Option<Hold> {
    if let Some(hold) = memory_too_low(observation, name) {
        return Some(hold);
    }
    fallback(observation, name)?;
    let cluster = &observation.cluster;
    // A pod that is lost with its host says nothing about its spec.
    let others = observation.nodes.iter();
    let others = others.filter(|(_, facts)| facts.live().is_some() || !facts.is_host_down());
    let trial = others
        .filter(|(other, facts)| *other != name && is_under_trial(observation, other, facts))
        .min_by_key(|(_, facts)| facts.live().is_some());
    if let Some((other, facts)) = trial {
        return Some(Hold::Trial {
            node: other.clone(),
            why: check_healthy(observation, other, facts).err()?,
            is_running: facts.live().is_some(),
        });
    }
    if cluster.desired_for(name).rolled_back {
        return Some(Hold::RolledBack);
    }
    let is_member = observation
        .node(name)
        .is_some_and(|facts| facts.never_promoted)
        && cluster.group_name_of(name) != GroupName::Own;
    (is_member && cluster.desired.last_healthy.is_some()).then_some(Hold::ClusterFirst)
}
