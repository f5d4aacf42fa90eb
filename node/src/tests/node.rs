//! One simulated node: the components that `run` assembles, without threads or a client port.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use standby_core::replica::{Replica, Start, Timing};
use standby_core::{ClusterId, NodeId};
use standby_interface::{Role, RoleInfo, StateMachine as _};
use standby_store::log::{Log, LogOptions, LogReader, LogWriter};
use standby_store::volume::{PeerAddress, StoredView, Volume};
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};
use tokio_util::sync::CancellationToken;

use super::machine::{Machine, Store};
use super::network::Network;
use crate::peers::{PeerContext, dialer, listener, views};
use crate::replication::{
    ApplyJob, ApplyThread, Capabilities, Clock, Command, Driver, DriverParts, FATAL_EXIT, LogJob,
    LogThread, Proposals, Shared, Snapshots, Tail, jobs,
};
use crate::state::recovery;

/// Simulated duration of a log or state job.
const WORK_MS: u64 = 1;
/// Bytes applied between checkpoints.
const CHECKPOINT_BYTES: u64 = 16 << 10;
/// Bytes of log to retain.
const RETAIN_BYTES: u64 = 96 << 10;
/// Size of a log segment.
const SEGMENT_BYTES: u64 = 32 << 10;

/// The parts of a node that outlive its process.
pub struct NodeSlot {
    pub name: String,
    pub dir: PathBuf,
    pub store: Arc<Mutex<Store>>,
    pub network: Network,
    /// Number of open connections, inbound and outbound.
    pub open: Arc<AtomicUsize>,
    /// Whether the disk hangs.
    pub hangs: Arc<AtomicBool>,
    /// What the next process's build supports.
    pub capabilities: Mutex<Capabilities>,
    /// The running process, if any.
    pub live: Mutex<Option<RunningNode>>,
    /// The fatal error messages of earlier processes.
    pub exits: Mutex<Vec<String>>,
}

/// Handles to a running node.
#[derive(Clone)]
pub struct RunningNode {
    pub node: NodeId,
    pub driver: UnboundedSender<Command>,
    pub proposals: Arc<Proposals<()>>,
    pub shared: Arc<Shared>,
    pub role: watch::Receiver<RoleInfo>,
}

pub fn cluster_id() -> ClusterId {
    ClusterId("simulated".into())
}

/// Drops its value on a separate thread, because a tokio runtime must not be dropped inside
/// another.
struct DropOnThread<T: Send + 'static>(Option<T>);

impl<T: Send + 'static> DropOnThread<T> {
    fn get(&mut self) -> &mut T {
        self.0.as_mut().expect("taken only when dropped")
    }
}

impl<T: Send + 'static> Drop for DropOnThread<T> {
    fn drop(&mut self) {
        let inner = self.0.take();
        let dropped = std::thread::spawn(move || drop(inner)).join();
        assert!(dropped.is_ok() || std::thread::panicking());
    }
}

/// Stands in for the log thread, running one job at a time with the same batching of appends.
async fn run_log_jobs(
    mut thread: DropOnThread<LogThread>,
    behind: UnboundedSender<LogJob>,
    mut inbox: UnboundedReceiver<LogJob>,
    hangs: Arc<AtomicBool>,
) {
    while let Some(job) = inbox.recv().await {
        tokio::time::sleep(Duration::from_millis(WORK_MS)).await;
        while hangs.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(WORK_MS)).await;
        }
        while let Ok(more) = inbox.try_recv() {
            behind.send(more).expect("the thread's own queue");
        }
        let mut next = Some(job);
        while let Some(job) = next {
            thread.get().take(job);
            next = thread.get().jobs.take();
        }
    }
}

/// Stands in for the apply thread, running one job at a time.
async fn run_apply_jobs(
    mut thread: DropOnThread<ApplyThread<Machine>>,
    mut inbox: UnboundedReceiver<ApplyJob<()>>,
) {
    let mut snapshots = Snapshots::default();
    let mut unsaved = 0;
    while let Some(job) = inbox.recv().await {
        tokio::time::sleep(Duration::from_millis(WORK_MS)).await;
        unsaved += thread.get().take(job, &mut snapshots);
        thread.get().open_snapshots(&mut snapshots);
        if unsaved >= CHECKPOINT_BYTES {
            thread.get().checkpoint();
            unsaved = 0;
        }
    }
}

/// Runs a node until its process would exit.
pub async fn run(slot: Arc<NodeSlot>) -> turmoil::Result {
    let mut tasks = start(&slot).await?;
    let mut results = vec![tasks.join_next().await.expect("the node has tasks")];
    *slot.live.lock() = None;
    // One task's exit may have stopped others.
    results.extend(std::iter::from_fn(|| tasks.try_join_next()));
    // Otherwise this process's connections would stay open.
    tasks.shutdown().await;
    let mut panics = results.into_iter().filter_map(Result::err);
    let message = panics.find_map(panic_message);
    let Some(message) = message.filter(|message| message.starts_with(FATAL_EXIT)) else {
        return Err(format!("a task of {} exited unexpectedly", slot.name).into());
    };
    slot.exits.lock().push(message);
    Ok(())
}

fn panic_message(error: JoinError) -> Option<String> {
    let panic = error.try_into_panic().ok()?;
    panic.downcast::<String>().ok().map(|message| *message)
}

/// What startup recovers from the volume.
struct Recovered {
    volume: Volume,
    stored: Option<StoredView>,
    log: LogWriter,
    reader: LogReader,
    machine: Machine,
    replica: Replica,
    clock: Clock,
    node: NodeId,
    hangs: Arc<AtomicBool>,
    shared: Arc<Shared>,
}

fn open(slot: &NodeSlot) -> turmoil::Result<Recovered> {
    let mut volume = Volume::open(&slot.dir, &slot.name)?;
    volume.bind(&cluster_id())?;
    let stored = volume.load_view()?;
    let node = NodeId {
        name: slot.name.clone(),
        volume: volume.identity().volume.clone(),
    };
    let options = LogOptions {
        segment_bytes: SEGMENT_BYTES,
        preallocate: false,
        ..LogOptions::default()
    };
    let (mut log, reader, recovered) = Log::open(&volume.log_dir(), options)?;
    let machine = Machine::open(&slot.store);
    let reconciled = recovery::reconcile(&mut log, &recovered, machine.applied())?;
    let clock = Clock::simulated();
    let start = Start {
        cluster_id: cluster_id(),
        node: node.clone(),
        run: uuid::Uuid::new_v4().to_string(),
        view: stored.as_ref().map(|stored| stored.view.clone()),
        log: reconciled.outline,
        applied: machine.applied().index,
        refusal: reconciled.refusal,
        timing: Timing::default(),
    };
    let replica = Replica::new(start, clock.now());
    let mut shared = Shared::new(machine.applied().index);
    shared.setup.capabilities = slot.capabilities.lock().clone();
    shared.set_level(recovery::load_level(&volume, &shared.setup.capabilities)?);
    Ok(Recovered {
        volume,
        stored,
        log,
        reader,
        machine,
        replica,
        clock,
        node,
        hangs: Arc::clone(&slot.hangs),
        shared: Arc::new(shared),
    })
}

/// The inputs of the peer connection tasks.
struct ForPeers {
    context: Arc<PeerContext<()>>,
    follow: watch::Receiver<Option<NodeId>>,
    addresses: dialer::Addresses,
}

/// The role before the driver first publishes one.
fn unassigned(replica: &Replica) -> RoleInfo {
    RoleInfo {
        role: Role::Unassigned,
        epoch: replica.epoch(),
        primary: None,
        primary_alive: false,
    }
}

fn known_addresses(stored: Option<&StoredView>) -> (Vec<PeerAddress>, String) {
    stored.map_or_else(Default::default, |stored| {
        (stored.peers.clone(), stored.client_url.clone())
    })
}

/// Starts the tasks that stand in for a real node's threads.
fn start_threads(
    found: Recovered,
    tasks: &mut JoinSet<()>,
) -> turmoil::Result<(RunningNode, ForPeers)> {
    let shared = found.shared;
    let tail = Arc::new(Tail::new(found.reader.clone(), None));
    let proposals = Arc::new(Proposals::default());
    let (driver, inbox) = unbounded_channel();
    let (log_jobs, log_inbox) = unbounded_channel();
    let (apply_jobs, apply_inbox) = unbounded_channel();
    let (addresses, addresses_out) = watch::channel(known_addresses(found.stored.as_ref()));
    let (role, role_out) = watch::channel(unassigned(&found.replica));
    let (follow, follow_out) = watch::channel(None);
    let (behind, log_queue) = jobs()?;
    let log_thread = DropOnThread(Some(LogThread {
        log: found.log,
        volume: found.volume,
        stored: found.stored,
        jobs: log_queue,
        driver: driver.clone(),
        shared: Arc::clone(&shared),
    }));
    tasks.spawn_local(run_log_jobs(log_thread, behind, log_inbox, found.hangs));
    let apply_thread = ApplyThread {
        machine: found.machine,
        last_at_start: found.reader.last(),
        log: found.reader,
        jobs: jobs()?.1,
        driver: driver.clone(),
        log_jobs: log_jobs.clone(),
        shared: Arc::clone(&shared),
        servers: Handle::current(),
    };
    let apply_thread = DropOnThread(Some(apply_thread));
    tasks.spawn_local(run_apply_jobs(apply_thread, apply_inbox));
    let driver_task = Driver::new(DriverParts {
        replica: found.replica,
        inbox,
        proposals: Arc::clone(&proposals),
        log_jobs,
        apply_jobs: apply_jobs.clone(),
        tail: Arc::clone(&tail),
        shared: Arc::clone(&shared),
        clock: found.clock,
        role,
        view: watch::Sender::new(None),
        follow,
        addresses,
        changed: watch::Sender::new(0),
        retain_bytes: RETAIN_BYTES,
        hold_clients: Box::new(|| {}),
        has_space_for: Box::new(|_, _| true),
    });
    tasks.spawn_local(driver_task.without_spinning().run());
    let context = Arc::new(PeerContext {
        driver: driver.clone(),
        apply_jobs,
        tail,
        shared: Arc::clone(&shared),
        tls: None,
        sessions: AtomicU64::new(0),
    });
    let live = RunningNode {
        node: found.node,
        driver,
        proposals,
        shared,
        role: role_out,
    };
    let peers = ForPeers {
        context,
        follow: follow_out,
        addresses: addresses_out,
    };
    Ok((live, peers))
}

async fn start(slot: &NodeSlot) -> turmoil::Result<JoinSet<()>> {
    let mut tasks = JoinSet::new();
    let (live, peers) = start_threads(open(slot)?, &mut tasks)?;
    let ForPeers {
        context,
        follow,
        addresses,
    } = peers;
    let querier = views::Querier {
        cluster_id: cluster_id(),
        node: live.node.clone(),
    };
    let network = || slot.network.clone();
    let port = slot.network.listen().await?;
    let shutdown = CancellationToken::new();
    tasks.spawn_local(listener::run(Arc::clone(&context), port, shutdown));
    let role = live.role.clone();
    let known = addresses.clone();
    let view_task = views::run(Arc::clone(&context), network(), querier, role, known);
    tasks.spawn_local(view_task);
    tasks.spawn_local(dialer::run(context, network(), follow, addresses));
    *slot.live.lock() = Some(live);
    Ok(tasks)
}
