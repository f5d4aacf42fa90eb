//! Whether the declared users are in effect.

use super::site::own_nodes;
use crate::model::{NodeReport, Observation};

/// The node whose report tells which users the store has.
pub(crate) fn reporter(observation: &Observation) -> Option<&NodeReport> {
    if observation.cluster.sites.is_replica() {
        own_nodes(observation).find_map(|(_, facts)| facts.live())
    } else {
        observation.live_primary()
    }
}

/// The ID of the declared list, if the store has these users. Only then may they get certificates,
/// because 0.9.0 gives every certificate full access until auth is on.
pub(crate) fn applied_users(observation: &Observation) -> Option<u64> {
    let id = observation.cluster.desired.users.as_ref()?.id;
    let report = reporter(observation)?.storage.users.as_ref()?;
    (report.applied == id).then_some(id)
}
