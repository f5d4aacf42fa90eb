//! The chart's preset `kamaji` holds the connections of a hundred tenants, each with a watch. All
//! watches resume after the loss of the primary's host.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::{Result, ensure};
use standby_e2e::kubernetes::tail;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::application::Application;
use standby_e2e::load::zeo::python::spawn_logged;
use standby_e2e::progress::Progress;
use standby_e2e::{faults, paths, programs};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::time::timeout;

use crate::runner::TestEnv;
use crate::support::relays::{RELAY_CONTAINER, relay_on, restarts};
use crate::support::{backups, cert_manager};

/// Each tenant has two API servers, and an empty one holds 61 connections.
const CONNECTIONS: usize = 100 * 2 * 61;
const LOG: &str = "watchers.log";
const STEP_TIMEOUT: Duration = Duration::from_mins(5);
/// The hosts are too small for the default request of CPU.
const VALUES: &str = "--set=preset=kamaji,kamaji.createDataStore=false,spec.storage.size=1Gi,\
    spec.storage.deletionPolicy=Delete,spec.resources.requests.cpu=10m";

pub async fn run(env: &TestEnv) -> Result<()> {
    let program = programs::build_watchers(&Progress::new())?;
    cert_manager::install(env).await?;
    let chart = paths::cluster_chart();
    let install = [
        "install",
        "db",
        &chart.to_string_lossy(),
        "-n",
        &env.namespace,
        VALUES,
    ];
    env.cluster.api.helm(&install).await?;
    let db = backups::existing(env, "db");
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    db.wait_for_relays().await?;

    let primary = db.primary().await?;
    let primary_host = faults::host_of(db.cluster, &primary)?;
    let mut hosts = HOSTS.map(|name| db.cluster.host(name)).to_vec();
    hosts.retain(|host| host.name != primary_host.name);
    let root = cert_manager::credentials(env, "db-kamaji-root").await?;
    let names = [("db-relay".to_owned(), db.service_address("relay").await?)];
    let mut groups = Vec::new();
    for host in &hosts {
        let application = Application::with_names(&root, &names)?.on_host(&host.node());
        groups.push(Watchers::start(
            &program,
            application,
            CONNECTIONS / hosts.len(),
        )?);
    }
    expect(&mut groups, "watching", Instant::now()).await?;
    write_and_expect(&mut groups, "before", Instant::now()).await?;
    report_memory(env, &primary, NODE_CONTAINER)?;

    let fault = Instant::now();
    primary_host.power_off().await?;
    write_and_expect(&mut groups, "after", fault).await?;

    let relay = relay_on(&db, hosts[0]).await?;
    for (pod, container) in [
        (db.primary().await?, NODE_CONTAINER),
        (relay, RELAY_CONTAINER),
    ] {
        report_memory(env, &pod, container)?;
        ensure(restarts(&pod) == 0, || {
            format!("{} restarted", pod.name_any())
        })?;
    }
    let failovers = db.status().await?.failovers;
    ensure(failovers.len() == 1, || {
        format!("one fault caused {failovers:?}")
    })
}

/// The clients on one host.
struct Watchers {
    _process: Child,
    application: Application,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Watchers {
    fn start(program: &Path, application: Application, count: usize) -> Result<Self> {
        let mut command = application.command(program);
        command
            .args([
                "-endpoint=https://db-relay:2379",
                &format!("-count={count}"),
                "-tls",
            ])
            .arg(application.directory())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut process = spawn_logged(&mut command, &application.directory().join(LOG))?;
        let output = process.stdout.take().expect("standard output is piped");
        Ok(Self {
            input: process.stdin.take().expect("standard input is piped"),
            output: BufReader::new(output).lines(),
            _process: process,
            application,
        })
    }
}

/// Waits until every group has printed `wanted`.
async fn expect(groups: &mut [Watchers], wanted: &str, since: Instant) -> Result<()> {
    for group in groups {
        let line = timeout(STEP_TIMEOUT, group.output.next_line()).await;
        ensure(
            matches!(&line, Ok(Ok(Some(line))) if line == wanted),
            || {
                let log = tail(&group.application.directory().join(LOG));
                format!("expected {wanted}, got {line:?}\n{log}")
            },
        )?;
    }
    eprintln!("       {wanted} after {:.1?}", since.elapsed());
    Ok(())
}

async fn write_and_expect(groups: &mut [Watchers], value: &str, since: Instant) -> Result<()> {
    for group in &mut *groups {
        group
            .input
            .write_all(format!("{value}\n").as_bytes())
            .await?;
    }
    expect(groups, "written", since).await?;
    expect(groups, "seen", since).await
}

fn report_memory(env: &TestEnv, pod: &Pod, container: &str) -> Result<()> {
    let process = faults::container_processes(&env.cluster, pod, container)?[0];
    let status = std::fs::read_to_string(format!("/proc/{process}/status"))?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    eprintln!(
        "       {}: peak memory {}",
        pod.name_any(),
        peak.unwrap_or_default().trim()
    );
    Ok(())
}
