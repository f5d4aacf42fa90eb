//! Node startup: opens the volume, recovers the log and the state, and starts the threads that own
//! them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::Context as _;
use standby_core::replica::{Replica, Start, Timing};
use standby_core::{ClusterId, Epoch, Index, Micros, NodeId, Position, View};
use standby_interface::{Interface, OutcomeOf, Role, RoleInfo, StateMachine};
use standby_store::log::{ExaminedLog, Log, LogError, LogOptions, LogReader, LogWriter, Recovered};
use standby_store::volume::{Restore, StoredView, Volume};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

use crate::advice::SALVAGE_ADVICE;
use crate::config::{Config, InterfaceName, Reads, STANDALONE_CLUSTER};
use crate::disk_watch::{self, retry_while_disk_full};
use crate::limits::{LOG_RETAIN_BYTES, LOG_RETAIN_DISK_DIVISOR};
use crate::peers::dialer;
use crate::replication::memory::buffer_bytes;
use crate::replication::{
    ApplyJob, ApplyThread, Capabilities, Clock, Command, Driver, DriverParts, LogJob, LogThread,
    Proposals, Shared, Tail, jobs,
};
use crate::state::EngineFlags;
use crate::state::quarantine::Quarantine;
use crate::state::recovery::{self, Reconciled};

use super::committed::start_replica;
use super::opening::Opening;

/// A node whose threads are running, before its ports are served.
pub(super) struct Engine<I: Interface> {
    pub cluster_id: ClusterId,
    pub node: NodeId,
    /// A random ID for this run of the process (V3).
    pub run: String,
    pub handles: Handles<OutcomeOf<I>>,
    pub shared: Arc<Shared>,
    pub clock: Clock,
    pub log: LogReader,
    pub interface: Arc<I>,
    pub stored_epoch: Epoch,
    /// What the volume knew to be committed at startup.
    pub recovered_commit: Index,
}

pub(super) fn start<I: Interface>(
    config: &Config,
    options: &I::Options,
    servers: &Handle,
) -> anyhow::Result<Engine<I>> {
    let (mut volume, cluster_id, level) = open_volume(config, I::NAME)?;
    let stored = volume.load_view()?;
    let node = NodeId {
        name: config.name.clone(),
        volume: volume.identity().volume.clone(),
    };

    let examined = retry_while_disk_full("opening the log", || examine_log(&volume))?;
    let flags = EngineFlags::default();
    let opening = Opening {
        config,
        volume: &volume,
        node: &node,
        view: stored.as_ref().map(|stored| &stored.view),
        log: &examined.recovered(),
    };
    let (interface, state) = opening.open_state::<I>(options, &flags)?;
    let (mut log, reader, recovered) = open_log(config, &volume, examined)?;
    let reconciled = reconcile(&volume, state.applied(), &mut log, &recovered)?;
    retry_while_disk_full("storing the format level", || volume.store_level())?;
    let is_intact = reconciled.refusal.is_none();
    let clock = Clock::start();
    let run = uuid::Uuid::new_v4().simple().to_string();
    let start = Start {
        cluster_id: cluster_id.clone(),
        node: node.clone(),
        run: run.clone(),
        view: stored.as_ref().map(|stored| stored.view.clone()),
        log: reconciled.outline,
        applied: state.applied().index,
        refusal: reconciled.refusal,
        timing: timing(config),
    };
    let replica = start_replica(&mut volume, start, config.never_promote, clock.now())?;
    // Set only now: damage found during startup is returned as an error, while later damage is
    // fatal.
    flags.rebuildable.set_from_log(log.is_complete());
    let mut shared = shared(config, &replica, &state, &volume, flags)?;
    shared.setup.payload_max_bytes = log.payload_max_bytes();
    let shared = Arc::new(shared);
    shared.set_level(level);
    disk_watch::poll(&config.data_dir, &shared)
        .context("--data-dir: cannot determine the free space")?;
    if is_intact {
        Quarantine::of(&volume).remove_when_replaced(Arc::clone(&shared), reader.clone())?;
    }
    if config.interface == InterfaceName::Zeo && !config.standalone {
        disk_watch::blobs::start(volume.engine_dir().join("blobs"), Arc::clone(&shared))?;
    }
    let interface = Arc::new(interface);
    crate::scrub::start(&volume, &reader, &interface, &shared.scrub)?;
    let stored_epoch = replica.epoch().max(replica.log().last().epoch);
    let recovered_commit = replica.commit();
    let parts = Parts {
        log,
        volume,
        state,
        replica,
        stored,
        reader: reader.clone(),
        retain_bytes: retain_bytes(config, &shared),
    };
    let client_url = config.client_url();
    let handles = start_threads(parts, &shared, clock, &client_url, &interface, servers)?;
    disk_watch::start(
        config.data_dir.clone(),
        Arc::clone(&shared),
        handles.driver.clone(),
    )?;
    Ok(Engine {
        cluster_id,
        node,
        run,
        handles,
        shared,
        clock,
        log: reader,
        interface,
        stored_epoch,
        recovered_commit,
    })
}

/// Opens the volume and binds it to the cluster. Also returns its format level.
fn open_volume(config: &Config, interface: &str) -> anyhow::Result<(Volume, ClusterId, u32)> {
    let checked = config.file_system.check(&config.data_dir);
    checked.context("--data-dir")?;
    let mut volume =
        Volume::open_for(&config.data_dir, &config.name, interface).context("--data-dir")?;
    let level = recovery::load_level(&volume, &Capabilities::own())?;
    volume.raise_level(level);
    disk_watch::check_size(&config.data_dir).context("--data-dir")?;
    let cluster_id = config.cluster_id.clone();
    let cluster_id = ClusterId(cluster_id.unwrap_or_else(|| STANDALONE_CLUSTER.to_owned()));
    volume.bind(&cluster_id).context("--cluster-id")?;
    volume.ensure_view_durable()?;
    // A higher level becomes durable with the next view. Until then, only `level` may be used.
    volume.raise_level(config.format_level.unwrap_or(level));
    Ok((volume, cluster_id, level))
}

/// Reconciles the log with the state.
fn reconcile(
    volume: &Volume,
    applied: Position,
    log: &mut LogWriter,
    recovered: &Recovered,
) -> anyhow::Result<Reconciled> {
    // Only an intact log shows how far a quarantined state can reach.
    let last = recovered.damaged.is_none().then_some(recovered.last.index);
    Quarantine::of(volume).record_extent(last.unwrap_or_default());
    let reconciled = recovery::reconcile(log, recovered, applied)?;
    if let Some(refusal) = &reconciled.refusal {
        tracing::error!(doubt = %refusal, advice = SALVAGE_ADVICE, "this volume cannot become primary");
    }
    Ok(reconciled)
}

fn shared(
    config: &Config,
    replica: &Replica,
    state: &impl StateMachine,
    volume: &Volume,
    flags: EngineFlags,
) -> anyhow::Result<Shared> {
    let mut shared = Shared::new(state.applied().index);
    shared.setup.disk = Some(volume.log_dir());
    if let Some(Restore::Finished { mark, .. }) = volume.load_restore()? {
        shared.setup.restored_mark = mark;
    }
    shared.state.mark = state.mark().into();
    // The quarantine and the scrub read the losses as soon as they start.
    shared.state.losses = state.losses().into();
    let has_losses = state.losses() > 0;
    flags
        .scrub
        .has_new_loss
        .store(has_losses, Ordering::Relaxed);
    shared.log.space = flags.log_space;
    shared.rebuildable = flags.rebuildable;
    shared.memory.limit = config.memory_limit;
    shared.scrub = flags.scrub;
    shared.feed.never_promoted = replica.is_never_promoted();
    shared.feed.subscription = replica.subscription(Micros(0)).into();
    shared.feed.settings = watch::Sender::new(volume.load_feed()?.settings);
    Ok(shared)
}

fn timing(config: &Config) -> Timing {
    let mut timing = Timing {
        leased_reads: config.reads == Reads::Leased,
        ..Timing::default()
    };
    if config.standalone {
        // No other node can hold a lease, so a start need not wait for one to expire (V5).
        (timing.lease, timing.drift) = (Micros(0), Micros(0));
    }
    timing
}

fn examine_log(volume: &Volume) -> Result<ExaminedLog, LogError> {
    // The log is created before the first view is stored, so a volume with a view must have one.
    Log::examine(&volume.log_dir(), volume.identity().view_stored)
}

fn open_log(
    config: &Config,
    volume: &Volume,
    examined: ExaminedLog,
) -> anyhow::Result<(LogWriter, LogReader, Recovered)> {
    let default = LogOptions::default();
    let cache_bytes = buffer_bytes(config.memory_limit, default.cache_bytes as u64);
    let options = LogOptions {
        segment_bytes: config.log_segment_bytes.unwrap_or(default.segment_bytes),
        cache_bytes: usize::try_from(cache_bytes)?,
        ..default
    };
    let mut examined = Some(examined);
    let (writer, reader, recovered) = retry_while_disk_full("opening the log", || {
        // A failed attempt may have changed the files.
        let examined = examined.take().map_or_else(|| examine_log(volume), Ok)?;
        examined.open(options)
    })?;
    if let Some(torn) = &recovered.torn {
        tracing::info!(after = %torn.after, bytes = torn.bytes, "truncated a torn tail of the log");
    }
    Ok((writer, reader, recovered))
}

/// Bytes of log to retain for returning nodes: the configured value, or what the disk can spare.
fn retain_bytes(config: &Config, shared: &Shared) -> u64 {
    let total = shared.disk.total_bytes.load(Ordering::Relaxed);
    let affordable = LOG_RETAIN_BYTES.min(total / LOG_RETAIN_DISK_DIVISOR);
    config.log_retain_bytes.unwrap_or(affordable)
}

/// The recovered components that the threads take over.
struct Parts<M> {
    log: LogWriter,
    volume: Volume,
    state: M,
    replica: Replica,
    stored: Option<StoredView>,
    reader: LogReader,
    retain_bytes: u64,
}

/// Channels to and from the threads.
pub(super) struct Handles<O> {
    pub driver: mpsc::UnboundedSender<Command>,
    /// The driver's runtime, on which peer connections also run.
    pub driver_thread: Handle,
    pub proposals: Arc<Proposals<O>>,
    pub log_jobs: mpsc::UnboundedSender<LogJob>,
    pub apply_jobs: mpsc::UnboundedSender<ApplyJob<O>>,
    pub role: watch::Receiver<RoleInfo>,
    pub view: watch::Receiver<Option<View>>,
    pub follow: watch::Receiver<Option<NodeId>>,
    pub addresses: dialer::Addresses,
    pub changed: watch::Receiver<u64>,
    pub tail: Arc<Tail>,
}

fn start_threads<I: Interface>(
    parts: Parts<I::Machine>,
    shared: &Arc<Shared>,
    clock: Clock,
    client_url: &str,
    interface: &Arc<I>,
    servers: &Handle,
) -> anyhow::Result<Handles<OutcomeOf<I>>> {
    // Unbounded, because the driver must never block. The in-flight limits and the log backlog
    // bound the work on entry.
    let (driver, inbox) = mpsc::unbounded_channel();
    let (log_jobs, log_inbox) = jobs()?;
    let (apply_jobs, apply_inbox) = jobs()?;
    let tail = Arc::new(Tail::new(parts.reader.clone(), shared.memory.limit));
    let proposals = Arc::new(Proposals::default());
    let known = parts.stored.as_ref();
    let known = known.map(|stored| (stored.peers.clone(), stored.client_url.clone()));
    let (addresses, addresses_out) =
        watch::channel(known.unwrap_or_else(|| (Vec::new(), client_url.to_owned())));
    let (role, role_out) = watch::channel(unassigned(&parts.replica));
    let (view, view_out) = watch::channel(None);
    let (follow, follow_out) = watch::channel(None);
    let (changed, changed_out) = watch::channel(0);

    let log_thread = LogThread {
        log: parts.log,
        volume: parts.volume,
        stored: parts.stored,
        jobs: log_inbox,
        driver: driver.clone(),
        shared: Arc::clone(shared),
    };
    let apply_thread = ApplyThread {
        machine: parts.state,
        last_at_start: parts.reader.last(),
        log: parts.reader,
        jobs: apply_inbox,
        driver: driver.clone(),
        log_jobs: log_jobs.clone(),
        shared: Arc::clone(shared),
        servers: servers.clone(),
    };
    let (holder, interface) = (Arc::clone(interface), Arc::clone(interface));
    let driver_task = Driver::new(DriverParts {
        replica: parts.replica,
        inbox,
        proposals: Arc::clone(&proposals),
        log_jobs: log_jobs.clone(),
        apply_jobs: apply_jobs.clone(),
        tail: Arc::clone(&tail),
        shared: Arc::clone(shared),
        clock,
        role,
        view,
        follow,
        addresses,
        changed,
        retain_bytes: parts.retain_bytes,
        hold_clients: Box::new(move || holder.hold_requests()),
        has_space_for: Box::new(move |payload, free| interface.has_space_for(payload, free)),
    });
    spawn("log", move || log_thread.run())?;
    spawn("apply", move || apply_thread.run())?;
    // The driver and the peer connections must share one thread. No connection can then run between
    // a driver input and its outputs, so a snapshot chunk never overtakes an apply job that the
    // replica issued earlier.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the driver's runtime")?;
    let driver_thread = runtime.handle().clone();
    spawn("driver", move || runtime.block_on(driver_task.run()))?;
    Ok(Handles {
        driver,
        driver_thread,
        proposals,
        log_jobs,
        apply_jobs,
        role: role_out,
        view: view_out,
        follow: follow_out,
        addresses: addresses_out,
        changed: changed_out,
        tail,
    })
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

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> anyhow::Result<()> {
    let thread = std::thread::Builder::new().name(name.to_owned());
    thread
        .spawn(work)
        .with_context(|| format!("cannot start the {name} thread"))?;
    Ok(())
}
