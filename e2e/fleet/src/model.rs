//! The state of one simulated cluster: views, roles and log positions. It follows rules V1 to V4
//! and V8 as far as the operator can observe them.

use std::collections::{BTreeMap, BTreeSet};

use standby_control::v1;
use standby_core::{Epoch, Index, NodeId, Position, View};

use crate::limits::DISK_BYTES;

/// A simulated node.
#[derive(Clone, Debug)]
pub struct Node {
    id: NodeId,
    cluster_id: String,
    /// Incremented on every restart.
    run: u64,
    alive: bool,
    role: v1::Role,
    view: Option<View>,
    awaited: BTreeSet<NodeId>,
    complete: BTreeSet<NodeId>,
    last: Position,
    commit: Index,
}

impl Node {
    /// A node that has just started on an empty volume.
    #[must_use]
    pub fn new(id: NodeId, cluster_id: String) -> Self {
        Self {
            id,
            cluster_id,
            run: 1,
            alive: true,
            role: v1::Role::Unspecified,
            view: None,
            awaited: BTreeSet::new(),
            complete: BTreeSet::new(),
            last: Position::START,
            commit: Index(0),
        }
    }

    fn epoch(&self) -> Epoch {
        self.view.as_ref().map_or(Epoch(0), |view| view.epoch)
    }

    fn adopt(&mut self, view: View, awaited: BTreeSet<NodeId>) {
        if view.epoch > self.epoch() {
            self.complete.clear();
            self.awaited.clone_from(&view.synchronous);
            self.role = v1::Role::Follower;
            if view.primary == self.id {
                self.role = v1::Role::Primary;
                // Each epoch opens with an entry of its own (V6).
                self.last = Position::new(view.epoch, self.last.index.next());
            }
            self.view = Some(view);
        }
        if self.role == v1::Role::Primary {
            // A pending standby is awaited until the epoch ends (V4).
            self.awaited.extend(awaited);
        }
    }

    fn follows(&self, primary: &Self) -> bool {
        self.alive && self.role == v1::Role::Follower && self.epoch() == primary.epoch()
    }
}

/// All nodes of one cluster, by pod.
#[derive(Clone, Debug, Default)]
pub struct Cluster(BTreeMap<String, Node>);

impl Cluster {
    /// Adds a node. One of the same name is restarted if it has the same volume, and replaced if not.
    pub fn add(&mut self, node: Node) {
        let known = self.0.get(&node.id.name);
        if known.is_some_and(|known| known.id == node.id) {
            self.set_alive(&node.id.name, false);
            return self.set_alive(&node.id.name, true);
        }
        self.0.insert(node.id.name.clone(), node);
        self.replicate();
    }

    /// Kills or restarts a node's process.
    pub fn set_alive(&mut self, pod: &str, alive: bool) {
        let Some(node) = self.0.get_mut(pod) else {
            return;
        };
        if alive && !node.alive {
            node.run += 1;
            // The primary role and its pending standbys do not survive a restart (V3).
            if matches!(node.role, v1::Role::Primary | v1::Role::SteppedDown) {
                node.role = v1::Role::Restarted;
            }
            node.awaited.clear();
            node.complete.clear();
        }
        node.alive = alive;
        self.replicate();
    }

    /// Pushes a view to a node.
    pub fn push(&mut self, pod: &str, view: View, awaited: BTreeSet<NodeId>) {
        if let Some(node) = self.0.get_mut(pod) {
            node.adopt(view, awaited);
        }
        self.replicate();
    }

    /// Commands a node to step down (V8).
    pub fn step_down(&mut self, pod: &str, epoch: Epoch) {
        if let Some(node) = self.0.get_mut(pod)
            && node.role == v1::Role::Primary
            && node.epoch() == epoch
        {
            node.role = v1::Role::SteppedDown;
        }
    }

    /// Brings the followers in sync, and commits if every awaited standby is among them (V1).
    fn replicate(&mut self) {
        let Some(mut primary) = self.primary().cloned() else {
            return;
        };
        let followers = self.0.values_mut().filter(|node| node.follows(&primary));
        let mut connected = BTreeSet::new();
        for follower in followers {
            follower.last = primary.last;
            connected.insert(follower.id.clone());
        }
        let caught_up = connected.intersection(&primary.awaited).cloned();
        primary.complete.extend(caught_up);
        if self.serves(&primary) {
            primary.commit = primary.last.index;
            for node in self.0.values_mut().filter(|node| node.follows(&primary)) {
                node.commit = primary.commit;
            }
        }
        self.0.insert(primary.id.name.clone(), primary);
    }

    /// Whether a write would be acknowledged now.
    #[must_use]
    pub fn is_writable(&self) -> bool {
        self.primary().is_some_and(|primary| self.serves(primary))
    }

    /// The running primary with the highest epoch.
    fn primary(&self) -> Option<&Node> {
        self.0
            .values()
            .filter(|node| node.alive && node.role == v1::Role::Primary)
            .max_by_key(|node| node.epoch())
    }

    fn serves(&self, primary: &Node) -> bool {
        let Some(view) = &primary.view else {
            return false;
        };
        primary.role == v1::Role::Primary
            && view.can_acknowledge()
            && primary.awaited.iter().all(|awaited| {
                let node = self.0.get(&awaited.name);
                node.is_some_and(|node| node.id == *awaited && node.follows(primary))
            })
    }

    /// A node's report, or `None` if it is not running.
    #[must_use]
    pub fn report(&self, pod: &str) -> Option<v1::Report> {
        let node = self.0.get(pod).filter(|node| node.alive)?;
        let serving = self.serves(node);
        let primary = node.role == v1::Role::Primary;
        Some(v1::Report {
            node: Some((&node.id).into()),
            cluster_id: node.cluster_id.clone(),
            run: format!("{}-{}", node.id.volume.0, node.run),
            role: node.role.into(),
            view: node.view.as_ref().map(Into::into),
            log_first: 1,
            log_last_index: node.last.index.0,
            log_last_epoch: node.last.epoch.0,
            durable_index: node.last.index.0,
            commit_index: node.commit.0,
            applied_index: node.commit.0,
            serving,
            drained: node.role == v1::Role::SteppedDown,
            peers: if primary {
                self.peers(node)
            } else {
                Vec::new()
            },
            primary_link: self.link(node),
            disk_total_bytes: DISK_BYTES,
            disk_free_bytes: DISK_BYTES,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            view_stored_ago_ms: 1,
            serving_ago_ms: u64::from(serving),
            ..v1::Report::default()
        })
    }

    fn peers(&self, primary: &Node) -> Vec<v1::PeerReport> {
        self.0
            .values()
            .filter(|node| node.follows(primary))
            .map(|node| v1::PeerReport {
                node: Some((&node.id).into()),
                connected: true,
                durable_index: node.last.index.0,
                silent_ms: 0,
                phi_milli: 0,
                awaited: primary.awaited.contains(&node.id),
                complete: primary.complete.contains(&node.id),
                in_snapshot: false,
                lag_bytes: 0,
                latency: None,
            })
            .collect()
    }

    fn link(&self, node: &Node) -> Option<v1::PrimaryLink> {
        if node.role != v1::Role::Follower {
            return None;
        }
        let view = node.view.as_ref()?;
        let state = match self.0.get(&view.primary.name) {
            Some(primary) if !primary.alive => v1::LinkState::Refused,
            Some(primary) if node.follows(primary) && primary.role == v1::Role::Primary => {
                v1::LinkState::Up
            }
            Some(_) => v1::LinkState::NotPrimary,
            None => v1::LinkState::Silent,
        };
        Some(v1::PrimaryLink {
            state: state.into(),
            ..v1::PrimaryLink::default()
        })
    }
}

#[cfg(test)]
mod tests;
