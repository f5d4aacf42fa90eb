//! The relay's metrics.

use prometheus::{IntCounter, IntCounterVec, IntGauge, Opts, Registry, TextEncoder};

/// Why the relay itself ended a client's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// Neither the node nor its host answers.
    Silent,
    /// Another node is the primary, and this one does not hand over its clients.
    Replaced,
    /// The address no longer belongs to the cluster.
    Removed,
    HoldTimeout,
    Limit,
    Memory,
    /// The node does not finish the requests of a member port, while the primary does.
    Stalled,
    Unacknowledged,
}

/// The label value of each [`Reason`], in order.
const REASONS: [&str; 8] = [
    "silent",
    "replaced",
    "removed",
    "hold_timeout",
    "limit",
    "memory",
    "stalled",
    "unacknowledged",
];

impl Reason {
    pub fn label(self) -> &'static str {
        REASONS[self as usize]
    }
}

/// The current values.
#[derive(Clone, Copy, Debug, Default)]
pub struct Metrics {
    pub has_primary: bool,
    pub is_cut_off: bool,
    pub is_starved: bool,
    pub reachable_nodes: usize,
    pub bound_member_ports: usize,
    pub connections: usize,
    pub connections_limit: usize,
    pub held: usize,
    pub accepted: usize,
    resets: [usize; REASONS.len()],
}

impl Metrics {
    pub fn count_resets(&mut self, reason: Reason, connections: usize) {
        self.resets[reason as usize] += connections;
    }

    /// Returns the values in Prometheus' text format.
    pub fn encode(&self) -> prometheus::Result<String> {
        let registry = Registry::new();
        for (name, help, value) in [
            (
                "standby_relay_has_primary",
                "1 while the relay knows a reachable primary.",
                usize::from(self.has_primary),
            ),
            (
                "standby_relay_primary_unreachable",
                "1 while followers reach a primary that the relay does not.",
                usize::from(self.is_cut_off),
            ),
            (
                "standby_relay_starved",
                "1 while the relay gets too little CPU.",
                usize::from(self.is_starved),
            ),
            (
                "standby_relay_reachable_nodes",
                "Addresses at which a node of the cluster answers.",
                self.reachable_nodes,
            ),
            (
                "standby_relay_bound_member_ports",
                "Member ports that lead to a node.",
                self.bound_member_ports,
            ),
            (
                "standby_relay_connections",
                "Open client connections, including held ones.",
                self.connections,
            ),
            (
                "standby_relay_connections_limit",
                "The most client connections that the relay accepts.",
                self.connections_limit,
            ),
            (
                "standby_relay_held_connections",
                "Client connections that wait for a node.",
                self.held,
            ),
        ] {
            let gauge = IntGauge::new(name, help)?;
            gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
            registry.register(Box::new(gauge))?;
        }
        let accepted = IntCounter::new(
            "standby_relay_accepted_connections_total",
            "Client connections that were accepted.",
        )?;
        accepted.inc_by(self.accepted as u64);
        registry.register(Box::new(accepted))?;
        let help = "Client connections reset by the relay.";
        let resets =
            IntCounterVec::new(Opts::new("standby_relay_resets_total", help), &["reason"])?;
        for (reason, count) in REASONS.iter().zip(self.resets) {
            resets.with_label_values(&[reason]).inc_by(count as u64);
        }
        registry.register(Box::new(resets))?;
        TextEncoder::new().encode_to_string(&registry.gather())
    }
}
