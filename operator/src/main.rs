//! The operator binary: parses flags, sets up logging, and runs leader election and the controller.

mod admissions;
mod context;
mod controller;
mod flags;
mod http;
mod k8s;
mod key;
mod leader;
mod limits;
mod metrics;
mod mutant;
#[cfg(test)]
mod test_support;

use std::sync::Arc;

use anyhow::{Context as _, bail};
use clap::Parser;
use kube::runtime::events::Reporter;
use kube::{Api, Client, Config};
use standby_operator_core::reconciler::balance::Balance;
use standby_operator_nodes::{self as nodes, clock};
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};
use tracing_subscriber::EnvFilter;

use crate::clock::Clock;
use crate::context::{Context, Wakers};
use crate::controller::supervisor;
use crate::flags::{Flags, LogFormat};
use crate::http::Readiness;
use crate::k8s::cache::view_watermark::ViewWatermarks;
use crate::k8s::cache::{self, Caches};
use crate::k8s::clients::Clients;
use crate::leader::election::{Candidate, ElectionEnd};
use crate::leader::isolation::Resignations;
use crate::leader::leadership::Leadership;
use crate::leader::term::{self, TermEnd};
use crate::limits::{EVENTS_QUEUED_MAX, ISOLATION_REJOIN_DELAY_MS, SHUTDOWN_MS, ms};
use crate::metrics::Metrics;
use crate::nodes::heartbeat_thread;

/// As in the node, jemalloc returns memory to the system a few seconds after a burst of work.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> anyhow::Result<()> {
    let flags = Flags::parse();
    init_logging(&flags)?;
    nodes::containment::abort_on_other_panics();
    flags.lease_times().check().map_err(anyhow::Error::msg)?;
    raise_file_limit();
    // With huge pages at `always`, each of the allocator's arenas would take 4 MiB.
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::warn!(%error, "cannot disable transparent huge pages");
    }
    let heartbeats = heartbeat_thread::start().context("cannot start the heartbeat thread")?;
    // Handle signals on the heartbeat thread, which outlives each term, so that none is missed
    // between terms.
    let stop = CancellationToken::new();
    let signals = heartbeats.block_on(async { stop_on_signal(stop.clone()) })?;
    heartbeats.spawn(signals);
    let watermarks = flags.memory_dir.as_deref();
    let watermarks = watermarks.map_or_default(ViewWatermarks::load_from);
    let resignations = Resignations::default();
    term::run_terms(|| {
        run(
            flags.clone(),
            heartbeats.clone(),
            watermarks.clone(),
            resignations.clone(),
            stop.clone(),
        )
    })
}

/// Raises the open file limit. The operator holds a connection to every node, and the default is
/// often 1024.
fn raise_file_limit() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    /// macOS reports no hard limit, but refuses an unlimited soft one.
    const MACOS_OPEN_FILES_MAX: u64 = 10_240;
    let mut limit = getrlimit(Resource::Nofile);
    let raised = limit.current.map(|files| files.max(MACOS_OPEN_FILES_MAX));
    limit.current = limit.maximum.or(raised);
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        error!(%error, "failed to raise the open file limit, which caps the number of node connections");
    }
}

fn init_logging(flags: &Flags) -> anyhow::Result<()> {
    let filter = EnvFilter::try_new(&flags.log)
        .with_context(|| format!("--log must be a filter such as info, was {:?}", flags.log))?;
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(|| standby_stderr::Stderr);
    match flags.log_format {
        LogFormat::Json => {
            lines
                .json()
                .flatten_event(true)
                .with_current_span(true)
                .with_span_list(false)
                .init();
        }
        LogFormat::Text => lines.init(),
    }
    if let Some(notice) = standby_stderr::BUILD_NOTICE {
        info!("{notice}");
    }
    Ok(())
}

/// Runs one term: joins the election, then leads until shutdown or until leadership is lost.
async fn run(
    flags: Flags,
    heartbeats: Handle,
    watermarks: ViewWatermarks,
    resignations: Resignations,
    stop: CancellationToken,
) -> anyhow::Result<TermEnd> {
    let config = Config::infer()
        .await
        .context("cannot find the API server: no service account and no kubeconfig")?;
    let leadership = Arc::<Leadership>::default();
    let clients = Clients::new(config, leadership.clone())
        .context("cannot create a Kubernetes API client")?;
    let metrics = Arc::new(Metrics::new()?);
    let readiness = Arc::new(Readiness::default());
    readiness.wait(cache::TOPIC, "nothing has been listed yet");
    let probes_and_metrics = http::serve(
        flags.listen,
        readiness.clone(),
        metrics.clone(),
        stop.clone(),
    );
    let serving = tokio::spawn(probes_and_metrics);
    let caches = Caches::start(&clients.watches, &flags.namespaces(), watermarks, &stop);
    let reporter = Reporter {
        controller: "standby-operator".into(),
        instance: Some(flags.identity.clone()),
    };
    let context = Arc::new(Context {
        settings: flags.settings(),
        host: flags.host_name.clone().filter(|name| !name.is_empty()),
        clock: Clock::start(),
        caches,
        wakers: Wakers::default(),
        admissions: admissions::Admissions::default(),
        balance: Balance::new(flags.rebalance_primaries).into(),
        leadership,
        reachability: Arc::default(),
        reporter,
        events: Arc::new(Semaphore::new(EVENTS_QUEUED_MAX)),
        heartbeats: heartbeats.clone(),
        metrics,
        readiness,
        client: clients.calls,
    });
    let candidate = candidate(&flags, clients.election, &context);
    let work = stop.child_token();
    let release = CancellationToken::new();
    let reachability = Arc::clone(&context.reachability);
    let stop_controller = work.clone();
    let synced = CancellationToken::new();
    let candidacy = join_election(candidate, synced.clone(), release.clone());
    let mut election = heartbeats.spawn(candidacy);
    let mut controller_task = tokio::spawn(control(context, synced, work));
    let isolated = tokio::select! {
        // The election task returns on its own only when leadership is lost.
        result = &mut election => {
            result.context("the leader election task failed")?;
            return Ok(TermEnd::LeadershipLost);
        }
        served = serving => {
            served?.with_context(|| format!("--listen {}: cannot serve", flags.listen))?;
            false
        }
        result = &mut controller_task => {
            result?;
            false
        }
        () = reachability.wait_until_isolated(&resignations) => true,
        () = stop.cancelled() => false,
    };
    if isolated {
        warn!(
            "nodes are reachable on only one host although they run on others; resigning in \
             favor of another replica"
        );
        stop_controller.cancel();
    } else {
        info!("shutting down");
        stop.cancel();
    }
    stop_and_release(controller_task, release, election).await?;
    if !isolated {
        return Ok(TermEnd::Shutdown);
    }
    // Give another replica time to acquire the lease.
    tokio::select! {
        () = tokio::time::sleep(ms(ISOLATION_REJOIN_DELAY_MS)) => Ok(TermEnd::LeadershipLost),
        () = stop.cancelled() => Ok(TermEnd::Shutdown),
    }
}

/// Waits for the controller to stop, then releases the lease, so that two leaders never overlap.
async fn stop_and_release(
    mut controller_task: JoinHandle<()>,
    release: CancellationToken,
    election: JoinHandle<ElectionEnd>,
) -> anyhow::Result<()> {
    if !controller_task.is_finished() {
        let _ = tokio::time::timeout(ms(SHUTDOWN_MS), &mut controller_task).await;
    }
    release.cancel();
    match tokio::time::timeout(ms(SHUTDOWN_MS), election).await {
        Ok(Ok(ElectionEnd::Stopped)) => Ok(()),
        // The API server is slow. The release may still succeed, and nothing depends on it.
        Err(_) => {
            warn!("the lease was not released in time");
            Ok(())
        }
        Ok(other) => bail!("the lease was not released: {other:?}"),
    }
}

fn candidate(flags: &Flags, client: Client, context: &Context) -> Candidate {
    Candidate {
        leases: Api::namespaced(client, &flags.lease_namespace),
        name: flags.lease_name.clone(),
        identity: flags.identity.clone(),
        host: context.host.clone(),
        times: flags.lease_times(),
        clock: context.clock,
        leadership: context.leadership.clone(),
        readiness: context.readiness.clone(),
    }
}

/// Joins the election once the caches are synced. A leader with empty caches would only block the
/// other replicas.
async fn join_election(
    candidate: Candidate,
    synced: CancellationToken,
    release: CancellationToken,
) -> ElectionEnd {
    tokio::select! {
        () = synced.cancelled() => {}
        () = release.cancelled() => return ElectionEnd::Stopped,
    }
    Box::pin(candidate.run(release)).await
}

/// Syncs the caches and runs the controller, which only monitors until this replica leads.
async fn control(context: Arc<Context>, synced: CancellationToken, stop: CancellationToken) {
    tokio::select! {
        () = context.caches.ready(&context.readiness) => {}
        () = stop.cancelled() => return,
    }
    synced.cancel();
    supervisor::run(context, stop).await;
}

/// Cancels `stop` on SIGTERM or SIGINT.
fn stop_on_signal(stop: CancellationToken) -> anyhow::Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => info!("received SIGTERM"),
            _ = interrupt.recv() => info!("received SIGINT"),
        }
        stop.cancel();
    })
}
