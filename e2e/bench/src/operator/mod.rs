//! `bench operator`: measures a real operator against a real API server with many simulated
//! clusters, both idle and during concurrent failovers. The simulation's own usage is reported
//! separately.

mod audit_log;
mod environment;
mod failovers;

use std::path::Path;
use std::time::Duration;

use kube::ResourceExt;
use kube::api::{Api, ListParams};
use serde::Serialize;
use standby_api::StandbyView;
use standby_fleet::command::Counters;
use tokio::time::{Instant, sleep};

use self::audit_log::{AuditLog, Requests};
use self::environment::{Environment, PerProcess};
use self::failovers::{Failovers, Times};
use super::processes::{ProcessMeter, Usage};
use super::{Case, save, simulation};
use standby_e2e::error::Result;
use standby_e2e::progress::Progress;

/// The cluster number of this benchmark's control plane. No other command uses it by default.
const NUMBER: u8 = 98;
/// The settling time between the last cluster becoming Ready and the idle measurement.
const SETTLE_TIME: Duration = Duration::from_secs(20);
/// How long the measurement continues after the failovers.
const AFTERMATH: Duration = Duration::from_secs(10);

/// Options of `bench operator`.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The number of clusters.
    pub clusters: usize,
    /// The number of clusters that lose their primary at once.
    pub failovers: usize,
    /// The duration of the idle measurement.
    pub idle: Duration,
    /// The heartbeat interval between operator and nodes, in milliseconds.
    pub heartbeat_ms: u32,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Results {
    clusters: usize,
    nodes: usize,
    heartbeat_ms: u32,
    creation: Creation,
    #[serde(rename = "rest")]
    idle: Span,
    failovers: FailoverResults,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Creation {
    seconds: f64,
    requests: Requests,
}

/// Resource usage and request counts during one phase.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Span {
    seconds: f64,
    operator: Usage,
    api_server: Usage,
    etcd: Usage,
    simulated_nodes: Usage,
    requests_per_second: f64,
    /// Excludes the leader election's Lease.
    requests_per_second_without_lease: f64,
    requests: Requests,
    heartbeats: Heartbeats,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Heartbeats {
    #[serde(rename = "ordersPerSecond")]
    commands_per_second: f64,
    reports_per_second: f64,
    /// In both directions, including TLS but not TCP/IP headers.
    bytes_per_second: f64,
    new_sessions: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct FailoverResults {
    at_once: usize,
    cases: Vec<Case>,
    #[serde(rename = "allAnnouncedMs")]
    all_published_ms: f64,
    all_synchronous_ms: f64,
    span: Span,
}

/// Runs the benchmark and cleans up.
pub async fn run(options: &Options, json: Option<&Path>) -> Result<()> {
    let progress = Progress::new();
    let environment = Environment::start(NUMBER, &progress).await?;
    let measurement = measure(&environment, options, &progress);
    let outcome = Box::pin(environment.simulation.beside(measurement)).await;
    let outcome = outcome.map_err(|error| environment.explain(&error));
    environment.down().await?;
    let results = outcome?;
    print_results(&results, &progress);
    save(&results, json)
}

async fn measure(
    environment: &Environment,
    options: &Options,
    progress: &Progress,
) -> Result<Results> {
    let mut meter = Meter::of(environment)?;
    let started = Instant::now();
    let step = progress.counted(&format!("creating {} simulated clusters", options.clusters));
    environment
        .create(options.clusters, options.heartbeat_ms, &step)
        .await?;
    step.done();
    let creation = Creation {
        seconds: started.elapsed().as_secs_f64(),
        requests: meter.audit.take()?,
    };
    let step = progress.step("measuring the idle operator");
    sleep(SETTLE_TIME).await;
    let span = meter.begin(environment).await?;
    sleep(options.idle).await;
    let idle = meter.end(environment, span).await?;
    step.done();
    let step = progress.step(&format!("{} failovers at once", options.failovers));
    let failovers = fail_over(environment, options.failovers, &mut meter).await?;
    step.done();
    Ok(Results {
        clusters: options.clusters,
        nodes: simulation::INSTANCES * options.clusters,
        heartbeat_ms: options.heartbeat_ms,
        creation,
        idle,
        failovers,
    })
}

async fn fail_over(
    environment: &Environment,
    count: usize,
    meter: &mut Meter,
) -> Result<FailoverResults> {
    let views: Api<StandbyView> = Api::all(environment.client());
    let views = views.list(&ListParams::default()).await?;
    let primaries: Vec<_> = views
        .items
        .iter()
        .take(count)
        .map(|view| {
            let primary = view.spec.primary.split('/').next().unwrap_or_default();
            let key = (view.namespace().unwrap_or_default(), view.name_any());
            (key, primary.to_owned())
        })
        .collect();
    let pods: Vec<_> = primaries
        .iter()
        .map(|((namespace, _), pod)| (namespace.clone(), pod.clone()))
        .collect();
    let failovers = Failovers::of(primaries);
    let span = meter.begin(environment).await?;
    let times = failovers
        .follow(
            &environment.client(),
            environment.simulation.kubelet.crash(&pods),
        )
        .await?;
    // Include the old primaries' rejoining and the status writes.
    sleep(AFTERMATH).await;
    let span = meter.end(environment, span).await?;
    Ok(FailoverResults {
        at_once: count,
        all_published_ms: last(&times.published),
        all_synchronous_ms: last(&times.synchronous),
        cases: cases(&times),
        span,
    })
}

fn cases(times: &Times) -> Vec<Case> {
    [
        ("view recorded", &times.recorded),
        ("announced", &times.published),
        ("synchronous again", &times.synchronous),
    ]
    .into_iter()
    .filter_map(|(name, times)| Case::of(name, times))
    .collect()
}

fn last(times: &[f64]) -> f64 {
    times.iter().copied().fold(0.0, f64::max)
}

/// Measures resource usage and the operator's API requests.
struct Meter {
    audit: AuditLog,
}

struct SpanStart {
    at: Instant,
    processes: PerProcess<ProcessMeter>,
    counters: Counters,
}

impl Meter {
    fn of(environment: &Environment) -> Result<Self> {
        let mut audit = AuditLog::new(environment.control.audit_log(), environment.user.clone());
        audit.take()?;
        Ok(Self { audit })
    }

    async fn begin(&mut self, environment: &Environment) -> Result<SpanStart> {
        self.audit.take()?;
        Ok(SpanStart {
            processes: environment.processes()?.map(ProcessMeter::begin)?,
            counters: environment.simulation.fleet.count().await?,
            at: Instant::now(),
        })
    }

    async fn end(&mut self, environment: &Environment, started: SpanStart) -> Result<Span> {
        let seconds = started.at.elapsed().as_secs_f64();
        let usage = started.processes.map(|meter| meter.end(seconds))?;
        let now = environment.simulation.fleet.count().await?;
        let requests = self.audit.take()?;
        let all: u32 = requests.values().sum();
        let lease = requests
            .iter()
            .filter(|(name, _)| name.ends_with(" leases"));
        let lease: u32 = lease.map(|(_, count)| count).sum();
        let before = started.counters;
        let rate = |now: u64, before: u64| {
            let count = u32::try_from(now - before).unwrap_or(u32::MAX);
            f64::from(count) / seconds
        };
        Ok(Span {
            seconds,
            operator: usage.operator,
            api_server: usage.api_server,
            etcd: usage.etcd,
            simulated_nodes: usage.simulated_nodes,
            requests_per_second: f64::from(all) / seconds,
            requests_per_second_without_lease: f64::from(all - lease) / seconds,
            requests,
            heartbeats: Heartbeats {
                commands_per_second: rate(now.commands, before.commands),
                reports_per_second: rate(now.reports, before.reports),
                bytes_per_second: rate(now.sent_bytes, before.sent_bytes)
                    + rate(now.received_bytes, before.received_bytes),
                new_sessions: now.sessions - before.sessions,
            },
        })
    }
}

fn print_results(results: &Results, progress: &Progress) {
    progress.println(&format!(
        "{} clusters, {} nodes; created in {:.0} s with {} requests: {:?}",
        results.clusters,
        results.nodes,
        results.creation.seconds,
        results.creation.requests.values().sum::<u32>(),
        results.creation.requests
    ));
    print_span("idle", &results.idle, progress);
    let failovers = &results.failovers;
    for case in &failovers.cases {
        progress.println(&format!(
            "{:<24} {:>3} at once  p50 {:>7.0} ms  p99 {:>7.0} ms",
            case.name, case.runs, case.p50_ms, case.p99_ms
        ));
    }
    print_span("during the failovers", &failovers.span, progress);
}

fn print_span(title: &str, span: &Span, progress: &Progress) {
    progress.println(&format!("{title}, {:.0} s:", span.seconds));
    for (name, usage) in [
        ("operator", &span.operator),
        ("API server", &span.api_server),
        ("etcd", &span.etcd),
        ("simulated nodes", &span.simulated_nodes),
    ] {
        progress.println(&format!(
            "  {name:<16} {:>7.1} MiB (peak {:>7.1})  {:>6.1} % CPU",
            usage.resident_mib, usage.peak_mib, usage.cpu_percent
        ));
    }
    progress.println(&format!(
        "  {:.1} requests/s, {:.2} without the lease: {:?}",
        span.requests_per_second, span.requests_per_second_without_lease, span.requests
    ));
    let beats = &span.heartbeats;
    progress.println(&format!(
        "  heartbeats: {:.0} commands/s, {:.0} reports/s, {:.0} KB/s; {} new sessions",
        beats.commands_per_second,
        beats.reports_per_second,
        beats.bytes_per_second / 1_000.0,
        beats.new_sessions
    ));
}
