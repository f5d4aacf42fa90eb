//! The relay's decisions, without I/O: which nodes to follow, which ones get new connections, and
//! whose connections are reset.

mod detour;
mod member_ports;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Instant;

pub use self::member_ports::Lag;
use self::member_ports::MemberPorts;
use crate::address::NodeAddress;
use crate::limits::{
    DNS_STALE, HOST_CHECK_AFTER, ISOLATED_AFTER, MEMBER_PORTS, NODES_MAX, REFUSED_FOR, SILENCE,
    SWITCHOVER_GRACE, SWITCHOVER_SILENCE,
};
use crate::metrics::Reason;
use crate::report::Report;

/// What a client may do, by the port at which it connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    ReadWrite,
    ReadOnly,
    /// Everything, at the node of the member port with this index.
    Member(usize),
}

impl Access {
    pub const COUNT: usize = 2 + MEMBER_PORTS;

    pub fn all() -> impl Iterator<Item = Self> {
        [Self::ReadWrite, Self::ReadOnly]
            .into_iter()
            .chain(Self::members())
    }

    pub fn members() -> impl Iterator<Item = Self> {
        (0..MEMBER_PORTS).map(Self::Member)
    }

    /// Its position in [`Access::all`].
    pub fn index(self) -> usize {
        match self {
            Self::ReadWrite => 0,
            Self::ReadOnly => 1,
            Self::Member(port) => 2 + port,
        }
    }
}

/// Something that happened at a node's address.
#[derive(Clone, Debug)]
pub enum Event {
    /// The node sent a report.
    Reported(Report),
    /// An attempt to get a report failed.
    Disconnected,
    /// The host completed or refused a TCP handshake.
    HostAnswered,
    /// A TCP handshake timed out, or found no route.
    HostUnreachable,
    /// A read-only client closed its connection to the node at once.
    ReaderRefused,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Contact {
    Untried,
    Connected,
    Lost,
}

#[derive(Debug)]
struct Node {
    /// The seeds whose latest DNS answer has this address.
    listed_by: BTreeSet<usize>,
    /// When DNS or a listed node last named this address.
    named_at: Instant,
    contact: Contact,
    /// The latest report. It outlives the contact, because its epoch stays a lower bound.
    report: Option<Report>,
    reported_at: Instant,
    /// When the node or its host last answered.
    answered_at: Instant,
    silent: bool,
    /// Since when another node is known to be a later primary.
    succeeded_at: Option<Instant>,
    /// When a node of another cluster took over this address.
    reused_at: Option<Instant>,
    /// When a read-only client last refused the node.
    refused_at: Option<Instant>,
    /// Since when every report has said that the node is in contact with its primary.
    follows_since: Option<Instant>,
    /// When the current process was last behind the primary.
    lagged_at: Option<Instant>,
}

impl Node {
    fn new(now: Instant) -> Self {
        Self {
            listed_by: BTreeSet::new(),
            named_at: now,
            contact: Contact::Untried,
            report: None,
            reported_at: now,
            answered_at: now,
            silent: false,
            succeeded_at: None,
            reused_at: None,
            refused_at: None,
            follows_since: None,
            lagged_at: None,
        }
    }

    fn is_listed(&self) -> bool {
        !self.listed_by.is_empty()
    }

    fn is_reachable(&self) -> bool {
        self.contact == Contact::Connected && !self.silent
    }

    fn cluster(&self) -> Option<&str> {
        Some(&self.report.as_ref()?.cluster)
    }

    fn record(&mut self, event: Event, now: Instant) {
        match event {
            Event::Reported(report) => {
                if self.cluster().is_some_and(|last| last != report.cluster) {
                    self.reused_at = Some(now);
                }
                if self
                    .report
                    .as_ref()
                    .is_some_and(|last| last.run != report.run)
                {
                    self.lagged_at = None;
                }
                let since = self.follows_since.filter(|_| self.is_reachable());
                self.follows_since = report.follows.then(|| since.unwrap_or(now));
                self.report = Some(report);
                self.contact = Contact::Connected;
                self.reported_at = now;
                self.answered_at = now;
                self.silent = false;
            }
            Event::Disconnected => self.contact = Contact::Lost,
            Event::HostAnswered => {
                self.answered_at = now;
                self.silent = false;
            }
            Event::HostUnreachable => self.silent |= now - self.answered_at >= SILENCE,
            Event::ReaderRefused => self.refused_at = Some(now),
        }
    }
}

/// What the relay knows of a cluster.
#[derive(Debug, Default)]
pub struct Cluster {
    id: Option<String>,
    /// Whether the user gave the ID.
    pinned: bool,
    nodes: BTreeMap<NodeAddress, Node>,
    /// When a node of the cluster last reported.
    reached_at: Option<Instant>,
    /// When a primary last reported.
    primary_reported_at: Option<Instant>,
    /// Since when a primary has been reachable without interruption.
    primary_reachable_since: Option<Instant>,
    member_ports: MemberPorts,
}

impl Cluster {
    /// Without an `id`, it is learned from the nodes.
    pub fn new(id: Option<String>) -> Self {
        Self {
            pinned: id.is_some(),
            id,
            ..Self::default()
        }
    }

    /// Records the DNS answer for the seed with this index. Addresses expire only here, so that
    /// none is lost while DNS is down, and only after a while, because caches disagree.
    pub fn resolved(&mut self, seed: usize, addresses: &[NodeAddress], now: Instant) {
        self.nodes.retain(|_, node| {
            if node.listed_by.remove(&seed) {
                node.named_at = now;
            }
            node.is_listed() || now - node.named_at < DNS_STALE
        });
        for address in addresses {
            if let Some(node) = self.name(*address, now) {
                node.listed_by.insert(seed);
            }
        }
        self.reconsider(now);
    }

    /// Records an event. It is ignored if the address has expired.
    pub fn record(&mut self, address: NodeAddress, event: Event, now: Instant) {
        // After a pause of the relay itself, the first report must not make all other nodes seem quiet.
        self.track_reference(now);
        let Some(node) = self.nodes.get_mut(&address) else {
            return;
        };
        let is_report = matches!(event, Event::Reported(_));
        node.record(event, now);
        self.reconsider(now);
        if is_report {
            self.learn_peers(address, now);
            if self.members().any(|(member, ..)| member == address) {
                self.reached_at = Some(now);
            }
        }
        self.track_primary(now);
        self.bind_member_ports(now);
    }

    /// The addresses to follow.
    pub fn addresses(&self) -> impl Iterator<Item = NodeAddress> {
        self.nodes.keys().copied()
    }

    /// The number of addresses at which a node of the cluster answers.
    pub fn reachable(&self) -> usize {
        let members = self.members();
        members.filter(|(_, node, _)| node.is_reachable()).count()
    }

    /// Whether many clients are reconnecting. Moving any would add to their handshakes.
    pub fn is_crowded(&self) -> bool {
        self.members()
            .any(|(_, node, report)| node.is_reachable() && report.crowded)
    }

    /// Whether a node stands in for this relay. The primary is the likeliest to know the operator's
    /// latest decision.
    pub fn has_fallback(&self) -> bool {
        let primary = self.primary();
        self.members().any(|(address, node, report)| {
            report.has_fallback
                && node.is_reachable()
                && primary.is_none_or(|primary| primary == address)
        })
    }

    /// The port at which the nodes serve read-write clients, once one has named it.
    pub fn client_port(&self) -> Option<u16> {
        self.members().find_map(|(_, _, report)| report.client_port)
    }

    /// Why the relay has reached no node yet, or none for [`ISOLATED_AFTER`].
    pub fn isolation(&self, now: Instant) -> Option<&'static str> {
        if self.reached_at.is_some_and(|at| now - at < ISOLATED_AFTER) {
            None
        } else if self.nodes.is_empty() {
            Some("--nodes does not resolve")
        } else {
            Some("no node of the cluster answers on its probe port")
        }
    }

    /// The node for new connections. A primary does not qualify once any node has reported a later
    /// epoch, so that a partitioned one gets no clients back when its successor fails.
    pub fn primary(&self) -> Option<NodeAddress> {
        let latest = self.latest_epoch()?;
        self.members()
            .find(|(_, node, report)| {
                report.primary && report.epoch == latest && node.is_reachable()
            })
            .map(|(address, ..)| address)
    }

    /// The nodes that get new connections in round-robin order, each with the address to connect
    /// to.
    pub fn destinations(&self, access: Access, now: Instant) -> Vec<(NodeAddress, SocketAddr)> {
        match access {
            Access::ReadWrite if self.is_cut_off_from_primary(now) => self.detours(now),
            Access::ReadWrite => Vec::from_iter(self.primary().map(|node| (node, node.client()))),
            Access::ReadOnly => self.readable(now),
            Access::Member(port) => Vec::from_iter(self.member_destination(port)),
        }
    }

    /// The destinations of read-only clients. They are the replicas that follow a primary and that
    /// no client has just refused. Without those it is the primary, and without that any node with
    /// data.
    fn readable(&self, now: Instant) -> Vec<(NodeAddress, SocketAddr)> {
        let primary = self.primary();
        let mut replicas = Vec::new();
        let mut primaries = Vec::new();
        let mut others = Vec::new();
        for (address, node, report) in self.members() {
            let Some(port) = report.read_port.filter(|_| node.is_reachable()) else {
                continue;
            };
            let is_refused = node.refused_at.is_some_and(|at| now - at < REFUSED_FOR);
            let rank = if report.follows && !is_refused {
                &mut replicas
            } else if primary == Some(address) {
                &mut primaries
            } else {
                &mut others
            };
            rank.push((address, SocketAddr::new(address.ip, port)));
        }
        let by_rank = [replicas, primaries, others];
        let best = by_rank.into_iter().find(|rank| !rank.is_empty());
        best.unwrap_or_default()
    }

    /// Whether the node has been quiet for so long that its host should be checked.
    pub fn is_quiet(&self, address: NodeAddress, now: Instant) -> bool {
        let node = self.nodes.get(&address);
        node.is_some_and(|node| now - node.answered_at >= HOST_CHECK_AFTER)
    }

    /// Why the connections to a node must be reset, if they must. A slow or stopped node keeps them
    /// until it has a successor. So does one that has stepped down and still answers: it finishes
    /// or forwards their requests, and then closes them itself. A change of primary does not
    /// concern read-only clients, nor those of member ports.
    pub fn reset(&self, address: NodeAddress, access: Access, now: Instant) -> Option<Reason> {
        let is_ours = |node: &&Node| node.cluster().is_none() || self.has_our_id(node);
        let Some(node) = self.nodes.get(&address).filter(is_ours) else {
            return Some(Reason::Removed);
        };
        let claims_role = node.report.as_ref().is_some_and(|report| report.primary);
        let is_replaced = node.succeeded_at.is_some_and(|since| {
            now - node.reported_at >= SWITCHOVER_SILENCE
                || (claims_role && now - since >= SWITCHOVER_GRACE)
        });
        match access {
            Access::ReadWrite if is_replaced => Some(Reason::Replaced),
            _ if node.silent => Some(Reason::Silent),
            Access::Member(_) if self.lag(address, now) == Some(Lag::Stalled) => {
                Some(Reason::Stalled)
            }
            _ => None,
        }
    }

    fn latest_epoch(&self) -> Option<u64> {
        self.members().map(|(_, _, report)| report.epoch).max()
    }

    fn name(&mut self, address: NodeAddress, now: Instant) -> Option<&mut Node> {
        if self.nodes.len() >= NODES_MAX && !self.nodes.contains_key(&address) {
            return None;
        }
        let node = self.nodes.entry(address).or_insert_with(|| Node::new(now));
        node.named_at = now;
        Some(node)
    }

    /// Follows the peers that a node names. Only nodes in DNS are believed, so that a pod that got
    /// a node's old address cannot keep itself in the cluster.
    fn learn_peers(&mut self, from: NodeAddress, now: Instant) {
        let source = self.nodes.get(&from);
        let source = source.filter(|node| node.is_listed() && self.has_our_id(node));
        let peers = source.and_then(|node| Some(node.report.as_ref()?.nodes.clone()));
        for ip in peers.unwrap_or_default() {
            self.name(NodeAddress { ip, ..from }, now);
        }
    }

    fn reconsider(&mut self, now: Instant) {
        if let Some(id) = self.id_to_adopt(now) {
            self.id = Some(id.to_owned());
        }
        let succeeded: Vec<bool> = (self.nodes.values())
            .map(|node| self.has_successor(node))
            .collect();
        for (node, succeeded) in self.nodes.values_mut().zip(succeeded) {
            node.succeeded_at = succeeded.then(|| node.succeeded_at.unwrap_or(now));
        }
    }

    /// The ID of a cluster that is seen for the first time, or was recreated. A stale DNS answer can
    /// lead to a node of another cluster, so the first ID to arrive is not enough.
    fn id_to_adopt(&self, now: Instant) -> Option<&str> {
        let is_current = |node: &Node| node.is_reachable() && self.has_our_id(node);
        if self.pinned || self.nodes.values().any(is_current) {
            return None;
        }
        let listed = || self.nodes.values().filter(|node| node.is_listed());
        let votes: Vec<&str> = listed()
            .filter(|node| node.is_reachable())
            .filter(|node| node.reused_at.is_none_or(|at| now - at >= DNS_STALE))
            .filter_map(Node::cluster)
            .collect();
        let all_tried = listed().all(|node| node.contact != Contact::Untried);
        votes.iter().copied().find(|id| {
            let count = votes.iter().filter(|vote| *vote == id).count();
            2 * count > listed().count() || (all_tried && count == votes.len())
        })
    }

    fn has_our_id(&self, node: &Node) -> bool {
        self.id.is_some() && node.cluster() == self.id.as_deref()
    }

    /// The nodes of this cluster that have reported.
    fn members(&self) -> impl Iterator<Item = (NodeAddress, &Node, &Report)> {
        self.nodes.iter().filter_map(|(address, node)| {
            let report = node.report.as_ref()?;
            self.has_our_id(node).then_some((*address, node, report))
        })
    }

    fn has_successor(&self, node: &Node) -> bool {
        let Some(own) = &node.report else {
            return false;
        };
        self.members().any(|(_, _, other)| {
            let is_later = other.epoch > own.epoch || (other.epoch == own.epoch && !own.primary);
            other.primary && is_later && own.run != other.run
        })
    }
}

#[cfg(test)]
mod tests;
