//! Compares the cluster with its spec. It is called healthy only if nothing differs.

use standby_api::reasons::ConditionReason as Reason;

use super::inputs::Inputs;
use super::problem::Aspect::Spec;
use super::problem::Problem;
use super::{refusals, requests};
use crate::rules::rollout;
use crate::tracker::Impact;

/// Finds a field that is not in effect.
type Comparison = fn(Inputs<'_>) -> Option<Problem>;

/// The fields of the spec, by what compares them. A test requires every field of the CRD to be here.
const FIELDS: [(Comparison, &str); 9] = [
    (
        outdated_pods,
        "etcd image imagePullPolicy imagePullSecrets placement podMetadata podTemplate reads \
         resources tls.client tls.clientCASecret tls.serverSecret zeo",
    ),
    (leaving_node, "instances"),
    (small_volume, "storage.size"),
    (other_class, "storage.storageClassName"),
    (
        refused_object,
        "inheritedMetadata networkPolicy services tls.extraNames",
    ),
    (
        next_step,
        "deletionProtection formatLevel storage.deletionPolicy storage.maxSize",
    ),
    (preferred_node, "failover.preference"),
    // These have conditions of their own, whose problems are in the list already.
    (
        |_| None,
        "backup bootstrap durability feed hibernated interface relay replicaGroups replicaOf \
         synchronousStandbys",
    ),
    // These only steer the operator or a running node, so they are in effect once they are valid.
    (
        |_| None,
        "failover.detection failover.limit failover.mode failover.replaceAfterMs \
         failover.replaceSlowNodes maintenance scrub storage.hibernateOnLocalDisks",
    ),
];

pub(super) fn differences(inputs: Inputs<'_>) -> impl Iterator<Item = Problem> {
    FIELDS.iter().filter_map(move |(find, _)| find(inputs))
}

fn outdated_pods(inputs: Inputs<'_>) -> Option<Problem> {
    let observation = inputs.observation;
    let outdated = observation.all_nodes().filter_map(|(name, facts)| {
        (!observation.cluster.is_current(name, facts.pod.as_ref()?)).then_some(name.as_str())
    });
    let names = Vec::from_iter(outdated);
    let mut problem = Spec.problem(
        Reason::RollingUpdate,
        format!("update {}", names.join(", ")),
    );
    let delays = &inputs.plan.update_delays;
    problem.remedy = names.iter().find_map(|name| delays.get(*name).cloned());
    (!names.is_empty()).then_some(problem)
}

/// A node that is surplus or about to go. One that is missing shows in `Ready`.
fn leaving_node(inputs: Inputs<'_>) -> Option<Problem> {
    let nodes = inputs.observation.nodes.iter();
    let mut running = nodes.filter(|(_, facts)| facts.pod.is_some());
    let why = running.find_map(|(name, _)| rollout::leaving_reason(inputs.observation, name))?;
    Some(Spec.problem(Reason::Progressing, why))
}

fn small_volume(inputs: Inputs<'_>) -> Option<Problem> {
    let observation = inputs.observation;
    observation.all_nodes().find_map(|(name, facts)| {
        let (pvc, report) = (facts.pvc.as_ref()?, facts.report.as_ref()?);
        let wanted = observation.cluster.desired_for(name).storage_bytes;
        let capacity = if pvc.shares_file_system(report.disk_total_bytes) {
            report.disk_total_bytes
        } else {
            pvc.capacity_bytes
        };
        let is_small = (1..wanted).contains(&capacity);
        let message = || format!("expand the volume of {name} to storage.size");
        is_small.then(|| Spec.problem(Reason::Progressing, message()))
    })
}

fn other_class(inputs: Inputs<'_>) -> Option<Problem> {
    let name = *rollout::in_other_class(inputs.observation).first()?;
    let message = format!("move the volume of {name} to storage.storageClassName");
    Some(Spec.problem(Reason::ReplacingVolumes, message))
}

/// This counts at once, whereas `Stalled` gives a refusal time to pass.
fn refused_object(inputs: Inputs<'_>) -> Option<Problem> {
    let refusal = refusals::with_impact(inputs, Impact::Indirect)?;
    Some(Spec.problem(Reason::ObjectRefused, refusal))
}

fn next_step(inputs: Inputs<'_>) -> Option<Problem> {
    let step = requests::next_steps(inputs.plan).into_iter().next()?;
    let problem = Spec.problem(Reason::Progressing, step.action);
    Some(problem.with_remedy(step.why))
}

/// The planner has no step for a preference that names nothing, or a node that is unfit to take over.
fn preferred_node(inputs: Inputs<'_>) -> Option<Problem> {
    let observation = inputs.observation;
    let rank = observation.preference_rank(&observation.view()?.primary.name);
    let (policy, mut wanted) = (
        &observation.cluster.policy,
        observation.cluster.wanted.iter(),
    );
    let pods = wanted.clone().filter_map(|name| observation.pod(name));
    let zones = pods.filter_map(|pod| pod.zone.as_ref()).collect();
    for (field, given, known) in [
        ("nodes", &policy.nodes, Vec::from_iter(wanted.clone())),
        ("zones", &policy.zones, zones),
    ] {
        if !given.is_empty() && !given.iter().any(|entry| known.contains(&entry)) {
            let what = format!("correct failover.preference.{field}");
            let why = format!("no node that may take over matches {}", given.join(" or "));
            return Some(Spec.problem(Reason::Progressing, what).with_remedy(why));
        }
    }
    let name = wanted.find(|name| observation.preference_rank(name) < rank)?;
    let problem = Spec.problem(Reason::Progressing, format!("switch over to {name}"));
    Some(problem.with_remedy("failover.preference ranks it higher, but it cannot take over now"))
}

#[cfg(test)]
mod tests;
