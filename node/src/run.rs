//! Assembles a node, runs it, and shuts it down gracefully.

mod committed;
mod engine;
mod host;
mod opening;
mod ports;
mod signals;
mod systemd;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use crossbeam_channel::bounded;
use prometheus::Registry;
use standby_core::replica::Input;
use standby_core::{Epoch, View};
use standby_interface::{
    Bypasses, Departures, Interface, ListenAddress, Lockdown, OutcomeOf, Port, Role, RoleInfo,
    ServeParts,
};
use standby_store::volume::FeedSettings;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::config::{Config, InterfaceName};
use crate::control::{MirrorTarget, Session};
use crate::feed::FeedContext;
use crate::interfaces::{Etcd, Zeo};
use crate::limits::{
    BLOCKING_THREADS_MAX, BLOCKING_THREADS_MIN, DRAIN_MS, MEMORY_PER_BLOCKING_THREAD_BYTES,
    MEMORY_PER_WORKER_BYTES, QUIESCE_MS, SHUTDOWN_SWITCHOVER_MS, STATUS_TIMEOUT_MS,
};
use crate::peers::network::Tcp;
use crate::peers::{PeerContext, dialer, listener, loss_probe, mtu_probe, views};
use crate::permissions::restrict_directory;
use crate::replication::{ApplyJob, Command, LogJob, NodeReplication, Notification};
use crate::tls::{ClientPortTls, Tls};
use crate::{probe, repair};

use engine::Engine;
use host::NodeHost;
use ports::{PortWatch, Ports, move_to_runtime};
use signals::Signals;

/// Runs a node until it receives a termination signal. With `stop`, the caller handles signals and
/// cancels the token instead.
pub fn run(config: &Config, stop: Option<CancellationToken>) -> anyhow::Result<()> {
    match config.interface {
        InterfaceName::Etcd => run_with::<Etcd>(config, &config.etcd, stop),
        InterfaceName::Zeo => run_with::<Zeo>(config, &config.zeo, stop),
    }
}

/// One worker for each CPU, unless a small container runs on a large host without a CPU limit.
fn worker_threads(cpus: usize, memory_limit: Option<u64>) -> usize {
    let affordable = memory_limit.unwrap_or(u64::MAX) / MEMORY_PER_WORKER_BYTES;
    usize::try_from(affordable).map_or(cpus, |affordable| affordable.clamp(1, cpus))
}

/// etcd hands a worker's tasks to another thread for each range. On a busy host those threads pile up,
/// and their stacks take kernel memory that no sample shows.
fn blocking_threads(config: &Config) -> usize {
    let limit = config
        .memory_limit
        .filter(|_| matches!(config.interface, InterfaceName::Etcd));
    let affordable = limit.unwrap_or(u64::MAX) / MEMORY_PER_BLOCKING_THREAD_BYTES;
    usize::try_from(affordable)
        .unwrap_or(usize::MAX)
        .clamp(BLOCKING_THREADS_MIN, BLOCKING_THREADS_MAX)
}

fn run_with<I: Interface>(
    config: &Config,
    options: &I::Options,
    stop: Option<CancellationToken>,
) -> anyhow::Result<()> {
    // This follows the cgroup's CPU quota and the affinity mask.
    let cpus = std::thread::available_parallelism().map_or(2, usize::from);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(worker_threads(cpus, config.memory_limit))
        .max_blocking_threads(blocking_threads(config))
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    // Only the node's own flags say whether its blob directory is shared, and a transfer lacks them.
    let is_transfer = stop.is_some();
    let signals = match stop {
        Some(stop) => Signals::from_token(stop),
        None => Signals::watch(runtime.handle())?,
    };
    let engine = engine::start::<I>(config, options, runtime.handle()).map_err(repair::advise)?;
    if !is_transfer {
        restrict_directories(config);
    }
    let control_runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("control")
        .enable_all()
        .build()
        .context("cannot start the control port's runtime")?;
    let result = runtime.block_on(serve(config, engine, control_runtime.handle(), signals));
    control_runtime.shutdown_background();
    result
}

/// Runs once the data is open, because a start that the data refuses changes no file.
fn restrict_directories(config: &Config) {
    let blob_dir = config.zeo.blob_dir.as_deref();
    let shared = blob_dir.filter(|_| config.zeo.server.shared_blob_dir);
    restrict_directory(&config.data_dir, shared);
    if let (Some(private), None) = (blob_dir, shared) {
        restrict_directory(private, None);
    }
}

async fn serve<I: Interface>(
    config: &Config,
    engine: Engine<I>,
    control_runtime: &Handle,
    signals: Signals,
) -> anyhow::Result<()> {
    let (tls, client_tls) = start_tls::<I>(config)?;
    let ports = Ports::open(config, &engine.handles.driver_thread).await?;
    let terminate_requested = signals.graceful();
    let shutdown = CancellationToken::new();
    let tasks = TaskTracker::new();
    let (watch, mut unserved) = PortWatch::until(shutdown.clone());
    let role = engine.handles.role.clone();
    let registry = Registry::new();
    crate::metrics::start(&registry, &engine.shared, &role)?;
    let departures = Departures::default();
    let bypasses = Bypasses::default();
    let lockdown = Lockdown::default();
    let service_delay = Duration::from_millis(config.service_delay_ms);
    let redirect = bypasses.clone().run(service_delay);
    tasks.spawn(shutdown.clone().run_until_cancelled_owned(redirect));
    let sources = engine.report_sources(&ports);
    let reads = Arc::clone(&sources.read_delay).run(engine.replication());
    tasks.spawn(shutdown.clone().run_until_cancelled_owned(reads));
    let crowd = Arc::clone(&sources.crowd).run(departures.clone(), role.clone());
    let watchers = futures::future::join(crowd, probe::watch_fallback(&sources, bypasses.clone()));
    tasks.spawn_on(
        shutdown.clone().run_until_cancelled_owned(watchers),
        control_runtime,
    );
    if let Some(probe) = ports.probe {
        let probe = move_to_runtime(probe, control_runtime)?;
        let shared = Arc::clone(&engine.shared);
        let relays = probe::RoleStreams::new(sources, departures.clone(), bypasses.clone());
        let server = probe::serve(probe, shared, relays, registry.clone(), shutdown.clone());
        tasks.spawn_on(server, control_runtime);
    }
    let replayed = terminate_requested.run_until_cancelled(engine.replay());
    if replayed.await.is_none() {
        engine.shut_down(&tasks, &shutdown).await;
        return Ok(());
    }
    if let Some(control) = ports.control {
        engine.replicate(config, ports.peer, tls.clone(), &tasks, &shutdown);
        let control = move_to_runtime(control, control_runtime)?;
        let session = engine.session(bypasses.clone(), lockdown.clone());
        let server = crate::control::serve(session, control, tls.clone(), shutdown.clone());
        tasks.spawn_on(
            watch.clone().port("--control-listen", server),
            control_runtime,
        );
    }
    let address = ports.client.address().clone();
    let read_only = ports
        .read_only
        .as_ref()
        .map(|port| port.address().to_string());
    let clients = Arc::clone(&engine.interface).serve(ServeParts {
        replication: engine.replication(),
        tls: client_tls.as_ref().map(ClientPortTls::source),
        host: engine.host(tls, client_tls),
        client_port: ports.client,
        read_only_port: ports.read_only,
        ha_port: ports.ha,
        member_ports: ports.members,
        registry,
        standalone: config.standalone,
        departures: departures.clone(),
        bypasses,
        lockdown,
        service_delay,
        shutdown: shutdown.clone(),
    });
    tasks.spawn(watch.port(
        "--client-listen",
        clients.map_err(|error| anyhow!("{error}"))?,
    ));
    engine
        .shared
        .process
        .serves_clients
        .store(true, Ordering::Relaxed);
    if config.standalone {
        engine.lead_alone();
        engine.feed_archivers(config, &tasks, &shutdown)?;
        let notice = systemd::notify_when_ready(engine.replication());
        tasks.spawn(shutdown.clone().run_until_cancelled_owned(notice));
    }
    tracing::info!(node = %engine.node, cluster = %engine.cluster_id, interface = I::NAME, %address, read_only,
        epoch = engine.stored_epoch.0, "node started");

    let result = tokio::select! {
        () = terminate_requested.cancelled() => Ok(()),
        // The channel closes without an error once all ports have shut down normally.
        Some(error) = unserved.recv() => Err(error),
    };
    if result.is_ok() {
        tokio::join!(engine.prepare_for_exit(config), departures.exit());
        // A client that gets no answer to a commit may submit it again.
        let finished = engine.interface.quiesce();
        let _ = tokio::time::timeout(Duration::from_millis(DRAIN_MS), finished).await;
    }
    engine.shut_down(&tasks, &shutdown).await;
    result
}

/// Loads the certificates, if there are any, and keeps reloading them.
fn start_tls<I: Interface>(
    config: &Config,
) -> anyhow::Result<(Option<Tls>, Option<ClientPortTls>)> {
    let cluster = config.tls_dir.as_deref().map(Tls::load).transpose()?;
    let clients = ClientPortTls::load(config, I::ALPN)?;
    if let Some(tls) = &cluster {
        tokio::spawn(tls.clone().reload_periodically());
    }
    if let Some(tls) = &clients {
        tokio::spawn(tls.clone().reload_periodically());
    }
    Ok((cluster, clients))
}

/// Lets the interface finish its work in progress, unless the replica will ignore the command to
/// step down from `epoch`.
async fn quiesce<I: Interface>(interface: Arc<I>, info: RoleInfo, epoch: Epoch) {
    if info.epoch != epoch || !matches!(info.role, Role::Primary | Role::PrimaryWaiting) {
        return;
    }
    let limit = Duration::from_millis(QUIESCE_MS);
    if tokio::time::timeout(limit, interface.quiesce())
        .await
        .is_err()
    {
        tracing::info!(
            waited_ms = QUIESCE_MS,
            "stepping down with work in progress"
        );
    }
}

impl<I: Interface> Engine<I> {
    /// Waits until everything that is known to be committed is applied, so that a restart takes no
    /// reader back behind what it has seen (V12).
    async fn replay(&self) {
        let mut applied = self.shared.watch_applied();
        // The sender lives as long as `self`, and a failure to apply exits the process.
        let _ = applied.wait_for(|now| *now >= self.recovered_commit).await;
    }

    /// Starts the feed and, on a node that has a `peer` port, the peer connections.
    fn replicate(
        &self,
        config: &Config,
        peer: Option<TcpListener>,
        tls: Option<Tls>,
        tasks: &TaskTracker,
        shutdown: &CancellationToken,
    ) {
        let context = Arc::new(PeerContext {
            driver: self.handles.driver.clone(),
            apply_jobs: self.handles.apply_jobs.clone(),
            tail: Arc::clone(&self.handles.tail),
            shared: Arc::clone(&self.shared),
            tls,
            sessions: AtomicU64::new(0),
        });
        let feed = FeedContext {
            node: Arc::clone(&context),
            interface: I::NAME,
            address: config.feed_address(),
            site_dir: config.site_dir.clone(),
            clock: self.clock,
        };
        feed.start(&self.handles.driver_thread, shutdown);
        let Some(peer) = peer else { return };
        let follow = self.handles.follow.clone();
        let addresses = self.handles.addresses.clone();
        let querier = views::Querier {
            cluster_id: self.cluster_id.clone(),
            node: self.node.clone(),
        };
        let role = self.handles.role.clone();
        let view_task = views::run(Arc::clone(&context), Tcp, querier, role, addresses.clone());
        tokio::spawn(view_task);
        crate::pressure::start(Arc::clone(&self.shared), shutdown.clone());
        let name = self.node.name.clone();
        let mtu_task = mtu_probe::run(Arc::clone(&context), name.clone(), addresses.clone());
        tokio::spawn(mtu_task);
        let probe_task = loss_probe::run(
            Arc::clone(&context),
            name,
            follow.clone(),
            addresses.clone(),
        );
        tokio::spawn(probe_task);
        let driver_thread = &self.handles.driver_thread;
        driver_thread.spawn(dialer::run(Arc::clone(&context), Tcp, follow, addresses));
        tasks.spawn_on(
            listener::run(context, peer, shutdown.clone()),
            driver_thread,
        );
    }

    /// Opens a standalone node's feed port, if one is given, for `standby-node archive`.
    fn feed_archivers(
        &self,
        config: &Config,
        tasks: &TaskTracker,
        shutdown: &CancellationToken,
    ) -> anyhow::Result<()> {
        let Some(address) = config.feed_listen else {
            return Ok(());
        };
        anyhow::ensure!(
            address.ip().is_loopback(),
            "--feed-listen is {address}, but must be a loopback address with --standalone, because \
             the feed has no TLS then"
        );
        self.shared
            .feed
            .settings
            .send_replace(Some(FeedSettings::default()));
        self.replicate(config, None, None, tasks, shutdown);
        Ok(())
    }

    fn report_sources(&self, ports: &Ports) -> probe::ReportSources {
        let number = |port: &Port| match port.address() {
            ListenAddress::Tcp(address) => Some(address.port()),
            ListenAddress::Unix(_) => None,
        };
        let shared = Arc::clone(&self.shared);
        let first_member = ports.members.first().and_then(number);
        let member_port =
            move || first_member.filter(|_| shared.interface.forwards.load(Ordering::Relaxed));
        let shared = Arc::clone(&self.shared);
        let view = self.handles.view.clone();
        let node = self.node.clone();
        let is_synchronous = move || {
            let is_standby = |view: &View| view.synchronous.contains(&node);
            view.borrow().as_ref().is_some_and(is_standby)
        };
        probe::ReportSources {
            cluster_id: self.cluster_id.clone(),
            run: self.run.clone(),
            role: self.handles.role.clone(),
            addresses: self.handles.addresses.clone(),
            client_port: number(&ports.client),
            forwarding_port: ports.ha.as_ref().and_then(number),
            read_port: ports.read_only.as_ref().and_then(number),
            member_port: Box::new(member_port),
            read_delay: Arc::default(),
            crowd: Arc::clone(&self.shared.pressure.crowd),
            is_candidate: !self.shared.feed.never_promoted,
            is_readable: Box::new(move || shared.is_readable()),
            is_synchronous: Box::new(is_synchronous),
        }
    }

    fn session(&self, bypasses: Bypasses, lockdown: Lockdown) -> Arc<Session> {
        let interface = Arc::clone(&self.interface);
        let role = self.handles.role.clone();
        Arc::new(Session {
            cluster_id: self.cluster_id.clone(),
            node: self.node.clone(),
            run: self.run.clone(),
            driver: self.handles.driver.clone(),
            shared: Arc::clone(&self.shared),
            log: self.log.clone(),
            clock: self.clock,
            changed: self.handles.changed.clone(),
            mirror: MirrorTarget::new(&self.interface, Handle::current()),
            bypasses,
            lockdown,
            quiesce: Arc::new(move |epoch| {
                Box::pin(quiesce(
                    Arc::clone(&interface),
                    role.borrow().clone(),
                    epoch,
                ))
            }),
        })
    }

    fn replication(&self) -> Arc<NodeReplication<OutcomeOf<I>>> {
        Arc::new(NodeReplication {
            cluster_id: self.cluster_id.clone(),
            node: self.node.clone(),
            driver: self.handles.driver.clone(),
            proposals: Arc::clone(&self.handles.proposals),
            shared: Arc::clone(&self.shared),
            clock: self.clock,
            role: self.handles.role.clone(),
            view: self.handles.view.clone(),
            addresses: self.handles.addresses.clone(),
            log: self.log.clone(),
        })
    }

    fn host(&self, tls: Option<Tls>, client_tls: Option<ClientPortTls>) -> Arc<NodeHost> {
        Arc::new(NodeHost {
            shared: Arc::clone(&self.shared),
            addresses: self.handles.addresses.clone(),
            tls,
            client_tls,
        })
    }

    /// Makes a standalone node primary. It first leads a view that cannot acknowledge, as V3
    /// requires, and then an `alone` view. No other process can be serving, because the data
    /// directory is locked.
    fn lead_alone(&self) {
        let first = View {
            cluster_id: self.cluster_id.clone(),
            epoch: self.stored_epoch.next(),
            primary: self.node.clone(),
            run: self.run.clone(),
            synchronous: BTreeSet::new(),
            alone: false,
            complete: BTreeSet::from([self.node.clone()]),
            loss: None,
        };
        let push = |view: View| {
            Command::Input(Input::View {
                view,
                await_nodes: BTreeSet::new(),
                previous_stopped: true,
            })
        };
        let then = push(first.go_alone());
        self.send(push(first));
        let driver = self.handles.driver.clone();
        let mut role = self.handles.role.clone();
        tokio::spawn(async move {
            let led = |info: &RoleInfo| info.role == Role::PrimaryWaiting;
            // Both channels close only when the process exits.
            if role.wait_for(led).await.is_ok() {
                let _ = driver.send(then);
            }
        });
    }

    fn send(&self, command: Command) {
        // The driver stops only when the process exits.
        let _ = self.handles.driver.send(command);
    }

    /// Before shutdown, a primary requests a switchover and waits for it.
    async fn prepare_for_exit(&self, config: &Config) {
        let mut role = self.handles.role.clone();
        let leads = role.borrow().role.is_primary();
        if !config.standalone && leads {
            tracing::info!("termination requested; waiting for a switchover");
            self.shared
                .process
                .terminating
                .store(true, Ordering::Relaxed);
            self.send(Command::Notification(Notification::ReportNow));
            let replaced = role.wait_for(|info| !info.role.is_primary());
            let limit = Duration::from_millis(SHUTDOWN_SWITCHOVER_MS);
            // Drop the result immediately, because it holds the role's lock.
            let in_time = tokio::time::timeout(limit, replaced).await.is_ok();
            if !in_time {
                let waited_ms = SHUTDOWN_SWITCHOVER_MS;
                if self.is_last_node().await {
                    tracing::info!(waited_ms, "no other node is left to switch over to");
                } else {
                    tracing::warn!(waited_ms, "timed out waiting for a switchover");
                }
                return;
            }
        }
        // Even a node without clients may still get new ones from a Service.
        tokio::time::sleep(Duration::from_millis(config.service_delay_ms)).await;
        self.interface.before_exit().await;
    }

    /// Whether no follower is connected, as in a cluster that has one node or is being deleted.
    async fn is_last_node(&self) -> bool {
        let (reply, status) = tokio::sync::oneshot::channel();
        self.send(Command::Status(reply));
        let status = tokio::time::timeout(Duration::from_millis(STATUS_TIMEOUT_MS), status).await;
        matches!(status, Ok(Ok(status)) if status.peers.iter().all(|peer| peer.session.is_none()))
    }

    async fn shut_down(&self, tasks: &TaskTracker, shutdown: &CancellationToken) {
        shutdown.cancel();
        tasks.close();
        // Requests still in flight after the grace period are dropped.
        let _ = tokio::time::timeout(Duration::from_millis(DRAIN_MS), tasks.wait()).await;
        self.close().await;
        tracing::info!("node stopped");
    }

    /// Checkpoints the state and marks the log. Not needed for safety, but shortens the next start.
    async fn close(&self) {
        let (done, closed) = bounded(2);
        // The threads stop only when the process exits.
        let _ = self.handles.apply_jobs.send(ApplyJob::Close(done.clone()));
        let _ = self.handles.log_jobs.send(LogJob::Close(done));
        let limit = Duration::from_millis(DRAIN_MS);
        let waited = tokio::task::spawn_blocking(move || {
            closed
                .recv_timeout(limit)
                .and_then(|()| closed.recv_timeout(limit))
        });
        if !matches!(waited.await, Ok(Ok(()))) {
            tracing::warn!("timed out closing the log and the state");
        }
    }
}

#[cfg(test)]
mod tests;
