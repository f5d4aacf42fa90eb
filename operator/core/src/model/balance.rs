//! Where the operator's other clusters have their roles.

use std::collections::BTreeMap;

/// How many other clusters have a role in a node's zone, and on its host. Lower is better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RoleCount {
    /// The number in the zone. Hosts without a zone count as one zone.
    pub zone: usize,
    /// The number on the host.
    pub host: usize,
}

/// Whether a cluster may switch over only to even out the primaries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Rebalancing {
    /// It may not, and need not ask.
    #[default]
    Unavailable,
    /// It may ask for the one slot.
    Available,
    /// It has the slot.
    Granted,
}

/// What one cluster needs to know of the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BalanceFacts {
    /// The other primaries near each node, by pod name.
    pub primaries: BTreeMap<String, RoleCount>,
    /// The other synchronous standbys near each node.
    pub standbys: BTreeMap<String, RoleCount>,
    /// Whether the cluster may move its primary.
    pub rebalancing: Rebalancing,
}
