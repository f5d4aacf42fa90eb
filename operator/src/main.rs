//! The operator's process: flags, logs, the election, and everything that runs while it leads.

mod clock;
mod context;
mod controller;
mod flags;
mod http;
mod k8s;
mod leader;
mod limits;
mod metrics;
mod nodes;
#[cfg(test)]
mod test_support;

use std::sync::Arc;

use anyhow::{Context as _, bail};
use clap::Parser;
use kube::runtime::events::Reporter;
use kube::{Api, Client, Config};
use standby_operator_core::validate::Settings;
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};
use tracing_subscriber::EnvFilter;

use crate::clock::Clock;
use crate::context::{Context, Wakers};
use crate::controller::supervisor;
use crate::flags::{Flags, LogFormat};
use crate::http::Readiness;
use crate::k8s::cache::view_watermark::Remembered;
use crate::k8s::cache::{self, Stores};
use crate::k8s::clients::Access;
use crate::leader::election::{Candidate, Ended};
use crate::leader::isolation::Patience;
use crate::leader::term::{self, Life};
use crate::limits::{CUT_OFF_PAUSE_MS, EVENTS_QUEUED_MAX, SHUTDOWN_MS, ms};
use crate::metrics::Metrics;
use crate::nodes::heartbeat_thread;

/// As in the node: what a burst of work took goes back to the system after some seconds.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> anyhow::Result<()> {
    let flags = Flags::parse();
    log(&flags)?;
    flags.lease_times().check()?;
    raise_file_limit();
    rustls::crypto::ring::default_provider()
        .install_default()
        .map_err(|_| anyhow::anyhow!("another TLS provider was installed before"))?;
    let heartbeats = heartbeat_thread::start().context("no thread for heartbeats")?;
    // There, because that thread outlives the loss of the leadership: no signal may fall between two lives.
    let stop = CancellationToken::new();
    let told = heartbeats.block_on(async { stop_on_signal(stop.clone()) })?;
    heartbeats.spawn(told);
    let remembered = flags.memory_dir.as_deref();
    let remembered = remembered.map(Remembered::in_folder).unwrap_or_default();
    let patience = Patience::default();
    term::live(|| {
        let kept = (remembered.clone(), patience.clone());
        run(flags.clone(), heartbeats.clone(), kept, stop.clone())
    })
}

/// There is a connection to every node, and a system's usual limit is about a thousand files.
fn raise_file_limit() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let most = getrlimit(Resource::Nofile).maximum;
    let limit = rustix::process::Rlimit {
        current: most,
        maximum: most,
    };
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        error!(%error, "only so many nodes can be spoken to as files may be open");
    }
}

fn log(flags: &Flags) -> anyhow::Result<()> {
    let filter = EnvFilter::try_new(&flags.log)
        .with_context(|| format!("--log must be a filter such as info, was {:?}", flags.log))?;
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr);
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
    Ok(())
}

/// One life: stands for election, and leads until told to stop or until the leadership is lost.
async fn run(
    flags: Flags,
    heartbeats: Handle,
    (remembered, patience): (Remembered, Patience),
    stop: CancellationToken,
) -> anyhow::Result<Life> {
    let config = Config::infer()
        .await
        .context("no way to the API server: neither a service account nor a kubeconfig")?;
    let access = Access::new(config).context("the API server cannot be spoken to")?;
    let (metrics, readiness) = (Arc::new(Metrics::new()?), Arc::new(Readiness::default()));
    readiness.wait(cache::TOPIC, "nothing has been listed yet");
    let probed = (readiness.clone(), metrics.clone());
    let serving = tokio::spawn(http::serve(flags.listen, probed.0, probed.1, stop.clone()));
    let clock = Clock::start();
    let stores = Stores::start(&access.watches, &flags.namespaces(), remembered, &stop);
    let context = Arc::new(context(
        &flags,
        access.calls,
        clock,
        stores,
        heartbeats.clone(),
        metrics,
        readiness.clone(),
    ));
    let (leading, is_leading) = watch::channel(false);
    let candidate = Candidate {
        leases: Api::namespaced(access.election, &flags.lease_namespace),
        name: flags.lease_name.clone(),
        identity: flags.identity.clone(),
        times: flags.lease_times(),
        clock,
        readiness,
    };
    let (work, release) = (stop.child_token(), CancellationToken::new());
    let (reach, end_work) = (Arc::clone(&context.reach), work.clone());
    let filled = CancellationToken::new();
    let standing = stand(candidate, leading, filled.clone(), release.clone());
    let mut election = heartbeats.spawn(standing);
    let mut working = tokio::spawn(lead(context, filled, is_leading, work));
    let cut_off = tokio::select! {
        // It ends by itself only when the leadership is lost.
        ended = &mut election => {
            ended.context("the election failed")?;
            return Ok(Life::Deposed);
        }
        served = serving => {
            served?.with_context(|| format!("--listen {}: cannot serve", flags.listen))?;
            false
        }
        worked = &mut working => {
            worked??;
            false
        }
        () = reach.cut_off(&patience) => true,
        () = stop.cancelled() => false,
    };
    if cut_off {
        warn!(
            "nodes on one host only are heard, though others run: another operator may hear them"
        );
        end_work.cancel();
    } else {
        info!("ending");
        stop.cancel();
    }
    let_go(working, release, election).await?;
    if !cut_off {
        return Ok(Life::Over);
    }
    // Others have the time to take the lead.
    tokio::select! {
        () = tokio::time::sleep(ms(CUT_OFF_PAUSE_MS)) => Ok(Life::Deposed),
        () = stop.cancelled() => Ok(Life::Over),
    }
}

/// Waits for the end of the work, and then releases the lease: the next leader must not meet us.
async fn let_go(
    mut working: JoinHandle<anyhow::Result<()>>,
    release: CancellationToken,
    election: JoinHandle<Ended>,
) -> anyhow::Result<()> {
    if !working.is_finished() {
        let _ = tokio::time::timeout(ms(SHUTDOWN_MS), &mut working).await;
    }
    release.cancel();
    match tokio::time::timeout(ms(SHUTDOWN_MS), election).await {
        Ok(Ok(Ended::Stopped)) => Ok(()),
        // A slow API server: it may still go through, and nobody depends on it.
        Err(_) => {
            warn!("the lease was not released in time");
            Ok(())
        }
        Ok(other) => bail!("the lease was not released: {other:?}"),
    }
}

fn context(
    flags: &Flags,
    client: Client,
    clock: Clock,
    stores: Stores,
    heartbeats: Handle,
    metrics: Arc<Metrics>,
    readiness: Arc<Readiness>,
) -> Context {
    let reporter = Reporter {
        controller: "standby-operator".into(),
        instance: Some(flags.identity.clone()),
    };
    Context {
        settings: Settings {
            node_image: flags.node_image.clone(),
            operator_namespace: flags.lease_namespace.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        },
        clock,
        stores,
        wakers: Wakers::default(),
        reach: Arc::default(),
        reporter,
        events: Arc::new(Semaphore::new(EVENTS_QUEUED_MAX)),
        heartbeats,
        metrics,
        readiness,
        client,
    }
}

/// Stands for election once the caches are filled: a leader that sees nothing would keep the others
/// from leading.
async fn stand(
    candidate: Candidate,
    leading: watch::Sender<bool>,
    filled: CancellationToken,
    release: CancellationToken,
) -> Ended {
    tokio::select! {
        () = filled.cancelled() => {}
        () = release.cancelled() => return Ended::Stopped,
    }
    Box::pin(candidate.run(leading, release)).await
}

/// Fills the caches, waits for leadership, and leads.
async fn lead(
    context: Arc<Context>,
    filled: CancellationToken,
    mut is_leading: watch::Receiver<bool>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    tokio::select! {
        () = context.stores.ready(&context.readiness) => {}
        () = stop.cancelled() => return Ok(()),
    }
    filled.cancel();
    tokio::select! {
        leads = is_leading.wait_for(|leads| *leads) => {
            leads.context("the election ended")?;
        }
        () = stop.cancelled() => return Ok(()),
    }
    context.metrics.is_leader.set(1);
    supervisor::run(context, stop).await;
    Ok(())
}

/// Ends the process' work on SIGTERM and SIGINT.
fn stop_on_signal(stop: CancellationToken) -> anyhow::Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => info!("told to end"),
            _ = interrupt.recv() => info!("interrupted"),
        }
        stop.cancel();
    })
}
