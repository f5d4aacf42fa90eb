//! With the README's manifest, one client with default settings writes through a killed primary and a
//! silent host. It goes on after the cluster is deleted and applied again, and every write is there.

use std::time::Duration;

use serde_json::{Value, json};
use standby_e2e::database::{Database, NODE_CONTAINER};
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::faults::{self, host_of};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::application::Address;
use standby_e2e::load::default_client::{DefaultClient, Settings};
use standby_workload::{Load, Target, now_us};

use crate::runner::TestEnv;

const README: &str = include_str!("../../../../README.md");
const WRITES: usize = 100;
const SETTINGS: Settings = Settings {
    // The manual's longest deadline.
    deadline: Duration::from_secs(5),
    observe: true,
};

pub async fn run(env: &TestEnv) -> Result<()> {
    let manifest = readme_manifest()?;
    let db = Database::apply(&env.cluster, &env.namespace, manifest).await?;
    db.wait_for_relays().await?;
    let certificates = db.target().await?.tls;
    // The faults strike the first primary and its standby, so the client's host stays up.
    let spared = host_of(db.cluster, &db.replica().await?)?.node();
    let client = DefaultClient::start(&db, Address::Relay, &spared, SETTINGS).await?;
    client.wait_for_acks(WRITES).await?;

    let epoch = db.status().await?.epoch.unwrap_or_default();
    let fault_us = now_us();
    faults::kill_container(db.cluster, &db.primary().await?, NODE_CONTAINER)?;
    db.wait_for_failover_after(epoch).await?;
    client.wait_for_acks(WRITES).await?;
    client.report_gap("primary killed", fault_us)?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;

    let epoch = db.status().await?.epoch.unwrap_or_default();
    let host = host_of(db.cluster, &db.primary().await?)?;
    let fault_us = now_us();
    host.power_off().await?;
    db.wait_for_failover_after(epoch).await?;
    client.wait_for_acks(WRITES).await?;
    client.report_gap("primary's host down", fault_us)?;
    host.power_on().await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;

    let delete = "kubectl delete standbycluster db --timeout=2m 2>&1";
    let printed = env.cluster.api.shell(&env.namespace, delete).await?;
    ensure(printed.contains("delete pvc,secret"), || {
        format!("the deletion did not say what stays: {printed}")
    })?;
    let db = Database::apply(&env.cluster, &env.namespace, manifest).await?;
    db.wait_for_relays().await?;
    client.application.refresh_names(&db).await?;
    client.wait_for_all_clients(now_us()).await?;

    let target = Target {
        tls: certificates,
        ..db.target().await?
    };
    let verdict = client.finish(&target).await?;
    ensure(verdict.is_clean(), || format!("{verdict:?}"))
}

fn readme_manifest() -> Result<&'static str> {
    let after_start = README.split_once("<<YAML\n").map(|(_, rest)| rest);
    let (manifest, _) = after_start
        .and_then(|rest| rest.split_once("YAML\n"))
        .ok_or_else(|| Error::Unexpected("the README has no manifest".to_owned()))?;
    let spec = serde_yaml::from_str::<Value>(manifest)?["spec"].take();
    let is_smallest = spec == json!({"storage": {"size": "20Gi"}, "relay": {}});
    ensure(is_smallest, || format!("the README's spec is {spec}"))?;
    Ok(manifest)
}
