//! Binds each member port to a different node.
//!
//! A client lists all member ports, as it would list the members of etcd, and so has a connection to
//! three nodes. When it loses one, it goes on with the others, without a TLS handshake. A port without
//! a node holds new connections: leading them to a node that has a port already would cost every client
//! a handshake at the worst moment.
//!
//! A client sends requests on every connection that is open, so a follower that falls behind must lose
//! its port. During a failover or an overload all nodes wait, and moving clients would only add work.
//! Followers are therefore compared with a *reference*: the primary while that is prompt, or else a prompt
//! standby, whose reads show that a primary works which this relay cannot reach.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::{Cluster, Node};
use crate::address::NodeAddress;
use crate::limits::{
    MEDIANS_SETTLE, MEMBER_EXCLUDED_FOR, MEMBER_PORTS, PACING_LEAD, PROMPT_WITHIN,
    SLOW_MEMBER_FACTOR, SLOW_MEMBER_MS, STALLED_IN_CROWD, STALLED_MEMBER,
};
use crate::report::Member;

/// The state of all member ports.
#[derive(Debug, Default)]
pub(super) struct MemberPorts {
    ports: [Port; MEMBER_PORTS],
    reference: Option<Reference>,
}

#[derive(Clone, Copy, Debug)]
struct Reference {
    node: NodeAddress,
    epoch: u64,
    /// Since when the node has been prompt in this epoch without interruption.
    since: Instant,
}

#[derive(Clone, Copy, Debug, Default)]
enum Port {
    #[default]
    Unused,
    Bound {
        node: NodeAddress,
        since: Instant,
    },
    /// Clients may still be connected to this node, so it gets the same port if it returns.
    Lost(NodeAddress),
}

impl Port {
    fn binding(self) -> Option<(NodeAddress, Instant)> {
        match self {
            Self::Bound { node, since } => Some((node, since)),
            Self::Unused | Self::Lost(_) => None,
        }
    }
}

/// How a follower is behind the reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lag {
    /// Its requests finish, so its clients are asked to leave.
    Slow,
    /// Its requests do not finish, so its connections are reset.
    Stalled,
}

impl Node {
    fn member(&self) -> Option<Member> {
        self.report.as_ref()?.member
    }

    /// How long its read has been waiting, plus the age of that information at `now`.
    fn delay(&self, now: Instant) -> Option<Duration> {
        let waiting = Duration::from_millis(self.member()?.waiting_ms);
        Some(waiting.saturating_add(now.saturating_duration_since(self.reported_at)))
    }
}

impl Cluster {
    /// When a port was bound, if its held connections are to be paced from then on. They are while an
    /// older port serves the same clients.
    pub fn paced_since(&self, port: usize) -> Option<Instant> {
        let (_, since) = self.member_ports.ports[port].binding()?;
        let is_older = |(_, other)| other + PACING_LEAD <= since;
        self.bindings().any(is_older).then_some(since)
    }

    /// Whether and how a follower is behind.
    pub fn lag(&self, address: NodeAddress, now: Instant) -> Option<Lag> {
        let reference = self.reference(PROMPT_WITHIN, now)?;
        let node = self.nodes.get(&address)?;
        let report = node.report.as_ref()?;
        let is_current = Some(report.epoch) == self.latest_epoch();
        if report.primary && is_current {
            return None;
        }
        let delay = node.delay(reference.reported_at)?;
        // A crowd loads the nodes unevenly. One that answers and follows its primary is only busy then.
        if self.is_crowded() && node.is_reachable() && report.follows && delay < STALLED_IN_CROWD {
            return None;
        }
        if delay >= STALLED_MEMBER {
            // The operator replaces a standby that has really stalled.
            let is_standby = report.synchronous && is_current;
            return Some(if is_standby { Lag::Slow } else { Lag::Stalled });
        }
        let reference = self.reference(MEDIANS_SETTLE, now)?;
        let limit_ms = SLOW_MEMBER_FACTOR.saturating_mul(reference.member()?.median_ms);
        (node.member()?.median_ms >= limit_ms.max(SLOW_MEMBER_MS)).then_some(Lag::Slow)
    }

    pub(super) fn member_destination(&self, port: usize) -> Option<(NodeAddress, SocketAddr)> {
        let (node, _) = self.member_ports.ports[port].binding()?;
        let member = self.nodes.get(&node)?.member()?;
        Some((node, SocketAddr::new(node.ip, member.port)))
    }

    pub(super) fn bind_member_ports(&mut self, now: Instant) {
        self.track_reference(now);
        self.track_lag(now);
        let eligible = self.eligible_nodes(now);
        for port in &mut self.member_ports.ports {
            if let Some((node, _)) = port.binding().filter(|(node, _)| !eligible.contains(node)) {
                *port = Port::Lost(node);
            }
        }
        for node in eligible {
            if let Some(port) = self.free_port_for(node) {
                self.member_ports.ports[port] = Port::Bound { node, since: now };
            }
        }
    }

    pub(super) fn track_reference(&mut self, now: Instant) {
        let latest = self.latest_epoch();
        let prompt = self.members().filter(|(_, node, report)| {
            let has_role = (report.primary || report.synchronous) && Some(report.epoch) == latest;
            has_role
                && node.is_reachable()
                && node.delay(now).is_some_and(|delay| delay < PROMPT_WITHIN)
        });
        let best = prompt.min_by_key(|(_, _, report)| !report.primary);
        let current = best.map(|(address, _, report)| (address, report.epoch));
        let before = self.member_ports.reference;
        self.member_ports.reference = current.map(|(node, epoch)| {
            let unchanged = before.filter(|last| last.node == node && last.epoch == epoch);
            unchanged.unwrap_or(Reference {
                node,
                epoch,
                since: now,
            })
        });
    }

    fn track_lag(&mut self, now: Instant) {
        if let Some(primary) = self
            .primary()
            .and_then(|address| self.nodes.get_mut(&address))
        {
            primary.lagged_at = None;
        }
        let lags: Vec<_> = self.addresses().map(|node| self.lag(node, now)).collect();
        for (node, lag) in self.nodes.values_mut().zip(lags) {
            if lag.is_some() {
                node.lagged_at = Some(now);
            }
        }
    }

    /// The reference, if it has been prompt for `duration`.
    fn reference(&self, duration: Duration, now: Instant) -> Option<&Node> {
        let Reference { node, since, .. } = self.member_ports.reference?;
        (self.nodes.get(&node)).filter(|_| now - since >= duration)
    }

    /// The nodes that may have a port. One that lagged recently may only if no other can.
    fn eligible_nodes(&self, now: Instant) -> Vec<NodeAddress> {
        let is_excluded = |address: &NodeAddress| {
            let lagged_at = self.nodes[address].lagged_at;
            lagged_at.is_some_and(|at| now - at < MEMBER_EXCLUDED_FOR)
        };
        let (excluded, others): (Vec<_>, Vec<_>) = (self.members())
            .filter(|(_, node, report)| node.is_reachable() && report.member.is_some())
            .map(|(address, ..)| address)
            .partition(is_excluded);
        if others.is_empty() { excluded } else { others }
    }

    /// The port to bind to `node`, unless its process has one at any of its addresses.
    fn free_port_for(&self, node: NodeAddress) -> Option<usize> {
        let run = |address| Some(&self.nodes.get(&address)?.report.as_ref()?.run);
        if self.bindings().any(|(bound, _)| run(bound) == run(node)) {
            return None;
        }
        let ports = || self.member_ports.ports.iter();
        let own = ports().position(|port| matches!(port, Port::Lost(last) if *last == node));
        own.or_else(|| ports().position(|port| port.binding().is_none()))
    }

    fn bindings(&self) -> impl Iterator<Item = (NodeAddress, Instant)> {
        self.member_ports
            .ports
            .into_iter()
            .filter_map(Port::binding)
    }
}
