//! The relay's metrics, in the Prometheus text format.

use std::fmt;

/// Why the relay itself ended a client's connection.
#[derive(Clone, Copy, Debug)]
pub enum Reason {
    Silent,
    Replaced,
    Removed,
    HoldTimeout,
    Limit,
    Memory,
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
}

impl fmt::Display for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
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
            describe(f, name, "gauge", help)?;
            writeln!(f, "{name} {value}")?;
        }
        let name = "standby_relay_accepted_connections_total";
        describe(f, name, "counter", "Client connections that were accepted.")?;
        writeln!(f, "{name} {}", self.accepted)?;
        let name = "standby_relay_resets_total";
        describe(f, name, "counter", "Client connections reset by the relay.")?;
        for (reason, count) in REASONS.iter().zip(self.resets) {
            writeln!(f, "{name}{{reason=\"{reason}\"}} {count}")?;
        }
        Ok(())
    }
}

fn describe(f: &mut fmt::Formatter<'_>, name: &str, kind: &str, help: &str) -> fmt::Result {
    writeln!(f, "# HELP {name} {help}\n# TYPE {name} {kind}")
}
