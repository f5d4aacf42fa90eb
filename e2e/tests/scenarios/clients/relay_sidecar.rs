//! A client with default settings writes through the sidecar of `docs/relay.md`. It leaves a silent
//! host and a stopped primary, and loses no request to jitter, pauses or, with etcd, a switchover.

use std::path::PathBuf;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use standby_api::names::SWITCHOVER_ANY;
use standby_e2e::command::poll_until;
use standby_e2e::database::{Database, NODE_CONTAINER};
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::faults::{self, Delay, host_of};
use standby_e2e::images::TAG;
use standby_e2e::interface::Interface;
use standby_e2e::kubernetes::{is_ready, tail};
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT};
use standby_e2e::load::application::Application;
use standby_e2e::load::zeo::python::spawn_logged;
use standby_e2e::manual::{example, python_clients};
use standby_e2e::paths::repository;
use standby_venv::Venv;
use standby_workload::now_us;
use tokio::process::{Child, Command};

use crate::runner::TestEnv;

/// Includes the installation of the Python clients on first use.
pub const TIMEOUT: Duration = Duration::from_mins(10);
const JITTER: Delay = Delay {
    min: Duration::ZERO,
    max: Duration::from_millis(300),
};
const PAUSE: Duration = Duration::from_millis(500);
/// More than the one write that may have been acknowledged just before a fault.
const WRITES: usize = 10;

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env.database("db").await?;
    let client = Client::start(&db, &start_pod(&db).await?).await?;
    let result = inject_faults(&db, &client).await;
    let logs = ["logs", "-n", &env.namespace, "app", "-c", "relay"];
    eprintln!("{}", env.cluster.api.kubectl(&logs).await?);
    result
}

async fn inject_faults(db: &Database<'_>, client: &Client) -> Result<()> {
    client.wait_for_writes("start", now_us()).await?;
    let primary = db.primary().await?;
    let host = host_of(db.cluster, &primary)?;
    let jitter = faults::delay_packets(db.cluster, host.name, JITTER).await?;
    client.wait_for_writes("jitter", now_us()).await?;
    jitter.undo();
    for _ in 0..3 {
        let since_us = now_us();
        let paused = faults::stop_host(host);
        tokio::time::sleep(PAUSE).await;
        paused.undo();
        client.wait_for_writes("pause", since_us).await?;
    }
    client.expect_failures(0)?;

    let epoch = epoch_of(db).await?;
    let since_us = now_us();
    host.power_off().await?;
    client.wait_for_writes("host lost", since_us).await?;
    db.wait_for_failover_after(epoch).await?;
    faults::heal(db.cluster).await?;
    db.wait_until_healthy(&primary.name_any()).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;

    let primary = db.primary().await?;
    let epoch = epoch_of(db).await?;
    let since_us = now_us();
    let stopped = faults::stop_container(db.cluster, &primary, NODE_CONTAINER)?;
    client.wait_for_writes("primary stopped", since_us).await?;
    db.wait_for_failover_after(epoch).await?;
    stopped.undo();
    db.wait_until_healthy(&primary.name_any()).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;

    let failures = client.failures().len();
    let since_us = now_us();
    let epoch = epoch_of(db).await?;
    db.request_switchover(SWITCHOVER_ANY, epoch).await?;
    db.wait_for_failover_after(epoch).await?;
    // The old primary forwards requests for 4 s, and then closes its connections.
    client.wait_for_writes_after(now_us() + 5_000_000).await?;
    client.wait_for_writes("switchover", since_us).await?;
    match db.interface {
        // One request may arrive just as the primary steps down.
        Interface::Etcd => client.expect_failures(failures + 1),
        Interface::Zeo => Ok(()),
    }
}

async fn epoch_of(db: &Database<'_>) -> Result<i64> {
    Ok(db.status().await?.epoch.unwrap_or(0))
}

/// Runs the manual's pod on another host than the primary.
async fn start_pod(db: &Database<'_>) -> Result<Pod> {
    let host = host_of(db.cluster, &db.replica().await?)?.node();
    let placement = format!("  namespace: {}\nspec:\n  nodeName: {host}\n", db.namespace);
    let manifest = example("relay.md", "As a sidecar")?
        .replace(
            "REGISTRY/standby-node:0.5.0",
            &format!("standby-node:{TAG}"),
        )
        .replace("YOUR_IMAGE", "docker.io/local/pause:1")
        .replace(":2379", &format!(":{}", db.interface.read_write_port()))
        .replacen("spec:\n", &placement, 1);
    let api = &db.cluster.api;
    let restricted = "pod-security.kubernetes.io/enforce=restricted";
    api.kubectl(&[
        "label",
        "--overwrite",
        "namespace",
        &db.namespace,
        restricted,
    ])
    .await?;
    api.apply_text(&manifest).await?;
    let ready = |pod: &Pod| {
        let ready = is_ready(pod).then(|| pod.clone());
        ready.ok_or_else(|| format!("{:?}", pod.status))
    };
    let key = (db.namespace.as_str(), "app");
    api.wait_for("the pod", key, CLUSTER_READY_TIMEOUT, ready)
        .await
}

/// The writer, in the pod's network namespace.
struct Client {
    log: PathBuf,
    _process: Child,
    _files: Application,
}

impl Client {
    async fn start(db: &Database<'_>, pod: &Pod) -> Result<Self> {
        let (interface, venv) = match db.interface {
            Interface::Etcd => ("etcd", python_clients()?),
            Interface::Zeo => ("zeo", Venv::zeo().map_err(Error::file("install", "ZEO"))?),
        };
        let files = Application::new(db).await?;
        let pid = faults::container_processes(db.cluster, pod, "app")?[0];
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net=/proc/{pid}/ns/net"))
            .arg(venv.bin("python"))
            .arg(repository().join("e2e/python/sidecar_client.py"))
            .args([interface, &db.interface.read_write_port().to_string()])
            .arg(files.directory())
            // gRPC would use the machine's proxy.
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
            .kill_on_drop(true);
        let log = files.directory().join("client.log");
        Ok(Self {
            _process: spawn_logged(&mut command, &log)?,
            log,
            _files: files,
        })
    }

    fn lines(&self, prefix: &str) -> Vec<String> {
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines = log.lines().filter_map(|line| line.strip_prefix(prefix));
        lines.map(str::to_owned).collect()
    }

    fn acknowledgements_after(&self, since_us: i64) -> Vec<i64> {
        let lines = self.lines("ok ");
        let times = lines.iter().filter_map(|time| time.parse().ok());
        times.filter(|time| *time > since_us).collect()
    }

    fn failures(&self) -> Vec<String> {
        self.lines("failed ")
    }

    fn expect_failures(&self, at_most: usize) -> Result<()> {
        let failures = self.failures();
        ensure(failures.len() <= at_most, || {
            format!("more than {at_most} requests failed: {failures:?}")
        })
    }

    async fn wait_for_writes_after(&self, since_us: i64) -> Result<()> {
        poll_until("writes through the relay", FAILOVER_TIMEOUT, async || {
            let is_writing = self.acknowledgements_after(since_us).len() >= WRITES;
            is_writing.then_some(()).ok_or_else(|| tail(&self.log))
        })
        .await
    }

    /// Waits for further writes, and prints the longest pause since `since_us`.
    async fn wait_for_writes(&self, title: &str, since_us: i64) -> Result<()> {
        self.wait_for_writes_after(now_us()).await?;
        let mut times = self.acknowledgements_after(since_us);
        times.insert(0, since_us);
        let longest = times.windows(2).map(|pair| pair[1] - pair[0]).max();
        let gap_ms = longest.unwrap_or(0) / 1_000;
        let failures = self.failures().len();
        eprintln!("{title}: writes paused for {gap_ms} ms; {failures} failed requests so far");
        Ok(())
    }
}
