//! Which users the nodes get, and whether they are in effect.

use std::sync::Arc;

use super::site::own_nodes;
use crate::model::{NodeReport, Observation};
use crate::spec::ledger::Ledger;
use crate::spec::users::Users;

/// A list of users for the primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UserList {
    /// The store must have these users and permissions.
    Exactly(Arc<Users>),
    /// The store must lose what these lack, and gains nothing.
    AtMost(Arc<Users>),
}

/// Whether users may gain access.
pub(crate) fn may_grant(observation: &Observation) -> bool {
    let cluster = &observation.cluster;
    let declarations = cluster.desired.declarations.as_ref();
    !cluster.requests.paused && declarations.is_some_and(|all| all.is_spec_valid)
}

/// The list to push. A cluster that has never declared a user leaves those of its data alone.
pub(crate) fn list_to_push(observation: &Observation, ledger: Option<&Ledger>) -> Option<UserList> {
    let desired = &observation.cluster.desired;
    if desired.users.is_none() && !ledger?.is_used {
        return None;
    }
    let limit = || desired.declarations.as_ref()?.limit.clone();
    match desired.users_to_apply() {
        _ if !may_grant(observation) => limit().map(UserList::AtMost),
        Some(users) => Some(UserList::Exactly(users.clone())),
        // The field was removed.
        None if desired.users.is_none() => limit().map(UserList::Exactly),
        None => limit().map(UserList::AtMost),
    }
}

/// The node whose report tells which users the store has.
pub(crate) fn reporter(observation: &Observation) -> Option<&NodeReport> {
    if observation.cluster.sites.is_replica() {
        own_nodes(observation).find_map(|(_, facts)| facts.live())
    } else {
        observation.live_primary()
    }
}

/// The ID of the declared list, if the store has these users. Only then do they get their first
/// certificates, so that an application which has its Secret can work.
pub(crate) fn applied_users(observation: &Observation) -> Option<u64> {
    let id = observation.cluster.desired.users.as_ref()?.id;
    let report = reporter(observation)?.storage.users.as_ref()?;
    (report.applied == id).then_some(id)
}
