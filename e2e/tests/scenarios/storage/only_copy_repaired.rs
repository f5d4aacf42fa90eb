//! The only node's identity, log and stored view are damaged in turn. The troubleshooting page's
//! commands, run verbatim, bring it back with all its data. Only the view needs an approval.

use standby_e2e::database::{Database, NODE_CONTAINER, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::records::Records;
use standby_e2e::{faults, manual};

use crate::runner::TestEnv;
use crate::support::troubleshooting::{PAGE, approve_promotion, shell};

const SECTION: &str = "The only copy is damaged";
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
    repair(env, &db, "", &["wrote the identity", "without loss"]).await?;
    expect_whole(&db, &mut records).await?;

    faults::flip_bits(cluster, &db.primary().await?, &pvc, faults::VolumeFile::Log).await?;
    repair(env, &db, "", &["rewrote the log", "without loss"]).await?;
    expect_whole(&db, &mut records).await?;

    let pod = db.primary().await?;
    faults::remove_file(cluster, &pod, &pvc, "state")?;
    faults::kill_container(cluster, &pod, NODE_CONTAINER)?;
    let accept = manual::command(PAGE, SECTION, "repair --accept")?;
    repair(env, &db, &accept, &["Nothing was changed", "new volume ID"]).await?;
    approve_promotion(env, &db, "db-1").await?;
    expect_whole(&db, &mut records).await
}

/// Follows the page from the state that it describes, with `more` commands before the wake-up.
async fn repair(env: &TestEnv, db: &Database<'_>, more: &str, expected: &[&str]) -> Result<()> {
    db.wait_for_status("FailoverBlocked", CLUSTER_READY_TIMEOUT, |now| {
        let is_blocked = now
            .conditions
            .iter()
            .any(|it| it.reason == "FailoverBlocked");
        is_blocked
            .then_some(())
            .ok_or_else(|| format!("{:?}: {:?}", now.phase, now.why))
    })
    .await?;
    let steps = manual::examples(PAGE, SECTION)?[..2].concat();
    let wake = manual::command(PAGE, SECTION, "kubectl standby wake")?;
    let output = shell(env, &format!("{steps}{more}\n{wake}")).await?;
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
