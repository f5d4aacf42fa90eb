//! Options for a scale-down that is blocked by lack of capacity.
//!
//! A surplus node is removed only once the cluster is healthy, but it may occupy the capacity that
//! another node needs to make it healthy. Only the administrator can tell whether capacity is the
//! problem, and writes may need the surplus node a moment later. The operator therefore suggests
//! deleting its pod but never does so.

use standby_api::reasons::Phase;
use standby_core::Micros;

use super::option::{ManualAction, ManualOption};
use crate::assess::{Situation, standby_targets};
use crate::limits;
use crate::model::{NodeFacts, Observation};
use crate::rules::Context;

/// Suggests surplus pods to delete in favor of a node that has long been unscheduled. If there are
/// none, suggests adding a host.
pub(super) fn capacity_options(ctx: Context<'_>, situation: &Situation) -> Vec<ManualOption> {
    let observation = ctx.observation;
    let needs_node = matches!(
        situation.phase,
        Phase::Establishing | Phase::ReplacingSynchronous | Phase::Alone | Phase::FailoverBlocked
    );
    let Some(pending) = unscheduled_node(ctx).filter(|_| needs_node) else {
        return Vec::new();
    };
    let option = |node, advice: &str| {
        let cost =
            format!("{pending} is unschedulable (see kubectl describe pod {pending}): {advice}");
        ManualOption::new(ManualAction::FreeCapacity, node, cost)
    };
    let namespace = &observation.cluster.namespace;
    let mut options = Vec::new();
    for (name, facts) in &observation.nodes {
        if is_dispensable(observation, situation, name, facts) {
            let advice = format!(
                "only if the cause is lack of capacity, delete {name}, which is above \
                 spec.instances; its volume stays until the cluster is healthy, and scaling up \
                 starts it again"
            );
            let command = format!("kubectl delete pod {name} -n {namespace}");
            options.push(option(Some(name), &advice).with_command(command));
        }
    }
    if options.is_empty() {
        options.push(option(
            None,
            "add a host that fits it, or free one; loses nothing",
        ));
    }
    options
}

/// A wanted or needed node that has long been waiting for any host, as opposed to the one that its
/// volume is bound to.
fn unscheduled_node(ctx: Context<'_>) -> Option<&str> {
    let observation = ctx.observation;
    let is_stuck = |facts: &NodeFacts| {
        let pod = facts.active_pod().filter(|pod| pod.host.is_none());
        pod.is_some_and(|pod| !ctx.is_within(pod.since, limits::POD_STUCK_MS))
            && facts.host_downtime(ctx.now) == Micros(0)
    };
    observation
        .nodes
        .iter()
        .find(|(name, facts)| {
            is_stuck(facts) && (observation.wanted(name) || observation.view_needs(name))
        })
        .map(|(name, _)| name.as_str())
}

/// Whether a node occupies a host without being wanted or useful.
fn is_dispensable(
    observation: &Observation,
    situation: &Situation,
    name: &str,
    facts: &NodeFacts,
) -> bool {
    let Some(view) = observation.view() else {
        return false;
    };
    let is_scheduled = facts.active_pod().is_some_and(|pod| pod.host.is_some());
    let is_needed = observation.wanted(name) || situation.volume_may_be_needed(observation, name);
    let is_standby_target = observation.live(&view.primary).is_some_and(|primary| {
        let targets = standby_targets::targets(observation, situation, view, primary);
        targets.iter().any(|node| node.name == name)
    });
    // Only a running pod can report that its volume must be kept (V11), or preserve a volume whose
    // PVC is deleted.
    let protects_volume = facts.refuses_view() || facts.is_losing_volume();
    is_scheduled && !is_needed && !is_standby_target && !protects_volume
}
