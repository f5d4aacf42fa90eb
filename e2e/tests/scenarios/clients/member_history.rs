//! The traffic of etcd's robustness tests runs through the member ports, while primaries are killed,
//! stopped and partitioned, connections lose their packets, a neighbor takes the CPUs, and a host loses
//! power. Its history must be linearizable.

use std::time::Duration;

use kube::ResourceExt;
use standby_api::addresses::MEMBER_PORTS;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::database::{Database, NODE_CONTAINER, manifest};
use standby_e2e::error::Result;
use standby_e2e::failover::{WRITES_AROUND, switch_over_to};
use standby_e2e::faults::{self, host_of};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::checked::CheckedWorkload;
use standby_e2e::load::etcd::robustness::{MIXES, RobustnessLoad};
use standby_workload::Load;

use crate::runner::TestEnv;
use crate::support::relays::{relay_on, wait_for_relay_metric};

pub const TIMEOUT: Duration = Duration::from_mins(10);
/// The traffic has no TLS, so a policy would restrict its clients, and the relay would never step
/// aside. The small CPU request lets the neighbor starve the relay.
const SPEC: &str = "  tls: {client: Disabled}
  networkPolicy: {enabled: false}
  relay: {memberPorts: true, resources: {requests: {cpu: 10m, memory: 8Mi}}}
";

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let db = env.database_with(&(manifest("db") + SPEC)).await?;
    db.wait_for_relays().await?;
    let host = cluster.host(HOSTS[0]);
    let load = RobustnessLoad::on_member_ports(&db, MIXES[0], host).await?;

    load.wait_for_acks(WRITES_AROUND).await?;
    let relay = relay_on(&db, host).await?;
    let primary = db.primary().await?;
    let firewall =
        faults::silence_relayed_connections(cluster, &relay, &primary, MEMBER_PORTS[0]).await?;
    let resets = r#"standby_relay_resets_total{reason="unacknowledged"}"#;
    wait_for_relay_metric(&db, &relay, resets, |count| count > 0).await?;
    firewall.undo();

    let kill = async || faults::kill_container(cluster, &db.primary().await?, NODE_CONTAINER);
    Box::pin(fail_over(&db, &load, kill)).await?;
    let partition = async || {
        let others = [db.standby().await?, db.replica().await?];
        faults::isolate(cluster, &db.primary().await?, &others).await
    };
    Box::pin(fail_over(&db, &load, partition)).await?;
    let stop = async || faults::stop_container(cluster, &db.primary().await?, NODE_CONTAINER);
    Box::pin(fail_over(&db, &load, stop)).await?;
    if host_of(cluster, &db.primary().await?)?.name == host.name {
        switch_over_to(&db, &db.standby().await?.name_any()).await?;
    }
    let power_off = async || host_of(cluster, &db.primary().await?)?.power_off().await;
    Box::pin(fail_over(&db, &load, power_off)).await?;

    // This comes last, because the relay returns only to a host with idle CPU, which the load may not leave.
    let neighbor = faults::busy_neighbor(host)?;
    wait_for_relay_metric(&db, &relay, "standby_relay_connections", |count| count == 0).await?;
    load.wait_for_acks(WRITES_AROUND).await?;
    neighbor.undo();
    Box::new(load).finish_clean(&env.namespace).await.map(drop)
}

/// Injects `fault` until another primary has acknowledged writes, and waits for the old one's return.
async fn fail_over<Guard>(
    db: &Database<'_>,
    load: &RobustnessLoad,
    fault: impl AsyncFnOnce() -> Result<Guard>,
) -> Result<()> {
    load.wait_for_acks(WRITES_AROUND).await?;
    let epoch = db.status().await?.epoch.unwrap_or(0);
    let guard = fault().await?;
    let failover = db.wait_for_failover_after(epoch).await?;
    load.wait_for_acks(WRITES_AROUND).await?;
    drop(guard);
    faults::heal(db.cluster).await?;
    db.wait_until_healthy(&failover.from).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await
}
