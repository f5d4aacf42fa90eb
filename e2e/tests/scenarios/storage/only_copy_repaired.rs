//! The only node's identity, log and stored view are damaged in turn. The troubleshooting page's
//! commands, run verbatim, bring it back with all its data. Only the view needs an approval.

use standby_e2e::database::{Database, NODE_CONTAINER, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::records::Records;
use standby_e2e::{faults, manual};

use crate::runner::TestEnv;
use crate::support::troubleshooting::{
    ONLY_COPY, PAGE, approve_promotion, expect_refusal, salvage_command, shell,
};

/// A clean shutdown checkpoints the state.
const CHECKPOINT: &str = "kubectl standby hibernate db
kubectl wait --for=delete pod/db-1 --timeout=2m
kubectl standby wake db";
const RECORD_BYTES: usize = 1024;
/// Most are written first, so that the middle of the log is older than the state.
const FIRST_RECORDS: usize = 100;
const LATER_RECORDS: usize = 5;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let text = manifest("db").replace("instances: 3", "instances: 1\n  durability: Available");
    let db = env.database_with(&text).await?;
    let mut records = Records::new(RECORD_BYTES);
    records.write(&db.target().await?, FIRST_RECORDS).await?;
    shell(env, CHECKPOINT).await?;
    expect_whole(&db, &mut records).await?;

    let pod = db.primary().await?;
    let pvc = db.pvc(&pod).await?;
    faults::damage_file(cluster, &pod, &pvc, "identity")?;
    faults::kill_container(cluster, &pod, NODE_CONTAINER)?;
    let lossless = salvage_command()?;
    hibernate_when_blocked(env, &db).await?;
    salvage_and_wake(env, &lossless, &["wrote the identity", "without loss"]).await?;
    expect_whole(&db, &mut records).await?;

    faults::flip_bits(cluster, &db.primary().await?, &pvc, faults::VolumeFile::Log).await?;
    hibernate_when_blocked(env, &db).await?;
    salvage_and_wake(env, &lossless, &["rewrote the log", "without loss"]).await?;
    expect_whole(&db, &mut records).await?;

    let pod = db.primary().await?;
    faults::remove_file(cluster, &pod, &pvc, "state")?;
    faults::kill_container(cluster, &pod, NODE_CONTAINER)?;
    hibernate_when_blocked(env, &db).await?;
    expect_refusal(env, &lossless, "Nothing was changed").await?;
    let lossy = manual::command(PAGE, ONLY_COPY, "sh salvage.sh db-1 --accept-data-loss")?;
    salvage_and_wake(env, &lossy, &["new volume ID"]).await?;
    approve_promotion(env, &db, "db-1").await?;
    expect_whole(&db, &mut records).await
}

/// Waits for the state that the page describes, and takes its first step.
async fn hibernate_when_blocked(env: &TestEnv, db: &Database<'_>) -> Result<()> {
    db.wait_for_status("FailoverBlocked", CLUSTER_READY_TIMEOUT, |now| {
        let is_blocked = now
            .conditions
            .iter()
            .any(|condition| condition.reason == "FailoverBlocked");
        is_blocked
            .then_some(())
            .ok_or_else(|| format!("{:?}: {:?}", now.phase, now.why))
    })
    .await?;
    let hibernate = manual::command(PAGE, ONLY_COPY, "kubectl standby hibernate")?;
    shell(env, &hibernate).await.map(drop)
}

/// Runs `salvage`, wakes the cluster, and checks that the report has the `expected` texts.
async fn salvage_and_wake(env: &TestEnv, salvage: &str, expected: &[&str]) -> Result<()> {
    let wake = manual::command(PAGE, ONLY_COPY, "kubectl standby wake")?;
    let output = shell(env, &format!("{salvage}\n{wake}")).await?;
    ensure(expected.iter().all(|text| output.contains(text)), || {
        format!("expected {expected:?} in: {output}")
    })
}

async fn expect_whole(db: &Database<'_>, records: &mut Records) -> Result<()> {
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    records.write(&db.target().await?, LATER_RECORDS).await?;
    records
        .expect_copy("db-1", &db.targets_of_pods().await?["db-1"])
        .await
}
