//! What a replica that does not lead does for a cluster with its primary or a standby on the leader's
//! host or in its zone. It only pings the nodes, so that it notices their loss and can act as soon as
//! it leads.

use std::collections::BTreeMap;

use jiff::Timestamp;
use standby_api::reasons::Fault;
use standby_core::detect::Loss;
use standby_core::{Micros, NodeId, View};

use super::Reconciler;
use super::messages::Requeue;
use crate::health::primary::{self, PrimaryHealth};
use crate::health::standby::{self, StandbyHealth};
use crate::limits::REPLAN_MAX_MS;
use crate::model::{ClusterFacts, NodeFacts, Observation, Recorded, Stream};

/// The result of monitoring a cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Monitoring {
    /// The primary and its standbys are reachable.
    pub connected: bool,
    /// At least one node is reachable.
    pub reaches_a_node: bool,
    /// A node on the leader's host is silent, its peer has lost it too, and a leader may replace it.
    pub host_lost: bool,
    /// When to evaluate the cluster again.
    pub requeue: Requeue,
}

impl Default for Monitoring {
    fn default() -> Self {
        Self {
            connected: false,
            reaches_a_node: false,
            host_lost: false,
            requeue: Requeue::after(Micros::from_millis(REPLAN_MAX_MS)),
        }
    }
}

/// The nodes to keep streams to: every candidate if writes depend on a node on `leader_host` or in
/// `leader_zone`. A leader that has a report from each of them needs no takeover grace period.
#[must_use]
pub fn monitored_nodes(
    view: &View,
    mut nodes: BTreeMap<String, NodeFacts>,
    leader_host: &str,
    leader_zone: Option<&str>,
) -> Option<BTreeMap<String, NodeFacts>> {
    nodes.retain(|_, facts| !facts.never_promoted);
    let fails_with_leader = awaited_nodes(view).any(|node| {
        runs_on(&nodes, node, leader_host)
            || leader_zone.is_some_and(|zone| runs_in(&nodes, node, zone))
    });
    fails_with_leader.then_some(nodes)
}

fn awaited_nodes(view: &View) -> impl Iterator<Item = &NodeId> {
    view.synchronous.iter().chain([&view.primary])
}

fn runs_on(nodes: &BTreeMap<String, NodeFacts>, node: &NodeId, host: &str) -> bool {
    let pod = nodes.get(&node.name).and_then(|facts| facts.pod.as_ref());
    pod.is_some_and(|pod| pod.host.as_deref() == Some(host))
}

fn runs_in(nodes: &BTreeMap<String, NodeFacts>, node: &NodeId, zone: &str) -> bool {
    let pod = nodes.get(&node.name).and_then(|facts| facts.pod.as_ref());
    pod.is_some_and(|pod| pod.zone.as_deref() == Some(zone))
}

impl Reconciler {
    /// Evaluates the [`monitored_nodes`]. `view` may come from the cache, because the result can only
    /// advance an election.
    pub fn monitor(
        &mut self,
        cluster: ClusterFacts,
        view: &View,
        nodes: BTreeMap<String, NodeFacts>,
        leader_host: &str,
        wall: Timestamp,
    ) -> Monitoring {
        self.was_monitored = true;
        let observation = Observation {
            recorded: Recorded::View(view.clone()),
            ..self.observation(cluster, nodes, wall)
        };
        Monitoring {
            connected: awaited_nodes(view).all(|node| observation.live(node).is_some()),
            reaches_a_node: observation.live_reports().next().is_some(),
            host_lost: awaited_nodes(view).any(|node| {
                runs_on(&observation.nodes, node, leader_host) && is_lost(&observation, view, node)
            }),
            requeue: Requeue::watching(&observation, Micros::from_millis(REPLAN_MAX_MS)),
        }
    }

    /// Prepares for the first pass as the leader. The spec and the status are loaded again, because
    /// the previous leader has changed them since the monitoring began.
    pub fn take_over(&mut self) {
        *self = Self {
            was_monitored: self.was_monitored,
            ..Self::default()
        };
    }
}

fn is_lost(observation: &Observation, view: &View, node: &NodeId) -> bool {
    let cluster = &observation.cluster;
    // A refused connection shows that the host is up.
    let is_silent = observation
        .node(&node.name)
        .is_some_and(|facts| matches!(facts.stream, Stream::Lost(Loss::Silent { .. })));
    if !is_silent || cluster.requests.paused {
        return false;
    }
    if *node != view.primary {
        let health = observation
            .live(&view.primary)
            .map(|primary| standby::evaluate(observation, primary, node));
        return matches!(health, Some(StandbyHealth::Failed { .. }));
    }
    // Without a standby, nothing tells a lost primary from a partition of this replica.
    let has_witness = !view.synchronous.is_empty();
    has_witness
        && cluster.automatic
        && matches!(primary::evaluate(observation, view),
            PrimaryHealth::Failed(failure) if failure.fault == Fault::Unreachable)
}
