//! The state that the relay's tasks share. It feeds events to the [`Cluster`], and carries out its
//! decisions.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use crate::address::NodeAddress;
use crate::backlog::Backlogs;
use crate::cluster::{Access, Cluster, Event, Reset};
use crate::limits::WARNING_INTERVAL;
use crate::metrics::{Metrics, Reason};

/// Connects a node's watcher with the client connections to that node.
#[derive(Debug)]
pub struct Link {
    pub address: NodeAddress,
    /// Canceled when the address expires.
    pub removed: CancellationToken,
    /// Asks the watcher to ping now.
    pub ping_wanted: Notify,
    /// The number of the latest ping.
    pinged: AtomicU64,
    /// The number of the latest ping that was answered.
    answered: watch::Sender<u64>,
    /// Whether the next ping must tell the node that the relay is stopping.
    announces_stop: AtomicBool,
    /// By [`Access`]. Each relayed connection holds a clone of the `Arc`, and is reset when the token
    /// is canceled.
    connections: [Mutex<Arc<CancellationToken>>; 2],
}

impl Link {
    fn new(address: NodeAddress) -> Self {
        Self {
            address,
            removed: CancellationToken::new(),
            ping_wanted: Notify::new(),
            pinged: AtomicU64::new(0),
            answered: watch::Sender::new(0),
            announces_stop: AtomicBool::new(false),
            connections: Default::default(),
        }
    }

    /// Numbers a ping that is about to be sent.
    pub fn next_ping(&self) -> u64 {
        self.pinged.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub fn ping_answered(&self, ping: u64) {
        self.answered.send_replace(ping);
    }

    pub fn last_answered(&self) -> u64 {
        *self.answered.borrow()
    }

    /// Waits until the node has answered a ping that was sent after this call.
    pub async fn confirm(&self) {
        let before = self.pinged.load(Ordering::Relaxed);
        self.ping_wanted.notify_one();
        // The sender lives as long as `self`.
        let _ = self
            .answered
            .subscribe()
            .wait_for(|answered| *answered > before)
            .await;
    }

    /// Returns `true` once after [`State::announce_stop`].
    pub fn take_stop_announcement(&self) -> bool {
        self.announces_stop.swap(false, Ordering::Relaxed)
    }

    /// Registers a relayed connection, which must be reset when the token is canceled.
    pub fn register(&self, access: Access) -> Arc<CancellationToken> {
        Arc::clone(&self.connections[access as usize].lock())
    }

    pub fn has_connections(&self) -> bool {
        Access::ALL
            .iter()
            .any(|access| self.connections(*access) > 0)
    }

    fn connections(&self, access: Access) -> usize {
        Arc::strong_count(&self.connections[access as usize].lock()) - 1
    }

    fn reset_connections(&self, access: Access) {
        std::mem::take(&mut *self.connections[access as usize].lock()).cancel();
    }
}

/// A node's port for new connections.
#[derive(Clone, Debug)]
pub struct Destination {
    pub link: Arc<Link>,
    pub address: SocketAddr,
}

impl PartialEq for Destination {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.link, &other.link) && self.address == other.address
    }
}

#[derive(Debug)]
struct Inner {
    cluster: Cluster,
    links: BTreeMap<NodeAddress, Arc<Link>>,
    /// Links that have no watcher yet.
    unwatched: Vec<Arc<Link>>,
    metrics: Metrics,
    warned_at: Option<Instant>,
}

/// The relay's state.
#[derive(Debug)]
pub struct State {
    pub backlogs: Backlogs,
    inner: Mutex<Inner>,
    /// By [`Access`].
    destinations: [watch::Sender<Vec<Destination>>; 2],
    links_added: Notify,
}

impl State {
    pub fn new(cluster_id: Option<String>, memory_limit: Option<u64>) -> Self {
        Self {
            backlogs: Backlogs::within(memory_limit),
            inner: Mutex::new(Inner {
                cluster: Cluster::new(cluster_id),
                links: BTreeMap::new(),
                unwatched: Vec::new(),
                metrics: Metrics::default(),
                warned_at: None,
            }),
            destinations: Default::default(),
            links_added: Notify::new(),
        }
    }

    pub fn resolved(&self, seed: usize, addresses: &[NodeAddress]) {
        self.update(|cluster, now| cluster.resolved(seed, addresses, now));
    }

    pub fn record(&self, address: NodeAddress, event: Event) {
        self.update(|cluster, now| cluster.record(address, event, now));
    }

    pub fn is_quiet(&self, address: NodeAddress) -> bool {
        self.inner.lock().cluster.is_quiet(address, Instant::now())
    }

    pub fn isolation(&self) -> Option<&'static str> {
        self.inner.lock().cluster.isolation(Instant::now())
    }

    /// The nodes for new connections. With [`Access::ReadWrite`], it is at most the primary.
    pub fn destinations(&self, access: Access) -> watch::Receiver<Vec<Destination>> {
        self.destinations[access as usize].subscribe()
    }

    /// Has the nodes ask this relay's clients to reconnect.
    pub fn announce_stop(&self) {
        for link in self.inner.lock().links.values() {
            link.announces_stop.store(true, Ordering::Relaxed);
            link.ping_wanted.notify_one();
        }
    }

    /// Waits for links that need a watcher.
    pub async fn new_links(&self) -> Vec<Arc<Link>> {
        self.links_added.notified().await;
        std::mem::take(&mut self.inner.lock().unwatched)
    }

    pub fn metrics(&self) -> Metrics {
        self.inner.lock().metrics
    }

    pub fn count(&self, change: impl FnOnce(&mut Metrics)) {
        change(&mut self.inner.lock().metrics);
    }

    /// Counts a connection that the relay gave up. Returns whether a warning is due.
    pub fn count_rejection(&self, reason: Reason) -> bool {
        let mut inner = self.inner.lock();
        inner.metrics.count_resets(reason, 1);
        let is_due = (inner.warned_at).is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
        if is_due {
            inner.warned_at = Some(Instant::now());
        }
        is_due
    }

    /// No timer is needed: a decision that depends on time is also due at the successor's next
    /// report.
    fn update(&self, change: impl FnOnce(&mut Cluster, Instant)) {
        let mut inner = self.inner.lock();
        let now = Instant::now();
        change(&mut inner.cluster, now);
        inner.reset_connections(now);
        inner.sync_links();
        if !inner.unwatched.is_empty() {
            self.links_added.notify_one();
        }
        inner.metrics.has_primary = inner.cluster.primary().is_some();
        inner.metrics.reachable_nodes = inner.cluster.reachable();
        for access in Access::ALL {
            let current = inner.destinations(access, now);
            let published = &self.destinations[access as usize];
            if *published.borrow() == current {
                continue;
            }
            match (access, current.first()) {
                (Access::ReadWrite, Some(Destination { address, .. })) => {
                    tracing::info!(%address, "found the primary");
                }
                (Access::ReadWrite, None) => tracing::info!("no primary; holding new connections"),
                (Access::ReadOnly, _) => {}
            }
            published.send_replace(current);
        }
    }
}

impl Inner {
    fn destinations(&self, access: Access, now: Instant) -> Vec<Destination> {
        let destinations = self.cluster.destinations(access, now).into_iter();
        let with_link = |(node, address)| {
            let link = Arc::clone(self.links.get(&node)?);
            Some(Destination { link, address })
        };
        destinations.filter_map(with_link).collect()
    }

    fn reset_connections(&mut self, now: Instant) {
        let links = self.links.values();
        for (link, access) in links.flat_map(|link| Access::ALL.map(|access| (link, access))) {
            let connections = link.connections(access);
            let reset = self.cluster.reset(link.address, access, now);
            let reason = match reset.filter(|_| connections > 0) {
                None => continue,
                Some(Reset::Silent) => Reason::Silent,
                Some(Reset::Replaced) => Reason::Replaced,
                Some(Reset::Removed) => Reason::Removed,
            };
            link.reset_connections(access);
            self.metrics.count_resets(reason, connections);
            let address = link.address;
            let reason = reason.label();
            tracing::warn!(%address, reason, connections, "resetting the connections to a node");
        }
    }

    fn sync_links(&mut self) {
        self.links.retain(|address, link| {
            let is_followed = self
                .cluster
                .addresses()
                .any(|followed| followed == *address);
            if !is_followed {
                link.removed.cancel();
            }
            is_followed
        });
        for address in self.cluster.addresses() {
            self.links.entry(address).or_insert_with(|| {
                let link = Arc::new(Link::new(address));
                self.unwatched.push(Arc::clone(&link));
                link
            });
        }
    }
}
