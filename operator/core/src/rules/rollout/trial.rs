//! Trials: a new pod spec is tried on one pod before any other working pod gets it.
//!
//! # The model
//!
//! A cluster, and each of its replica groups, has two pod specs. The *current spec* is the one that
//! its pods should have. The *last healthy spec* is the most recent one that has been *proved*: a node
//! was healthy with it while the cluster took writes. As long as the two are the same, there is no trial.
//!
//! When they differ, the rolling update replaces one pod with a pod of the current spec. That pod
//! is *under trial*. Meanwhile the other working pods are *held*, which means that they are not
//! updated, and any other pod that must be created is built from the last healthy spec. A bad spec
//! therefore takes down at most one working node. A trial has three possible outcomes:
//!
//! - The node becomes healthy, and the rolling update continues. The current spec is recorded as the
//!   last healthy one once the cluster takes writes, which a full store does only after a switchover.
//! - The node does not become healthy, but writes continue. Its pod stays for the administrator to
//!   inspect, and the rolling update waits for it or for a newer spec.
//! - Writes have stopped and the pod shows no progress, the API server refuses it, or it cannot convert its
//!   volume. The pod is recreated from the last healthy spec. Unless something else is to blame, the current spec is
//!   *rolled back*: no working pod gets it until the user changes it or requests a restart.
//!
//! A spec that has passed can still fail on a later node, whose host or quota has no room for it. The
//! *previous spec* is therefore kept until the update is over. If writes wait for such a node, the trial
//! is *reopened*: the previous spec is the last healthy one again, the current one is rolled back, and
//! only that node can make it pass.
//!
//! A pod that does not run has nothing to lose, and the current spec may be the fix. It may
//! therefore get that spec despite a hold, unless the pod under trial does not run either.
//!
//! A new node image of the operator is tried in the same way. It enters a cluster's current spec
//! only once the cluster has a *slot*, which limits how many clusters upgrade at a time.
//!
//! This module decides which nodes are healthy and which pods are held. The planner acts on that
//! (`plan/trials.rs`) and gives its verdicts, which step the state machine in `reconciler/trial.rs`.

use super::availability::{Serving, is_not_running};
use super::due::remount_makes_room;
use super::space;
use crate::health::connectivity::is_resyncing;
use crate::health::writes;
use crate::model::{
    ClusterFacts, DesiredResources, GroupName, NodeFacts, NodeReport, Observation, Problem,
};

/// Why a pod does not get the current spec yet.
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
    /// The trial of the current spec has failed. A reopened trial names its node.
    RolledBack(Option<String>),
    /// The trial has not begun, because this goes first.
    Behind(&'static str),
    /// The current spec lowers a limit below what the node needs, so a trial would fail.
    TooLow(Problem),
    /// Writes wait for the update, which a trial on this broken replica would only hold up.
    WorkingPodFirst,
}

impl Hold {
    /// The hold of a spec that was rolled back.
    fn after_rollback(desired: &DesiredResources) -> Option<Self> {
        let node = || Self::RolledBack(desired.trial.failed_node().cloned());
        desired.trial.is_rolled_back().then(node)
    }

    /// The same for the cluster itself, or else for a group whose nodes may take over.
    pub(crate) fn after_any_rollback(cluster: &ClusterFacts) -> Option<Self> {
        let mut specs = cluster.wanted.iter().map(|name| cluster.desired_for(name));
        Self::after_rollback(&cluster.desired).or_else(|| specs.find_map(Self::after_rollback))
    }

    pub(crate) fn why(&self) -> String {
        match self {
            Self::Trial { node, why, .. } => format!("{node}: {why}"),
            Self::RolledBack(node) => format!(
                "{} pod of the new spec was refused or did not become healthy, and has the last \
                 healthy spec again: correct the spec, or try it again with `kubectl standby restart {}`",
                if node.is_some() {
                    "a later"
                } else {
                    "the first"
                },
                node.as_deref().unwrap_or("POD")
            ),
            Self::Behind(other) => format!("{other} first"),
            Self::TooLow(limit) => limit.message.clone(),
            Self::WorkingPodFirst => "a working pod tries the new spec first".to_owned(),
        }
    }

    /// Whether even a pod that does not run should stay away from the current spec.
    pub(crate) fn applies_to_broken_pods(&self) -> bool {
        matches!(
            self,
            Self::Trial {
                is_running: false,
                ..
            } | Self::WorkingPodFirst
        )
    }
}

/// Checks that a node works, and would take writes as the primary.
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
    let shortage = report.and_then(NodeReport::shortage);
    shortage.map_or(Ok(()), |shortage| Err(shortage.message))
}

/// The nodes that are healthy with the current spec. In a reopened trial, only its node counts.
pub(crate) fn healthy_with_current_spec(
    observation: &Observation,
) -> impl Iterator<Item = &String> {
    let nodes = observation.all_nodes().filter(|(name, facts)| {
        let failed = observation.cluster.desired_for(name).trial.failed_node();
        failed.is_none_or(|failed| failed == *name || !observation.wanted(failed))
            && observation.has_current_spec(name, facts)
            && check_healthy(observation, name, facts).is_ok()
    });
    nodes.map(|(name, _)| name)
}

/// The nodes that prove the current spec. A node that never takes over has no part in writes.
pub(crate) fn proving_current_spec(observation: &Observation) -> impl Iterator<Item = &String> {
    let takes_writes = writes::obstacle(observation).is_none();
    healthy_with_current_spec(observation).filter(move |name| {
        let facts = observation.any_node(name);
        takes_writes || facts.is_some_and(|facts| facts.never_promoted)
    })
}

/// Whether two nodes get the same spec. Nodes of one group share one `DesiredResources`.
pub(crate) fn share_spec(observation: &Observation, one: &str, other: &str) -> bool {
    let cluster = &observation.cluster;
    std::ptr::eq(cluster.desired_for(one), cluster.desired_for(other))
}

/// The hash of the last healthy spec of the node `name`, or `None` if its current spec needs no
/// trial.
pub(crate) fn fallback<'a>(observation: &'a Observation, name: &str) -> Option<&'a String> {
    let desired = observation.cluster.desired_for(name);
    let last_healthy = desired.trial.fallback()?;
    // The status records a passed trial only after this plan, so the nodes are checked too.
    let has_passed =
        proving_current_spec(observation).any(|other| share_spec(observation, name, other));
    (!has_passed).then_some(last_healthy)
}

/// Whether the pod of `name` has a spec that is not proved yet.
pub(crate) fn is_under_trial(observation: &Observation, name: &str, facts: &NodeFacts) -> bool {
    observation.has_current_spec(name, facts) && fallback(observation, name).is_some()
}

/// The limit of the current spec that stops the rolling update, if one does.
pub(crate) fn low_limit(observation: &Observation) -> Option<Problem> {
    observation.all_nodes().find_map(|(name, facts)| {
        if !observation.has_current_spec(name, facts) {
            return space::too_low_for(observation, name);
        }
        let report = facts.live().filter(|report| !report.disk_full)?;
        let shortage = report.shortage()?;
        let stops_update = !facts.never_promoted && is_under_trial(observation, name, facts);
        stops_update.then(|| space::low_limit(shortage.reason, &shortage.message))
    })
}

/// Why the node `name` must not get the current spec now, or `None` if it may.
pub(crate) fn hold(observation: &Observation, name: &str) -> Option<Hold> {
    if let Some(limit) = space::too_low_for(observation, name) {
        return Some(Hold::TooLow(limit));
    }
    // A spec that needs no trial holds no pod.
    fallback(observation, name)?;
    if space::writes_await_update(observation)
        && !observation.view_needs(name)
        && observation.node(name).is_some_and(is_not_running)
    {
        return Some(Hold::WorkingPodFirst);
    }
    if let Some((other, facts)) = other_node_under_trial(observation, name) {
        return Some(Hold::Trial {
            node: other.clone(),
            why: check_healthy(observation, other, facts).err()?,
            is_running: facts.live().is_some(),
        });
    }
    let cluster = &observation.cluster;
    let desired = cluster.desired_for(name);
    // A spec that has failed only on another node can still give a full store the space that it needs.
    let has_failed_elsewhere = desired.trial.failed_node().is_some_and(|node| node != name);
    // A retry that has succeeded may be waiting for the rest of the update to bring writes back.
    let is_retried =
        || healthy_with_current_spec(observation).any(|other| share_spec(observation, name, other));
    if let Some(hold) = Hold::after_rollback(desired)
        && !is_retried()
        && !(has_failed_elsewhere && space::writes_await_update(observation))
    {
        return Some(hold);
    }
    // The last healthy spec ends this outage too, and an untried one may be refused.
    let mut needed = (observation.nodes.iter()).filter(|(name, _)| observation.view_needs(name));
    if needed.any(|(_, facts)| remount_makes_room(observation, facts)) {
        return Some(Hold::Behind("the full volumes are remounted"));
    }
    let never_promoted = observation
        .node(name)
        .is_some_and(|facts| facts.never_promoted);
    let is_in_group = never_promoted && cluster.group_name_of(name) != GroupName::Own;
    let cluster_needs_trial = cluster.desired.trial.fallback().is_some();
    (is_in_group && cluster_needs_trial)
        .then_some(Hold::Behind("the cluster's own nodes try the new spec"))
}

/// An unhealthy node other than `name` that is under trial. One that does not run is preferred,
/// because it holds broken pods too.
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
        .filter(|(other, facts)| check_healthy(observation, other, facts).is_err())
        // A resync or a full disk shows that the spec runs, and may last longer than refused writes can wait.
        .filter(|(other, facts)| {
            let is_delayed = is_resyncing(observation, other)
                || facts.live().is_some_and(|report| report.disk_full);
            !(is_delayed && space::writes_await_update(observation))
        })
        .min_by_key(|(_, facts)| facts.live().is_some())
}
