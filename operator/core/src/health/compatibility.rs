//! Whether a node's image and volume fit its cluster. Only the administrator can fix a mismatch.

use standby_api::reasons::ConditionReason as Reason;
use standby_core::OTHER_INTERFACE_MESSAGE;

use crate::model::{Aspect, NodeFacts, Observation, Problem};

/// Why the node `name` cannot work in its cluster, with the fix.
pub(crate) fn mismatch(
    observation: &Observation,
    name: &str,
    facts: &NodeFacts,
) -> Option<Problem> {
    if let Some(report) = facts.live() {
        let level = observation.level();
        return (!report.supports_level(level)).then(|| {
            let message = format!(
                "the image of {name} does not support format level {level}; set spec.image to a \
                 newer node image"
            );
            Aspect::Stall.problem(Reason::UnsupportedImage, message)
        });
    }
    let pod = facts.active_pod().filter(|_| has_other_interface(facts))?;
    let message = format!(
        "{name} does not start: {}; its PVC is kept even if this cluster is deleted, so create the \
         cluster again with the other spec.interface, or delete the PVC {name} and its pod if that \
         data is not needed",
        pod.container.termination_message
    );
    Some(Aspect::Stall.problem(Reason::InterfaceMismatch, message))
}

/// The mismatch of every node that has one, ordered by name.
pub(crate) fn mismatches(observation: &Observation) -> impl Iterator<Item = Problem> {
    let nodes = observation.nodes.iter();
    nodes.filter_map(|(name, facts)| mismatch(observation, name, facts))
}

/// Whether the node exited because its volume holds data of another interface. A node that refuses to
/// start sends no report, so its last words are the only evidence.
pub(crate) fn has_other_interface(facts: &NodeFacts) -> bool {
    let pod = facts.active_pod().filter(|_| facts.live().is_none());
    pod.is_some_and(|pod| (pod.container.termination_message).contains(OTHER_INTERFACE_MESSAGE))
}
