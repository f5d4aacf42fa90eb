//! Extracts from a plan the commands to send to each node.

use std::collections::{BTreeMap, BTreeSet};

use standby_core::credentials::Credentials;
use standby_core::{Epoch, NodeId, View};

use super::feed::{self, FeedConfig};
use super::round::Round;
use crate::model::Action;
use crate::resources::protection::lockdown_cause;
use crate::resources::view::loss_summary;
use crate::rules::damage;
use crate::rules::relay::{followers_replace_relays, hosts_awaiting_relay, relays_with_fallback};
use crate::rules::site::own_nodes;
use crate::rules::users::{UserList, list_to_push};
use crate::spec::validate::ValidatedCluster;
use crate::tracker::Tracker;

/// The commands that a plan has for the cluster's nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeCommands {
    /// The recorded view, including a summary of all approved data losses.
    pub view: Option<View>,
    /// The pending standbys that the primary must wait for (V4).
    pub await_nodes: BTreeSet<NodeId>,
    /// The previous primary is proven to have stopped serving (V5).
    pub previous_stopped: bool,
    /// The cluster's format level.
    pub level: u32,
    /// The name and IP address of every candidate, or node of a replica cluster, that has one.
    pub peers: Vec<(String, String)>,
    /// Each node's part in the feed. A node that is not listed closes its feed port.
    pub feed: BTreeMap<String, FeedConfig>,
    /// The scrubs that every node must run, each once.
    pub scrub_requests: Vec<String>,
    /// The revision at which etcd nodes must hash their keys, or zero.
    pub hash_revision: i64,
    /// The hosts whose clients may bypass their relay.
    pub hosts_without_relay: Vec<String>,
    /// Whether `NAME-relay` may lead clients to followers.
    pub followers_replace_relays: bool,
    /// The addresses of the starved relays that may step aside.
    pub relays_with_fallback: Vec<String>,
    /// The users that the primary must keep. Without a list, it leaves them alone.
    pub users: Option<UserList>,
    /// The valid credentials of those users, once they are known.
    pub credentials: Option<Credentials>,
    /// The policies that should restrict clients and do not, once they are known.
    open_policies: Option<BTreeSet<String>>,
    /// The nodes that never take over, including those that are being removed and so have no part in the feed.
    never_promoted: BTreeSet<String>,
    /// The node that must step down, and in which epoch.
    step_down: Option<(String, Epoch)>,
}

impl NodeCommands {
    /// `None` if the plan pushes no view, in which case the streams keep their current commands.
    pub(super) fn from_round(round: &Round, tracker: &Tracker) -> Option<Self> {
        let Round { observation, plan } = round;
        let actions = || plan.actions.iter().map(|planned| &planned.action);
        let (await_nodes, previous_stopped) = actions().find_map(|action| match action {
            Action::PushView {
                await_nodes,
                previous_stopped,
            } => Some((await_nodes.clone(), *previous_stopped)),
            _ => None,
        })?;
        let step_down = actions().find_map(|action| match action {
            Action::StepDown { node, epoch } => Some((node.clone(), *epoch)),
            _ => None,
        });
        let view = observation.view().map(|view| View {
            loss: loss_summary(&observation.losses),
            ..view.clone()
        });
        let sites = &observation.cluster.sites;
        let own = own_nodes(observation).filter(|_| sites.is_replica());
        let nodes = observation.nodes.iter().chain(own);
        let peers = nodes
            .filter_map(|(name, facts)| Some((name.clone(), facts.pod.as_ref()?.ip.clone()?)))
            .collect();
        let ledger = tracker.access.ledger();
        Some(Self {
            feed: feed::configs(round),
            scrub_requests: damage::scrub_requests(observation),
            hash_revision: damage::hash_revision(observation),
            hosts_without_relay: hosts_awaiting_relay(observation),
            followers_replace_relays: followers_replace_relays(observation),
            relays_with_fallback: relays_with_fallback(observation, tracker),
            users: list_to_push(observation, ledger),
            credentials: ledger.map(|ledger| ledger.credentials.clone()),
            open_policies: tracker.access.open_policies.clone(),
            never_promoted: observation.replicas.keys().cloned().collect(),
            view,
            await_nodes,
            previous_stopped,
            level: observation.level(),
            peers,
            step_down,
        })
    }

    /// The view to push to one node. A node that never takes over gets none (V12).
    #[must_use]
    pub fn view_for(&self, name: &str) -> Option<&View> {
        let is_replica = self.never_promoted.contains(name);
        self.view.as_ref().filter(|_| !is_replica)
    }

    /// Whether the node `name` must refuse all clients, or `None` if that is not known yet.
    #[must_use]
    pub fn refuses_clients(&self, cluster: &ValidatedCluster, name: &str) -> Option<bool> {
        let open = self.open_policies.as_ref()?;
        Some(!open.is_empty() && lockdown_cause(cluster.for_node(name), open).is_some())
    }

    /// The commands for one node. `push` is the driver's encoding of this value's public fields.
    #[must_use]
    pub fn for_node<P>(&self, name: &str, push: P) -> Commands<P> {
        let step_down = self.step_down.as_ref().filter(|(node, _)| node == name);
        Commands {
            push: Some(push),
            step_down: step_down.map(|(_, epoch)| *epoch),
        }
    }
}

/// The current commands for one node. They are sent when they change, at the start of a session, and periodically.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commands<P> {
    /// The view to push, with the peers' addresses.
    pub push: Option<P>,
    /// The epoch in which the node must step down.
    pub step_down: Option<Epoch>,
}

impl<P> Default for Commands<P> {
    fn default() -> Self {
        Self {
            push: None,
            step_down: None,
        }
    }
}
