//! A simulated cluster that tests drive step by step: they push views, write and inject faults,
//! then check the invariants.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Once};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use standby_core::replica::{Input, RoleKind, Status};
use standby_core::{NodeId, Position, View};
use standby_interface::ReplicationError;
use standby_store::volume::PeerAddress;
use tokio::sync::oneshot;
use turmoil::{Builder, Sim};

use super::machine::{Image, Store};
use super::network::{DEAD_AFTER_MS, Links, Network, PEER_PORT};
use super::node::{self, NodeSlot, RunningNode, cluster_id};
use crate::limits::PRIMARY_SILENT_MS;
use crate::replication::{Capabilities, Command, FATAL_EXIT, Notification, Proposal, Proposals};

/// Simulated time per step.
const STEP_MS: u64 = 1;
/// Upper bound on the time to recover from any transient fault.
pub const HEALED_MS: u64 = PRIMARY_SILENT_MS + DEAD_AFTER_MS + 10_000;
/// Timeout for a status query.
const STATUS_MS: u64 = 100;
/// Maximum open connections per node during faults: one live connection per peer, plus recent ones
/// not yet detected as dead.
const OPEN_MAX: usize = 24;
/// Size of each written command.
const COMMAND_BYTES: usize = 700;

thread_local! {
    /// The panic messages of this thread, on which the whole simulation runs.
    static PANICS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

fn record_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let message = panic.payload().downcast_ref::<String>().cloned();
            let message = message.unwrap_or_else(|| panic.to_string());
            if !message.starts_with(FATAL_EXIT) {
                before(panic);
            }
            PANICS.with_borrow_mut(|panics| panics.push(message));
        }));
    });
}

/// A small xorshift generator, so that a seed determines the faults.
pub struct Rng(u64);

impl Rng {
    pub fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1)
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 11) % bound
    }

    pub fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        let at = usize::try_from(self.below(from.len() as u64));
        from[at.expect("an index fits a usize")]
    }
}

type Answer = Result<(Position, ()), ReplicationError>;

/// The simulated nodes and their recorded view.
pub struct Cluster {
    pub sim: Sim<'static>,
    pub links: Links,
    slots: Vec<Arc<NodeSlot>>,
    _dirs: Vec<tempfile::TempDir>,
    view: Option<View>,
    down: BTreeSet<usize>,
    waiting: Vec<(Bytes, oneshot::Receiver<Answer>)>,
    acknowledged: BTreeMap<Position, Bytes>,
    /// The errors of the writes that failed.
    pub failures: Vec<ReplicationError>,
    written: u64,
}

impl Cluster {
    /// Creates `count` nodes without a view, with message latencies in `delay_ms`.
    pub fn new(seed: u64, count: usize, delay_ms: RangeInclusive<u64>) -> Self {
        eprintln!("seed {seed}");
        record_panics();
        PANICS.with_borrow_mut(Vec::clear);
        let mut sim = Builder::new()
            .rng_seed(seed)
            .tick_duration(Duration::from_millis(STEP_MS))
            .min_message_latency(Duration::from_millis(*delay_ms.start()))
            .max_message_latency(Duration::from_millis(*delay_ms.end()))
            .tcp_capacity(128)
            .enable_random_order()
            .build();
        let links = Links::default();
        let mut slots = Vec::new();
        let mut dirs = Vec::new();
        for at in 0..count {
            let dir = tempfile::tempdir().expect("a temporary directory");
            let name = format!("n{at}");
            let open = Arc::default();
            let slot = Arc::new(NodeSlot {
                dir: dir.path().join("data"),
                store: Arc::new(Mutex::new(Store::default())),
                network: Network::new(&name, &links, &open),
                hangs: Arc::default(),
                capabilities: Mutex::new(Capabilities::own()),
                live: Mutex::new(None),
                exits: Mutex::new(Vec::new()),
                open,
                name,
            });
            let host_slot = Arc::clone(&slot);
            sim.host(slot.name.clone(), move || node::run(Arc::clone(&host_slot)));
            slots.push(slot);
            dirs.push(dir);
        }
        Self {
            sim,
            links,
            slots,
            _dirs: dirs,
            view: None,
            down: BTreeSet::new(),
            waiting: Vec::new(),
            acknowledged: BTreeMap::new(),
            failures: Vec::new(),
            written: 0,
        }
    }

    /// Three nodes: a primary, its synchronous standby and a replica. Messages take up to
    /// `delay_ms`.
    pub fn of_three(seed: u64, delay_ms: u64) -> Self {
        Self::of_three_with(seed, 1..=delay_ms)
    }

    /// Like [`Self::of_three`], but every message takes exactly `delay_ms`.
    pub fn of_three_with_fixed_delay(seed: u64, delay_ms: u64) -> Self {
        Self::of_three_with(seed, delay_ms..=delay_ms)
    }

    fn of_three_with(seed: u64, delay_ms: RangeInclusive<u64>) -> Self {
        let mut cluster = Self::new(seed, 3, delay_ms);
        cluster.first(0);
        cluster.pair(0, 1);
        cluster
    }

    /// Advances the simulation by one step, and restarts any process that exited.
    pub fn step(&mut self) {
        let stepped = self.sim.step();
        stepped.unwrap_or_else(|error| panic!("{error}"));
        for at in 0..self.slots.len() {
            let name = self.slots[at].name.clone();
            if !self.down.contains(&at) && !self.sim.is_host_running(name.clone()) {
                self.sim.bounce(name);
            }
            let open = self.slots[at].open.load(Ordering::Relaxed);
            assert!(open <= OPEN_MAX, "n{at} has {open} connections open");
        }
        let acknowledged = &mut self.acknowledged;
        self.waiting
            .retain_mut(|(command, answer)| match answer.try_recv() {
                Ok(Ok((position, ()))) => {
                    let before = acknowledged.insert(position, command.clone());
                    assert_eq!(before, None, "two commands were acknowledged at {position}");
                    false
                }
                Err(oneshot::error::TryRecvError::Empty) => true,
                Ok(Err(error)) => {
                    self.failures.push(error);
                    false
                }
                Err(oneshot::error::TryRecvError::Closed) => false,
            });
    }

    pub fn pass(&mut self, millis: u64) {
        for _ in 0..millis / STEP_MS {
            self.step();
        }
    }

    /// Steps until `condition` holds, and returns the elapsed milliseconds.
    pub fn until(
        &mut self,
        what: &str,
        limit_ms: u64,
        condition: impl Fn(&mut Self) -> bool,
    ) -> u64 {
        let begun = self.sim.elapsed();
        loop {
            if condition(self) {
                break;
            }
            self.step();
            let passed = self.sim.elapsed().saturating_sub(begun).as_millis();
            assert!(
                passed < u128::from(limit_ms),
                "timed out after {limit_ms} ms waiting for {what}; {}",
                self.describe()
            );
        }
        let passed = self.sim.elapsed().saturating_sub(begun).as_millis();
        u64::try_from(passed).expect("fits a u64")
    }

    fn describe(&mut self) -> String {
        let all: Vec<_> = (0..self.slots.len()).map(|at| self.status(at)).collect();
        format!("{all:#?}")
    }

    pub fn live(&self, at: usize) -> Option<RunningNode> {
        self.slots[at].live.lock().clone()
    }

    pub fn id(&self, at: usize) -> NodeId {
        self.live(at).expect("the node is running").node
    }

    pub fn store(&self, at: usize) -> Arc<Mutex<Store>> {
        Arc::clone(&self.slots[at].store)
    }

    /// How many times the node exited with a fatal error.
    pub fn exits(&self, at: usize) -> usize {
        self.slots[at].exits.lock().len()
    }

    pub fn acknowledged(&self) -> usize {
        self.acknowledged.len()
    }

    /// The node's status, if it is running and answers.
    pub fn status(&mut self, at: usize) -> Option<Status> {
        let live = self.live(at)?;
        let (reply, mut status) = oneshot::channel();
        live.driver.send(Command::Status(reply)).ok()?;
        for _ in 0..STATUS_MS {
            self.step();
            if let Ok(status) = status.try_recv() {
                return Some(status);
            }
        }
        None
    }

    /// Pushes the recorded view to the nodes `to`.
    pub fn push_view(&self, to: &[usize], await_nodes: &BTreeSet<NodeId>) {
        let peers = self.slots.iter().map(|slot| PeerAddress {
            name: slot.name.clone(),
            peer: format!("{}:{PEER_PORT}", slot.name),
            client_url: String::new(),
            ha_url: String::new(),
        });
        let peers: Vec<_> = peers.collect();
        let view = self.view.clone().expect("a view is recorded");
        for live in to.iter().filter_map(|at| self.live(*at)) {
            let notification = Notification::Addresses {
                epoch: Some(view.epoch),
                peers: peers.clone(),
                client_url: "http://rw".into(),
            };
            let input = Input::View {
                view: view.clone(),
                await_nodes: await_nodes.clone(),
                previous_stopped: false,
            };
            // A process that is just exiting learns the view later.
            let _ = live.driver.send(Command::Notification(notification));
            let _ = live.driver.send(Command::Input(input));
        }
    }

    fn all_nodes(&self) -> Vec<usize> {
        (0..self.slots.len()).collect()
    }

    pub fn first(&mut self, at: usize) {
        self.step();
        self.view = Some(View::first(cluster_id(), self.id(at)));
        self.push_view(&self.all_nodes(), &BTreeSet::new());
        self.until("the first primary", HEALED_MS, |now| {
            now.status(at).is_some_and(|s| s.role == RoleKind::Primary)
        });
    }

    /// Records a view and pushes it to the nodes `to`.
    fn record(&mut self, next: View, to: &[usize]) {
        let view = self.view.as_ref().expect("a view is recorded");
        view.check_successor(&next).expect("a valid view change");
        self.view = Some(next);
        self.push_view(to, &BTreeSet::new());
    }

    /// Makes `with` the synchronous standby as soon as it is in sync.
    pub fn pair(&mut self, primary: usize, with: usize) {
        self.pair_among(primary, with, &self.all_nodes());
    }

    /// Like [`Self::pair`], but pushes the views only to the nodes `to`.
    pub fn pair_among(&mut self, primary: usize, with: usize, to: &[usize]) {
        let standby = BTreeSet::from([self.id(with)]);
        self.push_view(to, &standby);
        let node = self.id(with);
        self.until("a complete standby", HEALED_MS, |now| {
            let epoch = now.view.as_ref().map(|view| view.epoch);
            now.status(primary).is_some_and(|status| {
                let current = status.view.as_ref().map(|view| view.epoch) == epoch;
                let mut peers = status.peers.iter();
                current && peers.any(|peer| peer.complete && peer.node == node)
            })
        });
        let next = self.view.as_ref().expect("recorded");
        let next = next.with_synchronous(standby);
        self.record(next, to);
        self.until("a serving primary", HEALED_MS, |now| {
            now.status(primary).is_some_and(|status| status.serving)
        });
    }

    /// Promotes a node, and pushes the view only to the nodes `to`.
    pub fn promote(&mut self, at: usize, to: &[usize]) {
        let next = self.view.as_ref().expect("recorded").promote(self.id(at));
        self.record(next, to);
        self.until("a new primary", HEALED_MS, |now| {
            now.status(at).is_some_and(|s| s.role == RoleKind::Primary)
        });
    }

    /// Submits a write to a node, if it is running.
    pub fn write(&mut self, at: usize) {
        self.submit(at, Proposals::add);
    }

    /// Like [`Self::write`], but the node forwards it.
    pub fn forward(&mut self, at: usize) {
        self.submit(at, |queue, write| queue.add_forwarded(write, false));
    }

    fn submit(&mut self, at: usize, add: fn(&Proposals<()>, Proposal<()>) -> bool) {
        let Some(live) = self.live(at) else { return };
        let mut command = format!("command {:06} ", self.written).into_bytes();
        command.resize(COMMAND_BYTES, b'.');
        let command = Bytes::from(command);
        self.written += 1;
        let (reply, answer) = oneshot::channel();
        if add(&live.proposals, (command.clone(), reply)) {
            // A process that is just exiting never answers.
            let _ = live.driver.send(Command::Proposed);
        }
        self.waiting.push((command, answer));
    }

    /// Submits `count` writes, one per step, and waits until all are answered.
    pub fn write_all(&mut self, at: usize, count: usize) {
        for _ in 0..count {
            self.write(at);
            self.step();
        }
        self.until("acknowledgements", HEALED_MS, |now| now.waiting.is_empty());
    }

    /// The number of unanswered writes.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Makes a node's disk hang or recover.
    pub fn set_hanging(&self, at: usize, hangs: bool) {
        self.slots[at].hangs.store(hangs, Ordering::Relaxed);
    }

    /// Abandons the unanswered writes, whose outcomes are then unknown.
    pub fn abandon_writes(&mut self) {
        self.waiting.clear();
    }

    /// Kills the process. Its host stays up and refuses connections.
    pub fn kill(&mut self, at: usize) {
        let name = self.slots[at].name.clone();
        self.down.insert(at);
        *self.slots[at].live.lock() = None;
        self.links.set_refusing(&name, true);
        self.sim.crash(name);
    }

    pub fn start(&mut self, at: usize) {
        let name = self.slots[at].name.clone();
        self.down.remove(&at);
        self.links.set_refusing(&name, false);
        self.sim.bounce(name);
    }

    /// Sets what the node's next process supports.
    pub fn install(&self, at: usize, capabilities: Capabilities) {
        *self.slots[at].capabilities.lock() = capabilities;
    }

    fn names(&self, one: usize, other: usize) -> (String, String) {
        (self.slots[one].name.clone(), self.slots[other].name.clone())
    }

    /// Drops everything that `from` sends to `to`.
    pub fn partition_one_way(&mut self, from: usize, to: usize) {
        let (from, to) = self.names(from, to);
        self.links.partition(&from, &to);
        self.sim.partition_oneway(from, to);
    }

    pub fn partition(&mut self, one: usize, other: usize) {
        let (one, other) = self.names(one, other);
        self.links.partition(&one, &other);
        self.links.partition(&other, &one);
        self.sim.partition(one, other);
    }

    pub fn heal(&mut self, one: usize, other: usize) {
        let (one, other) = self.names(one, other);
        self.links.heal(&one, &other);
        self.sim.repair(one, other);
    }

    /// Delays all traffic between two nodes until it is released.
    pub fn hold(&mut self, one: usize, other: usize) {
        let (one, other) = self.names(one, other);
        self.sim.hold(one, other);
    }

    pub fn release(&mut self, one: usize, other: usize) {
        let (one, other) = self.names(one, other);
        self.sim.release(one, other);
    }

    /// Waits until all nodes are in sync and no connection has leaked. Then checks that their
    /// states are identical, and that every acknowledged write is present exactly once, at its
    /// position.
    pub fn check(mut self, primary: usize) {
        self.until("all nodes in sync", HEALED_MS, |now| {
            let image = |at: usize| now.slots[at].store.lock().now.position;
            let same = (0..now.slots.len()).all(|at| image(at) == image(primary));
            let last = now.live(primary).map(|live| live.shared.commit());
            same && now.waiting.is_empty() && last == Some(image(primary).index)
        });
        let count = self.slots.len();
        self.until("one connection per follower", HEALED_MS, |now| {
            (0..count).all(|at| {
                let wanted = if at == primary { count - 1 } else { 1 };
                now.slots[at].open.load(Ordering::Relaxed) == wanted
            })
        });
        let images: Vec<Image> = (0..count)
            .map(|at| self.slots[at].store.lock().now.clone())
            .collect();
        for (at, image) in images.iter().enumerate() {
            assert!(
                *image == images[primary],
                "the state of n{at} differs from the primary's"
            );
        }
        // A forwarded command is followed by its origin.
        let command_in = |payload: &Bytes| payload.slice(..payload.len().min(COMMAND_BYTES));
        let found = images[primary].commands.iter();
        let found: BTreeMap<_, _> = found.map(|(at, entry)| (*at, command_in(entry))).collect();
        for (position, command) in &self.acknowledged {
            assert_eq!(found.get(position), Some(command), "lost at {position}");
        }
        let once: BTreeSet<_> = found.values().collect();
        assert_eq!(once.len(), images[primary].commands.len(), "doubled");
        PANICS.with_borrow(|panics| {
            for message in panics {
                assert!(message.starts_with(FATAL_EXIT), "{message}");
            }
        });
    }
}
