//! A client with default settings writes from the labeled pod of `docs/relay.md`, and no relay runs
//! on any host. It leaves a silent host and a stopped primary, and loses no request to jitter, pauses
//! or, with etcd, a switchover.

use std::time::Duration;

use kube::ResourceExt;
use kube::api::ListParams;
use standby_api::names::{LABEL_RELAY_FOR, SWITCHOVER_ANY};
use standby_e2e::database::{Database, NODE_CONTAINER, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::{self, Delay, host_of};
use standby_e2e::interface::Interface;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_workload::now_us;

use crate::runner::TestEnv;
use crate::support::relay_client::RelayClient;
use crate::support::relays::{labeled_pod, ready_pod};

/// Includes the installation of the Python clients on first use.
pub const TIMEOUT: Duration = Duration::from_mins(10);
const JITTER: Delay = Delay {
    min: Duration::ZERO,
    max: Duration::from_millis(300),
};
const PAUSE: Duration = Duration::from_millis(500);
const HOST_LOSS_PAUSE_MAX: Duration = Duration::from_secs(2);
/// A former primary has closed all its connections by then.
const LINGER: Duration = Duration::from_secs(5);

pub async fn run(env: &TestEnv) -> Result<()> {
    let relay = format!(
        "  relay: {{mode: Sidecar, memberPorts: {}}}\n",
        env.member_ports
    );
    let db = env.database_with(&(manifest("db") + &relay)).await?;
    let api = &env.cluster.api;
    let namespace = &env.namespace;
    let pod = labeled_pod(namespace, host_of(db.cluster, &db.replica().await?)?)?;
    let start = format!(
        "kubectl label --overwrite namespace {namespace} pod-security.kubernetes.io/enforce=restricted
        echo '{pod}' | kubectl create -f -"
    );
    api.shell(namespace, &start).await?;
    let pod = ready_pod(&db, &ListParams::default().labels(LABEL_RELAY_FOR)).await?;
    let daemon_sets = api
        .shell(namespace, "kubectl get daemonsets -o name")
        .await?;
    ensure(daemon_sets.trim().is_empty(), || {
        format!("{daemon_sets} exists")
    })?;

    let client = RelayClient::in_pod(&db, &pod).await?;
    let result = inject_faults(&db, &client).await;
    eprintln!(
        "{}",
        api.shell(namespace, "kubectl logs app -c standby-relay")
            .await?
    );
    result?;
    client.finish(&db).await
}

async fn inject_faults(db: &Database<'_>, client: &RelayClient) -> Result<()> {
    let primary = db.primary().await?;
    let host = host_of(db.cluster, &primary)?;
    let jitter = faults::delay_packets(db.cluster, host.name, JITTER).await?;
    client.wait_for_writes().await?;
    jitter.undo();
    for _ in 0..3 {
        let since_us = now_us();
        let paused = faults::stop_host(host);
        tokio::time::sleep(PAUSE).await;
        paused.undo();
        client.pause_since("pause", since_us).await?;
    }
    client.expect_failures(0)?;

    let epoch = epoch_of(db).await?;
    let power_off = async || host.power_off().await;
    client
        .expect_pause_below(HOST_LOSS_PAUSE_MAX, "host lost", power_off)
        .await?;
    db.wait_for_failover_after(epoch).await?;
    faults::heal(db.cluster).await?;
    db.wait_until_healthy(&primary.name_any()).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;

    let primary = db.primary().await?;
    let epoch = epoch_of(db).await?;
    let since_us = now_us();
    let stopped = faults::stop_container(db.cluster, &primary, NODE_CONTAINER)?;
    client.pause_since("primary stopped", since_us).await?;
    db.wait_for_failover_after(epoch).await?;
    stopped.undo();
    db.wait_until_healthy(&primary.name_any()).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;

    let failures = client.failures().len();
    let since_us = now_us();
    let epoch = epoch_of(db).await?;
    db.request_switchover(SWITCHOVER_ANY, epoch).await?;
    db.wait_for_failover_after(epoch).await?;
    tokio::time::sleep(LINGER).await;
    client.pause_since("switchover", since_us).await?;
    match db.interface {
        // One request may arrive just as the primary steps down.
        Interface::Etcd => client.expect_failures(failures + 1),
        Interface::Zeo => Ok(()),
    }
}

async fn epoch_of(db: &Database<'_>) -> Result<i64> {
    Ok(db.status().await?.epoch.unwrap_or(0))
}
