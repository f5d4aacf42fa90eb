//! Assembles a node, runs it, and shuts it down gracefully.

mod clients;
mod compaction;
mod engine;
mod ports;
mod quota;
mod signals;
mod state;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use crossbeam_channel::bounded;
use prometheus::Registry;
use standby_core::View;
use standby_core::replica::Input;
use standby_etcd::server::{EtcdServer, Forwarder, ServerOptions};
use standby_etcd::services::node::{MonotonicClock, Node, NodeParts};
use standby_etcd::state::Outcome;
use standby_interface::{Role, RoleInfo};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::config::{Config, Quota};
use crate::control::Session;
use crate::limits::{DRAIN_MS, HANDOVER_MS, RELIEVED_MS};
use crate::peers::network::Tcp;
use crate::peers::{PeerContext, dialer, listener, views};
use crate::probe::{self, NodeMetrics};
use crate::replication::{ApplyJob, Command, LogJob, NodeReplication, Told};
use crate::tls::Tls;

use clients::Clients;
use compaction::compact;
use engine::Engine;
use ports::{PortWatch, Ports, moved};
use quota::watch_quota;
use signals::Ending;

/// Runs a node until it receives a termination signal.
pub fn run(config: &Config) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(
            std::thread::available_parallelism()
                .map_or(2, usize::from)
                .min(8),
        )
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let ending = Ending::watch(runtime.handle())?;
    let engine = engine::start(config, runtime.handle())?;
    let watched = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("control")
        .enable_all()
        .build()
        .context("cannot start the control port's runtime")?;
    let ended = runtime.block_on(serve(config, engine, watched.handle(), ending));
    watched.shutdown_background();
    ended
}

async fn serve(
    config: &Config,
    engine: Engine,
    watched: &Handle,
    ending: Ending,
) -> anyhow::Result<()> {
    let tls = match &config.tls_dir {
        Some(dir) => Some(Tls::load(dir, config.client_tls)?),
        None => None,
    };
    let ports = Ports::open(config, &engine.handles.driver_thread).await?;
    let asked_to_end = ending.in_order();
    let shutdown = CancellationToken::new();
    let tasks = TaskTracker::new();
    if let Some(tls) = &tls {
        tokio::spawn(tls.clone().keep_fresh());
    }
    let (watch, mut unserved) = PortWatch::until(shutdown.clone());
    let (role, registry) = (engine.handles.role.clone(), Registry::new());
    let metrics = NodeMetrics::new(Arc::clone(&engine.shared), role.clone())?;
    registry.register(Box::new(metrics))?;
    if let Some(probe) = ports.probe {
        let probe = moved(probe, watched)?;
        let serves = probe::serve(probe, role, registry.clone(), shutdown.clone());
        tasks.spawn_on(serves, watched);
    }
    if let (Some(peer), Some(control)) = (ports.peer, ports.control) {
        engine.serve_peers(peer, tls.clone(), &tasks, &shutdown);
        let control = moved(control, watched)?;
        let serves =
            crate::control::serve(engine.session(), control, tls.clone(), shutdown.clone());
        tasks.spawn_on(watch.clone().port("--control-listen", serves), watched);
    }
    let server = engine.etcd_server(config, registry);
    tokio::spawn(engine.clients(&server, tls.clone()).look_after());
    let (serving, until) = (server.clone(), shutdown.clone());
    let client_tls = tls.and_then(|tls| tls.client_source());
    let address = ports.client.local_addr()?;
    let clients = async move { serving.serve(vec![ports.client], client_tls, until).await };
    tasks.spawn(watch.port("--client-listen", clients));
    if config.standalone {
        engine.lead_alone();
        if !address.ip().is_loopback() {
            tracing::warn!(%address, "serving without TLS: anyone who can reach this address can read and write");
        }
    }
    tracing::info!(node = %engine.node, cluster = %engine.cluster_id, %address,
        epoch = engine.stored_epoch.0, "node started");

    let told = tokio::select! {
        () = asked_to_end.cancelled() => Ok(()),
        // The channel closes without an error once all ports have shut down normally.
        Some(error) = unserved.recv() => Err(error),
    };
    if told.is_ok() {
        engine
            .hand_over(config.standalone, server.forwarder())
            .await;
    }
    shutdown.cancel();
    tasks.close();
    // Requests still in flight after the grace period are dropped.
    let _ = tokio::time::timeout(Duration::from_millis(DRAIN_MS), tasks.wait()).await;
    engine.close().await;
    tracing::info!("node stopped");
    told
}

impl Engine {
    fn serve_peers(
        &self,
        peer: TcpListener,
        tls: Option<Tls>,
        tasks: &TaskTracker,
        shutdown: &CancellationToken,
    ) {
        let context = Arc::new(PeerContext {
            driver: self.handles.driver.clone(),
            apply_jobs: self.handles.apply_jobs.clone(),
            tail: Arc::clone(&self.tail),
            shared: Arc::clone(&self.shared),
            tls,
            sessions: AtomicU64::new(0),
        });
        let (follow, addresses) = (self.handles.follow.clone(), self.handles.addresses.clone());
        let asker = views::Asker {
            cluster_id: self.cluster_id.clone(),
            node: self.node.clone(),
        };
        let role = self.handles.role.clone();
        let asks = views::run(Arc::clone(&context), Tcp, asker, role, addresses.clone());
        tokio::spawn(asks);
        let driver_thread = &self.handles.driver_thread;
        driver_thread.spawn(dialer::run(Arc::clone(&context), Tcp, follow, addresses));
        tasks.spawn_on(
            listener::run(context, peer, shutdown.clone()),
            driver_thread,
        );
    }

    fn session(&self) -> Arc<Session> {
        Arc::new(Session {
            cluster_id: self.cluster_id.clone(),
            node: self.node.clone(),
            run: self.run.clone(),
            driver: self.handles.driver.clone(),
            shared: Arc::clone(&self.shared),
            clock: self.clock,
            changed: self.handles.changed.clone(),
        })
    }

    fn etcd_server(
        &self,
        config: &Config,
        registry: Registry,
    ) -> EtcdServer<Arc<NodeReplication<Outcome>>> {
        let replication = Arc::new(NodeReplication {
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
        });
        let disk_bytes = self.shared.disk_total.load(Ordering::Relaxed);
        let quota = config.quota_backend_bytes;
        let node = Node::new(NodeParts {
            replication,
            view: self.view.clone(),
            quota_backend_bytes: quota.map(|quota| quota.bytes(disk_bytes)),
            clock: Arc::new(MonotonicClock::start()),
        });
        let follows_disk = quota == Some(Quota::HalfDisk);
        let watched = watch_quota(node.clone(), Arc::clone(&self.shared), follows_disk);
        tokio::spawn(watched);
        tokio::spawn(compact(node.clone(), config.retention()));
        let watch_progress_interval_ms = config.watch_progress_interval_ms;
        let options = ServerOptions {
            watch_progress_interval_ms,
            registry,
            forwarder: self.forwarder.clone(),
        };
        EtcdServer::new(node, self.hub.clone(), options)
    }

    fn clients(
        &self,
        server: &EtcdServer<Arc<NodeReplication<Outcome>>>,
        tls: Option<Tls>,
    ) -> Clients {
        Clients {
            server: server.clone(),
            role: self.handles.role.clone(),
            addresses: self.handles.addresses.clone(),
            tls,
        }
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
        let told = |view: View| {
            Command::Input(Input::View {
                view,
                await_nodes: BTreeSet::new(),
                previous_stopped: true,
            })
        };
        let then = told(first.go_alone());
        self.tell(told(first));
        let (driver, mut role) = (self.handles.driver.clone(), self.handles.role.clone());
        tokio::spawn(async move {
            let led = |info: &RoleInfo| info.role == Role::PrimaryWaiting;
            // Both channels close only when the process exits.
            if role.wait_for(led).await.is_ok() {
                let _ = driver.send(then);
            }
        });
    }

    fn tell(&self, command: Command) {
        // The driver stops only when the process exits.
        let _ = self.handles.driver.send(command);
    }

    /// Before shutdown, a primary requests a switchover and waits for it. A node that is forwarding
    /// requests keeps doing so briefly.
    async fn hand_over(&self, standalone: bool, forwarder: &Forwarder) {
        let mut role = self.handles.role.clone();
        let leads = role.borrow().role.is_primary();
        if !standalone && leads {
            tracing::info!("termination requested; waiting for a switchover");
            self.shared.wants_handover.store(true, Ordering::Relaxed);
            self.tell(Command::Told(Told::News));
            let relieved = role.wait_for(|info| !info.role.is_primary());
            let limit = Duration::from_millis(HANDOVER_MS);
            // Drop the result immediately, because it holds the role's lock.
            let in_time = tokio::time::timeout(limit, relieved).await.is_ok();
            if !in_time {
                tracing::warn!(
                    waited_ms = HANDOVER_MS,
                    "timed out waiting for a switchover"
                );
                return;
            }
        }
        if forwarder.is_active() {
            tokio::time::sleep(Duration::from_millis(RELIEVED_MS)).await;
        }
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
