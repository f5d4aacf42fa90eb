//! Decides which of the API server's refusals each condition reports.

use standby_core::Micros;

use super::inputs::Inputs;
use crate::limits;
use crate::tracker::{Impact, Refusal, Writer};

fn worst(inputs: Inputs<'_>) -> Option<&Refusal> {
    // The nodes of a replica cluster are written like a group's.
    let is_replica = inputs.observation.cluster.sites.is_replica();
    let with_checks = !inputs.plan.is_separating;
    inputs.tracker.refusals.worst(is_replica, with_checks)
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

/// The message of the worst refusal, once it has lasted long enough to need manual intervention.
/// Refusals of the objects that derive from the spec are appended, so that the user learns of every
/// name conflict at once.
pub(super) fn stalling(inputs: Inputs<'_>) -> Option<String> {
    let limit = Micros::from_millis(limits::REFUSAL_STALLS_AFTER_MS);
    let worst = worst(inputs).filter(|refusal| inputs.moment.now.since(refusal.since) >= limit)?;
    let mut messages = vec![worst.message.as_str()];
    for writer in [Writer::Objects, Writer::Budget, Writer::UserObjects] {
        if let Some(refusal) = inputs.tracker.refusals.get(writer)
            && refusal != worst
        {
            messages.push(&refusal.message);
        }
    }
    Some(messages.join("; and "))
}
