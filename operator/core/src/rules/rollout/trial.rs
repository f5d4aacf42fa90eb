//! Trials: a new pod spec is tried on one pod before any other working pod gets it.
//!
//! # The model
//!
//! A cluster, and each of its replica groups, has two pod specs. The *current spec* is the one that
//! its pods should have. The *last healthy spec* is the most recent one with which a node has
//! become healthy. As long as the two are the same, there is no trial.
//!
//! When they differ, the rolling update replaces one pod with a pod of the current spec. That pod
//! is *under trial*. Meanwhile the other working pods are *held*, which means that they are not
//! updated, and any other pod that must be created is built from the last healthy spec. A bad spec
//! therefore takes down at most one working node. A trial has three possible outcomes:
//!
//! - The node becomes healthy. The current spec is recorded as the last healthy one, and the
//!   rolling update continues.
//! - The node does not become healthy, but writes continue. Its pod stays for the administrator to
//!   inspect, and the rolling update waits for it or for a newer spec.
//! - The node does not become healthy and writes are waiting, or the API server refuses its pod.
//!   The pod is recreated from the last healthy spec, and the current spec is *rolled back*: no
//!   working pod gets it until the user changes it or requests a restart.
//!
//! A pod that does not run has nothing to lose, and the current spec may be the fix. It may
//! therefore get that spec despite a hold, unless the pod under trial does not run either.
//!
//! A new node image of the operator is tried in the same way. It enters a cluster's current spec
//! only once the cluster has a *slot*, which limits how many clusters upgrade at a time.
//!
//! # Where the parts are
//!
//! | File | Job |
//! |---|---|
//! | This one | Decides which nodes are healthy with the current spec, and which pods are held |
//! | `rules/rollout/due.rs` | Chooses the spec for the replacement of a pod |
//! | `plan/trials.rs` | Gives a pod that does not work the other spec |
//! | `tracker/trials.rs` | Remembers which node is under trial while its pod is being replaced |
//! | `reconciler/pod_specs.rs` | Records the outcomes in the status, where a new leader finds them |
//! | `spec/last_healthy.rs` | Turns a recorded spec back into settings for pods |
//! | `reconciler/fleet.rs` | Decides which cluster gets a slot |
//! | `reconciler/upgrade.rs` | Moves one cluster through the states of an upgrade |

use super::availability::Serving;
use crate::model::{GroupName, NodeFacts, Observation};

const MEMORY_ADVICE: &str = "raise resources.limits.memory, or delete unneeded keys, then compact";

/// Why a working pod does not get the current spec yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Hold {
    /// Another node is under trial, and is not healthy yet.
    Trial {
        node: String,
        /// What is wrong with that node.
        why: String,
        /// That node's process reports, so the current spec can at least start.
        is_running: bool,
    },
    /// The trial of the current spec has failed.
    RolledBack,
    /// The node is in a replica group, which waits until the cluster's own trial has passed.
    ClusterFirst,
    /// The current spec lowers the memory limit below what the node's keys need, so a trial would fail.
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
    let pod = facts.pod.as_ref();
    pod.is_some_and(|pod| pod.built_from.as_ref() == current)
}

/// Checks that a node works well enough to prove that the spec of its pod is good.
fn check_healthy(observation: &Observation, name: &str, facts: &NodeFacts) -> Result<(), String> {
    let report = facts.live();
    if facts.never_promoted {
        let is_ready = facts.active_pod().is_some_and(|pod| pod.ready);
        if is_ready && report.is_some_and(|report| !report.refuses()) {
            return Ok(());
        }
        return Err("it is not ready".to_owned());
    }
    let serving = Serving::of(observation).ok_or("the primary is not in its role")?;
    serving.check_stable(name)?;
    if let (Some(report), Some(primary)) = (report, observation.live_primary())
        && let Some(shortage) = report.lacks_space_unlike(primary)
    {
        return Err(shortage);
    }
    Ok(())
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

/// The hash of the last healthy spec of the node `name`, or `None` if its current spec needs no
/// trial.
pub(crate) fn fallback<'a>(observation: &'a Observation, name: &str) -> Option<&'a String> {
    let cluster = &observation.cluster;
    let desired = cluster.desired_for(name);
    let last_healthy = desired.last_healthy.as_ref()?;
    // The status records a passed trial only after this plan, so the nodes are checked too. Nodes
    // of the same group share one `DesiredResources`.
    let is_in_same_group = |other: &String| std::ptr::eq(cluster.desired_for(other), desired);
    let has_passed = healthy_with_current_spec(observation).any(is_in_same_group);
    (!has_passed).then_some(last_healthy)
}

/// Whether the pod of `name` has a spec with which no node has become healthy yet.
pub(crate) fn is_under_trial(observation: &Observation, name: &str, facts: &NodeFacts) -> bool {
    has_current_spec(observation, name, facts) && fallback(observation, name).is_some()
}

/// Holds a node whose memory limit the current spec would lower to less than its keys need.
fn memory_too_low(observation: &Observation, name: &str) -> Option<Hold> {
    let limit_bytes = observation.cluster.desired_for(name).memory_limit_bytes?;
    let storage = &observation.any_node(name)?.live()?.storage;
    let is_lowered = storage
        .memory_limit_bytes
        .is_none_or(|running_limit| limit_bytes < running_limit);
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
        let stops_update = !facts.never_promoted && is_under_trial(observation, name, facts);
        stops_update.then(|| format!("{shortage}: {MEMORY_ADVICE}"))
    });
    problem.map(|problem| format!("the rolling update has stopped, because {problem}"))
}

/// Why the node `name` must not get the current spec now, or `None` if it may.
pub(crate) fn hold(observation: &Observation, name: &str) -> Option<Hold> {
    if let Some(hold) = memory_too_low(observation, name) {
        return Some(hold);
    }
    // A spec that needs no trial holds no pod.
    fallback(observation, name)?;
    if let Some((other, facts)) = other_node_under_trial(observation, name) {
        return Some(Hold::Trial {
            node: other.clone(),
            why: check_healthy(observation, other, facts).err()?,
            is_running: facts.live().is_some(),
        });
    }
    let cluster = &observation.cluster;
    if cluster.desired_for(name).rolled_back {
        return Some(Hold::RolledBack);
    }
    let never_promoted = observation
        .node(name)
        .is_some_and(|facts| facts.never_promoted);
    let is_in_group = never_promoted && cluster.group_name_of(name) != GroupName::Own;
    let cluster_needs_trial = cluster.desired.last_healthy.is_some();
    (is_in_group && cluster_needs_trial).then_some(Hold::ClusterFirst)
}

/// A node other than `name` that is under trial. One that does not run is preferred, because it
/// holds broken pods too.
fn other_node_under_trial<'a>(
    observation: &'a Observation,
    name: &str,
) -> Option<(&'a String, &'a NodeFacts)> {
    observation
        .nodes
        .iter()
        // A pod that is lost with its host says nothing about its spec.
        .filter(|(_, facts)| facts.live().is_some() || !facts.is_host_down())
        .filter(|(other, facts)| *other != name && is_under_trial(observation, other, facts))
        .min_by_key(|(_, facts)| facts.live().is_some())
}
