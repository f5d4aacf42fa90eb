//! Compares the cluster with its spec. It is called healthy only if nothing differs.

use standby_api::reasons::ConditionReason as Reason;

use super::inputs::Inputs;
use super::problem::Aspect::Spec;
use super::problem::Problem;
use super::refusals;
use crate::model::Action;
use crate::rules::rollout;
use crate::tracker::Impact;

/// What shows whether a field is in effect.
enum Evidence {
    Comparison(fn(Inputs<'_>) -> Option<Problem>),
    /// A condition of its own, whose problems are in the list already.
    Condition,
    /// The field only steers the operator or a running node, so it is in effect once it is valid.
    Validity,
}

/// The fields of the spec, by their evidence. A test requires every field of the CRD to be here.
const FIELDS: [(Evidence, &str); 9] = [
    (
        Evidence::Comparison(outdated_pods),
        "etcd image imagePullPolicy imagePullSecrets placement podMetadata podTemplate reads \
         resources tls.client tls.clientCASecret tls.serverSecret zeo",
    ),
    (Evidence::Comparison(leaving_node), "instances"),
    (Evidence::Comparison(small_volume), "storage.size"),
    (
        Evidence::Comparison(other_class),
        "storage.storageClassName",
    ),
    (
        Evidence::Comparison(refused_object),
        "networkPolicy services tls.extraNames",
    ),
    (
        Evidence::Comparison(next_step),
        "deletionProtection formatLevel storage.deletionPolicy storage.maxSize",
    ),
    (Evidence::Comparison(preferred_node), "failover.preference"),
    (
        Evidence::Condition,
        "backup bootstrap durability feed hibernated interface relay replicaGroups replicaOf \
         synchronousStandbys",
    ),
    (
        Evidence::Validity,
        "failover.detection failover.limit failover.mode failover.replaceAfterMs \
         failover.replaceSlowNodes maintenance scrub storage.hibernateOnLocalDisks",
    ),
];

pub(super) fn differences(inputs: Inputs<'_>) -> impl Iterator<Item = Problem> {
    FIELDS
        .iter()
        .filter_map(move |(evidence, _)| match evidence {
            Evidence::Comparison(compare) => compare(inputs),
            Evidence::Condition | Evidence::Validity => None,
        })
}

fn outdated_pods(inputs: Inputs<'_>) -> Option<Problem> {
    let observation = inputs.observation;
    let outdated = observation.all_nodes().filter_map(|(name, facts)| {
        let current = &observation.cluster.desired_for(name).built_from;
        (facts.pod.as_ref()?.built_from.as_ref() != Some(current)).then_some(name.as_str())
    });
    let names = Vec::from_iter(outdated).join(", ");
    let mut problem = Spec.problem(Reason::RollingUpdate, format!("update {names}"));
    if let rollout::RolloutStep::Waiting { why, .. } = &inputs.plan.rollout {
        problem = problem.with_remedy(format!("waiting: {why}"));
    } else if let Some(step) = inputs.plan.deferred.first() {
        // The update of a replica group says there why it waits.
        problem = problem.with_remedy(&step.why);
    }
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

/// Whatever the planner still has to do, apart from telling everyone about the roles.
fn next_step(inputs: Inputs<'_>) -> Option<Problem> {
    let plan = inputs.plan;
    let is_change = |action: &Action| {
        !action.only_propagates_view() && !matches!(action, Action::LabelPod { .. })
    };
    let planned = plan.actions.iter().find(|step| is_change(&step.action));
    let planned = planned.map(|step| (step.action.to_string(), &step.why));
    let deferred = plan.deferred.first();
    let (what, why) = planned.or_else(|| deferred.map(|step| (step.what.clone(), &step.why)))?;
    Some(Spec.problem(Reason::Progressing, what).with_remedy(why))
}

/// The planner has no step for a preferred node that is unfit to take over.
fn preferred_node(inputs: Inputs<'_>) -> Option<Problem> {
    let observation = inputs.observation;
    let rank = observation.preference_rank(&observation.view()?.primary.name);
    let mut wanted = observation.cluster.wanted.iter();
    let name = wanted.find(|name| observation.preference_rank(name) < rank)?;
    let problem = Spec.problem(Reason::Progressing, format!("switch over to {name}"));
    Some(problem.with_remedy("failover.preference ranks it higher, but it cannot take over now"))
}

#[cfg(test)]
mod tests;
