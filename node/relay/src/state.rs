//! The state that the relay's tasks share. It feeds events to the [`Cluster`], and carries out its
//! decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::address::NodeAddress;
use crate::backlog::Backlogs;
use crate::cluster::{Access, Cluster, Event, Lag};
use crate::flows::Flows;
use crate::kernel::CpuReading;
use crate::limits::{CONNECTING_MAX, REQUEST_TURNS, RESPONSE_TURNS, WARNING_INTERVAL};
use crate::metrics::{Metrics, Reason};
use crate::starvation::{self, Stage, Starvation};
use crate::turns::Turns;

/// Connects a node's watcher with the client connections to that node.
#[derive(Debug)]
pub struct Link {
    pub address: NodeAddress,
    /// Canceled when the address expires.
    pub removed: CancellationToken,
    /// Asks the watcher to ping now.
    pub ping_wanted: Notify,
    /// Limits the connection attempts in progress.
    pub connecting: Semaphore,
    /// The number of the latest ping.
    pinged: AtomicU64,
    /// The number of the latest ping that was answered.
    answered: watch::Sender<u64>,
    /// Whether the next ping must ask the node to make the relay's clients reconnect.
    announces_stop: AtomicBool,
    /// The current group of relayed connections, indexed by [`Access`].
    connections: [Mutex<Arc<ConnectionGroup>>; Access::COUNT],
}

/// Relayed connections that are reset together.
#[derive(Debug, Default)]
struct ConnectionGroup {
    open: AtomicUsize,
    reset: CancellationToken,
}

/// Counts a relayed connection in its group until this is dropped.
pub struct Registration {
    group: Arc<ConnectionGroup>,
}

impl Registration {
    /// Resolves when the connection must be reset.
    pub fn must_reset(&self) -> impl Future<Output = ()> {
        self.group.reset.cancelled()
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.group.open.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Link {
    fn new(address: NodeAddress) -> Self {
        Self {
            address,
            removed: CancellationToken::new(),
            connecting: Semaphore::new(CONNECTING_MAX),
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

    fn announce_stop(&self) {
        self.announces_stop.store(true, Ordering::Relaxed);
        self.ping_wanted.notify_one();
    }

    /// Returns `true` once after [`Link::announce_stop`].
    pub fn take_stop_announcement(&self) -> bool {
        self.announces_stop.swap(false, Ordering::Relaxed)
    }

    /// Registers a relayed connection to the node.
    pub fn register(&self, access: Access) -> Registration {
        let group = Arc::clone(&self.connections[access.index()].lock());
        group.open.fetch_add(1, Ordering::Relaxed);
        Registration { group }
    }

    pub fn has_connections(&self) -> bool {
        Access::all().any(|access| self.connections(access) > 0)
    }

    fn has_member_connections(&self) -> bool {
        Access::members().any(|access| self.connections(access) > 0)
    }

    fn connections(&self, access: Access) -> usize {
        let group = self.connections[access.index()].lock();
        group.open.load(Ordering::Relaxed)
    }

    fn reset_connections(&self, access: Access) {
        // Later connections join a new group.
        let group = std::mem::take(&mut *self.connections[access.index()].lock());
        group.reset.cancel();
    }
}

/// A node's port for new connections.
#[derive(Clone, Debug)]
pub struct Destination {
    pub link: Arc<Link>,
    pub address: SocketAddr,
    /// The start of the period over which connections are spread, if they are.
    pub paced_since: Option<Instant>,
}

impl PartialEq for Destination {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.link, &other.link)
            && self.address == other.address
            && self.paced_since == other.paced_since
    }
}

#[derive(Debug, Default)]
struct Inner {
    cluster: Cluster,
    links: BTreeMap<NodeAddress, Arc<Link>>,
    /// Links that have no watcher yet.
    unwatched: Vec<Arc<Link>>,
    /// The followers that may have clients which took a detour.
    detours: BTreeSet<NodeAddress>,
    /// The slow nodes whose clients have been asked to leave.
    slow: BTreeSet<NodeAddress>,
    starvation: Starvation,
    metrics: Metrics,
    warned_at: Option<Instant>,
}

/// The relay's state.
#[derive(Debug)]
pub struct State {
    pub backlogs: Backlogs,
    pub flows: Flows,
    pub request_turns: Turns,
    pub response_turns: Turns,
    /// Canceled when the relay begins to stop, if it has the time to move its clients gradually.
    pub gradual_stop: CancellationToken,
    has_member_ports: bool,
    inner: Mutex<Inner>,
    /// The nodes for new connections, indexed by [`Access`].
    destinations: [watch::Sender<Vec<Destination>>; Access::COUNT],
    /// The nodes' port for read-write clients, once one has named it.
    client_port: watch::Sender<Option<u16>>,
    links_added: Notify,
}

impl State {
    pub fn new(
        cluster_id: Option<String>,
        memory_limit: Option<u64>,
        has_member_ports: bool,
    ) -> Self {
        Self {
            has_member_ports,
            gradual_stop: CancellationToken::new(),
            flows: Flows::default(),
            request_turns: Turns::new(REQUEST_TURNS),
            response_turns: Turns::new(RESPONSE_TURNS),
            backlogs: Backlogs::within(memory_limit),
            inner: Mutex::new(Inner {
                cluster: Cluster::new(cluster_id),
                ..Inner::default()
            }),
            destinations: Default::default(),
            client_port: watch::Sender::new(None),
            links_added: Notify::new(),
        }
    }

    pub fn resolved(&self, seed: usize, addresses: &[NodeAddress]) {
        self.update(|cluster, now| cluster.resolved(seed, addresses, now));
    }

    pub fn record(&self, address: NodeAddress, event: Event) {
        self.update(|cluster, now| cluster.record(address, event, now));
    }

    pub fn record_cpu(&self, cpu: CpuReading) {
        let mut inner = self.inner.lock();
        let inputs = starvation::Inputs {
            cpu,
            connections: inner.metrics.connections,
            is_crowded: inner.cluster.is_crowded(),
            has_fallback: inner.cluster.has_fallback(),
        };
        let before = inner.starvation.stage();
        let moves_clients = inner.starvation.record(inputs, Instant::now());
        let stage = inner.starvation.stage();
        inner.metrics.is_starved = stage > Stage::Healthy;
        drop(inner);
        match (before, stage) {
            _ if before == stage => {}
            (Stage::Healthy, _) => {
                tracing::warn!(
                    "the relay gets too little CPU; raise its CPU request and any limit"
                );
            }
            (_, Stage::Healthy) => tracing::info!("the relay has enough CPU again"),
            (_, Stage::Bypassed) => tracing::warn!("moving the clients to the fallback"),
            _ => {}
        }
        if moves_clients {
            self.announce_stop();
        }
    }

    pub fn starvation(&self) -> Stage {
        self.inner.lock().starvation.stage()
    }

    pub fn is_quiet(&self, address: NodeAddress) -> bool {
        self.inner.lock().cluster.is_quiet(address, Instant::now())
    }

    pub fn has_member_connections(&self) -> bool {
        let inner = self.inner.lock();
        inner
            .links
            .values()
            .any(|link| link.has_member_connections())
    }

    /// Why the relay's Service should not lead to it.
    pub fn unfitness(&self) -> Option<&'static str> {
        if self.starvation() == Stage::Bypassed {
            return Some("too little CPU; the clients use the fallback");
        }
        self.inner.lock().cluster.isolation(Instant::now())
    }

    /// Waits until a node has named its port for read-write clients.
    pub async fn client_port(&self) -> u16 {
        let mut port = self.client_port.subscribe();
        let named = port.wait_for(Option::is_some).await;
        (named.ok().and_then(|port| *port)).expect("the sender lives as long as `self`")
    }

    /// The nodes for new connections. With [`Access::ReadWrite`], it is the primary or a detour.
    pub fn destinations(&self, access: Access) -> watch::Receiver<Vec<Destination>> {
        self.destinations[access.index()].subscribe()
    }

    /// Notifies the nodes that this relay is stopping, so that they ask its clients to reconnect.
    pub fn announce_stop(&self) {
        for link in self.inner.lock().links.values() {
            link.announce_stop();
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

    /// Counts a connection that the relay rejected or reset. Returns whether a warning is due.
    pub fn count_rejection(&self, reason: Reason) -> bool {
        let mut inner = self.inner.lock();
        inner.metrics.count_resets(reason, 1);
        let warned_at = inner.warned_at;
        let is_due = warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
        if is_due {
            inner.warned_at = Some(Instant::now());
        }
        is_due
    }

    /// Applies `change` to the cluster, and carries out the resulting decisions. Those that depend
    /// on time need no timer, because the successor's next report causes another update.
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
        inner.follow_detours(now);
        if self.client_port.borrow().is_none()
            && let Some(port) = inner.cluster.client_port()
        {
            self.client_port.send_replace(Some(port));
        }
        inner.leave_slow_nodes(now);
        inner.metrics.bound_member_ports = 0;
        for access in Access::all() {
            let current = inner.destinations(access, now);
            match access {
                Access::Member(_) if !self.has_member_ports => continue,
                Access::Member(_) => inner.metrics.bound_member_ports += current.len(),
                Access::ReadWrite | Access::ReadOnly => {}
            }
            let published = &self.destinations[access.index()];
            if *published.borrow() == current {
                continue;
            }
            match (access, current.first()) {
                (Access::ReadWrite, Some(Destination { address, .. }))
                    if inner.metrics.is_cut_off =>
                {
                    tracing::info!(%address, "relaying through a follower");
                }
                (Access::ReadWrite, Some(Destination { address, .. })) => {
                    tracing::info!(%address, "found the primary");
                }
                (Access::ReadWrite, None) => tracing::info!("no primary; holding new connections"),
                (Access::Member(index), destination) => {
                    let address = destination.map(|to| to.address.to_string());
                    tracing::info!(port = index + 1, address, "updated a member port");
                }
                (Access::ReadOnly, _) => {}
            }
            published.send_replace(current);
        }
    }
}

impl Inner {
    fn destinations(&self, access: Access, now: Instant) -> Vec<Destination> {
        let destinations = self.cluster.destinations(access, now).into_iter();
        let paced_since = match access {
            Access::Member(port) => self.cluster.paced_since(port),
            Access::ReadWrite | Access::ReadOnly => None,
        };
        let with_link = |(node, address)| {
            let link = Arc::clone(self.links.get(&node)?);
            Some(Destination {
                link,
                address,
                paced_since,
            })
        };
        destinations.filter_map(with_link).collect()
    }

    /// Reports a partition from the primary, and asks the clients of a detour to reconnect when it
    /// should end.
    fn follow_detours(&mut self, now: Instant) {
        let is_cut_off = self.cluster.is_cut_off_from_primary(now);
        let was_cut_off = std::mem::replace(&mut self.metrics.is_cut_off, is_cut_off);
        if is_cut_off && !was_cut_off {
            tracing::warn!(
                "the primary is unreachable from this host, but its followers reach it, so no \
                 failover will follow; check the network between the two hosts"
            );
        }
        if is_cut_off {
            let followers = self.cluster.destinations(Access::ReadWrite, now);
            self.detours.extend(followers.iter().map(|(node, _)| node));
        }
        self.detours.retain(|node| {
            // A follower that was promoted needs to give up no client.
            let is_primary = self.cluster.primary() == Some(*node);
            let Some(link) = self.links.get(node).filter(|_| !is_primary) else {
                return false;
            };
            let should_leave = self.cluster.should_leave_detour(*node, now);
            if should_leave {
                tracing::info!(address = %node, "ending the detour through a follower");
                link.announce_stop();
            }
            !should_leave
        });
    }

    /// Asks the clients of a slow node to reconnect. Its port then holds them, so they use the others.
    fn leave_slow_nodes(&mut self, now: Instant) {
        let is_slow = |node: &NodeAddress| self.cluster.lag(*node, now) == Some(Lag::Slow);
        self.slow.retain(is_slow);
        for (address, link) in &self.links {
            if link.has_member_connections() && is_slow(address) && self.slow.insert(*address) {
                tracing::warn!(%address, "moving clients away from a node that is slower than the primary");
                link.announce_stop();
            }
        }
    }

    fn reset_connections(&mut self, now: Instant) {
        let links = self.links.values();
        for (link, access) in links.flat_map(|link| Access::all().map(move |access| (link, access)))
        {
            let connections = link.connections(access);
            let reset = self.cluster.reset(link.address, access, now);
            let Some(reason) = reset.filter(|_| connections > 0) else {
                continue;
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
