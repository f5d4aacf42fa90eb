//! Whether a node's image and volume fit its cluster. Only the administrator can fix a mismatch.

use standby_api::reasons::{ConditionReason, EventReason};
use standby_core::OTHER_INTERFACE_MESSAGE;

use crate::model::{NodeFacts, NodeReport, Observation};

/// Why a node cannot work in its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Mismatch {
    /// The node's build does not support this format level.
    Image(u32),
    /// The volume holds data of another interface, and the node exited with this message.
    Volume(String),
}

impl Mismatch {
    /// The mismatch of a node, if it has one.
    pub(crate) fn of(observation: &Observation, facts: &NodeFacts) -> Option<Self> {
        if let Some(report) = facts.live() {
            return Self::in_report(observation, report);
        }
        // A node that refuses to start sends no report, so its last words are the only evidence.
        let message = &facts.active_pod()?.container.termination_message;
        message
            .contains(OTHER_INTERFACE_MESSAGE)
            .then(|| Self::Volume(message.clone()))
    }

    /// The mismatch of a node that runs.
    pub(crate) fn in_report(observation: &Observation, report: &NodeReport) -> Option<Self> {
        let level = observation.level();
        (!report.supports_level(level)).then_some(Self::Image(level))
    }

    /// The problem and its fix, in a sentence about the node `name`.
    pub(crate) fn describe(&self, name: &str) -> String {
        match self {
            Self::Image(level) => format!(
                "the image of {name} does not support format level {level}; set spec.image to a \
                 newer node image"
            ),
            Self::Volume(message) => format!(
                "{name} does not start: {message}; its PVC is kept even if this cluster is \
                 deleted, so create the cluster again with the other spec.interface, or delete \
                 the PVC {name} and its pod if that data is not needed"
            ),
        }
    }

    pub(crate) fn reasons(&self) -> (ConditionReason, EventReason) {
        match self {
            Self::Image(_) => (
                ConditionReason::UnsupportedImage,
                EventReason::UnsupportedImage,
            ),
            Self::Volume(_) => (
                ConditionReason::InterfaceMismatch,
                EventReason::InterfaceMismatch,
            ),
        }
    }
}

/// Every node with a mismatch, ordered by name.
pub(crate) fn mismatches(observation: &Observation) -> impl Iterator<Item = (&str, Mismatch)> {
    let nodes = observation.nodes.iter();
    nodes.filter_map(|(name, facts)| Some((name.as_str(), Mismatch::of(observation, facts)?)))
}

/// Whether the node exited because its volume holds data of another interface.
pub(crate) fn has_other_interface(observation: &Observation, facts: &NodeFacts) -> bool {
    matches!(Mismatch::of(observation, facts), Some(Mismatch::Volume(_)))
}
