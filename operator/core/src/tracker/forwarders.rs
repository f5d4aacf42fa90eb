//! Which forwarding followers the primary has lost or left behind.

use std::collections::BTreeMap;

use standby_core::Micros;

use crate::health::connectivity::peer_alive;
use crate::limits;
use crate::model::{NodeReport, NodeRole, Observation};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The primary's reports have said so since this time.
    Suspected(Micros),
    /// They have said so for [`limits::FORWARDER_DETACHED_MS`].
    Detached,
}

/// The followers that are not keeping up with the primary.
///
/// Only the primary's own reports count. Followers also lose a primary that has failed, and they
/// must then keep their clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Forwarders(BTreeMap<String, State>);

impl Forwarders {
    pub(super) fn observe(&mut self, observation: &Observation) {
        let primary = observation.live_primary();
        let Some(primary) = primary.filter(|report| report.role == NodeRole::Primary) else {
            // A detached follower stays so, or the Service would change during the failover.
            return self.0.retain(|_, state| *state == State::Detached);
        };
        let is_behind = |report: &&NodeReport| {
            let keeps_up = primary.peer(&report.node).is_some_and(|peer| {
                peer_alive(observation, peer) && primary.excessive_lag(peer).is_none()
            });
            report.forwards && report.node != primary.node && !keeps_up
        };
        let limit = Micros::from_millis(limits::FORWARDER_DETACHED_MS);
        let next = |report: &NodeReport| {
            let state = match self.0.get(&report.node.name) {
                None => State::Suspected(primary.at),
                Some(State::Suspected(at)) if primary.at.since(*at) < limit => {
                    State::Suspected(*at)
                }
                Some(_) => State::Detached,
            };
            (report.node.name.clone(), state)
        };
        self.0 = (observation.live_reports().filter(is_behind).map(next)).collect();
    }

    /// Whether the follower `name` should get no new clients.
    pub(crate) fn is_detached(&self, name: &str) -> bool {
        self.0.get(name) == Some(&State::Detached)
    }

    /// Whether time alone could detach a follower.
    pub(crate) fn suspects_any(&self) -> bool {
        self.0.values().any(|state| *state != State::Detached)
    }
}
