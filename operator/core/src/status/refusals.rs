//! Decides which of the API server's refusals each condition reports.

use standby_core::Micros;

use super::inputs::Inputs;
use crate::limits;
use crate::tracker::{Impact, Refusal, Writer};

fn worst(inputs: Inputs<'_>) -> Option<&Refusal> {
    // The nodes of a replica cluster are written like a group's.
    let is_replica = inputs.observation.cluster.sites.is_replica();
    inputs.tracker.refusals.worst(is_replica)
}

/// The message of a refusal that has at least this impact.
pub(super) fn with_impact(inputs: Inputs<'_>, impact: Impact) -> Option<&str> {
    let refusal = worst(inputs).filter(|refusal| refusal.impact >= impact)?;
    Some(&refusal.message)
}

/// The message of a refusal that may be why nodes are missing.
pub(super) fn of_nodes(inputs: Inputs<'_>) -> Option<&str> {
    let writer = if inputs.observation.cluster.sites.is_replica() {
        Writer::Groups
    } else {
        Writer::Actions
    };
    Some(&inputs.tracker.refusals.get(writer)?.message)
}

/// The message of a refusal that has lasted long enough to need manual intervention.
pub(super) fn stalling(inputs: Inputs<'_>) -> Option<&str> {
    let limit = Micros::from_millis(limits::REFUSAL_STALLS_AFTER_MS);
    let refusal = worst(inputs).filter(|it| inputs.moment.now.since(it.since) >= limit)?;
    Some(&refusal.message)
}
