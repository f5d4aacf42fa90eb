//! What a replica that does not lead does for a cluster whose primary is on the leader's host. It
//! only pings the nodes, so that it notices the loss of that host and can then fail over at once.

use std::collections::BTreeMap;

use jiff::Timestamp;
use standby_api::reasons::Fault;
use standby_core::detect::Loss;
use standby_core::{Micros, View};

use super::Reconciler;
use super::messages::Requeue;
use crate::health::primary::{self, PrimaryHealth};
use crate::limits::REPLAN_MAX_MS;
use crate::model::{ClusterFacts, NodeFacts, Observation, Recorded, Stream};

/// The result of monitoring a cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Monitoring {
    /// The primary and its standbys are reachable.
    pub connected: bool,
    /// The primary is silent, its standby has lost it too, and a leader may fail over.
    pub primary_lost: bool,
    /// When to evaluate the cluster again.
    pub requeue: Requeue,
}

impl Default for Monitoring {
    fn default() -> Self {
        Self {
            connected: false,
            primary_lost: false,
            requeue: Requeue::after(Micros::from_millis(REPLAN_MAX_MS)),
        }
    }
}

/// The nodes to keep streams to: every candidate if the primary of `view` runs on `leader_host`.
/// A leader that has a report from each of them needs no takeover grace period.
#[must_use]
pub fn monitored_nodes(
    view: &View,
    mut nodes: BTreeMap<String, NodeFacts>,
    leader_host: &str,
) -> Option<BTreeMap<String, NodeFacts>> {
    nodes.retain(|_, facts| !facts.never_promoted);
    let pod = nodes.get(&view.primary.name)?.pod.as_ref()?;
    let shares_host = pod.host.as_deref() == Some(leader_host);
    shares_host.then_some(nodes)
}

impl Reconciler {
    /// Evaluates the [`monitored_nodes`]. `view` may come from the cache, because the result can only
    /// advance an election.
    pub fn monitor(
        &mut self,
        cluster: ClusterFacts,
        view: &View,
        nodes: BTreeMap<String, NodeFacts>,
        wall: Timestamp,
    ) -> Monitoring {
        self.was_monitored = true;
        let observation = Observation {
            recorded: Recorded::View(view.clone()),
            ..self.observation(cluster, nodes, wall)
        };
        let mut pair = view.synchronous.iter().chain([&view.primary]);
        Monitoring {
            connected: pair.all(|node| observation.live(node).is_some()),
            primary_lost: is_primary_lost(&observation, view),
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

fn is_primary_lost(observation: &Observation, view: &View) -> bool {
    let cluster = &observation.cluster;
    // A refused connection shows that the host is up.
    let is_silent = observation
        .node(&view.primary.name)
        .is_some_and(|facts| matches!(facts.stream, Stream::Lost(Loss::Silent { .. })));
    // Without a standby, nothing tells a lost primary from a partition of this replica.
    let has_witness = !view.synchronous.is_empty();
    let may_fail_over = cluster.automatic && !cluster.requests.paused;
    is_silent
        && has_witness
        && may_fail_over
        && matches!(primary::evaluate(observation, view),
            PrimaryHealth::Failed(failure) if failure.fault == Fault::Unreachable)
}
