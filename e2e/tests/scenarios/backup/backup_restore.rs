//! The manual's way out of a disaster: the primary fails during a base backup, data is destroyed by
//! mistake, the namespace is deleted, and the cluster is restored to just before the mistake.

use std::time::Duration;

use etcd_client::DeleteOptions;
use jiff::Timestamp;
use standby_api::OrderOutcome;
use standby_e2e::database::{Database, NODE_CONTAINER};
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::faults;
use standby_e2e::interface::Interface;
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT};
use standby_e2e::load::records::{RecordClient, Records, position};
use standby_workload::Target;
use standby_zeo_protocol::Oid;

use crate::runner::TestEnv;
use crate::support::backups::{self, Store, existing, plugin};

/// Together, these make a base backup last several seconds.
const LARGE_RECORDS: usize = 64;
const ARCHIVER_MILLICORES: u64 = 30;
/// The log has a timestamp every 100 ms, so a target must be later than that after the last write.
const CLOCK_MARGIN: Duration = Duration::from_millis(300);

pub async fn run(env: &TestEnv) -> Result<()> {
    let store = Store::start(env).await?;
    let file = store.save("db.yaml", &env.interface.select_in(&store.sample()))?;
    let db = env.database_with(&store.sample()).await?;
    backups::wait_until_archiving(&db).await?;
    let mut records = Records::new(512 << 10);
    let target = db.target().await?;
    records.write(&target, LARGE_RECORDS).await?;
    records.record_bytes = 200;
    fail_over_during_base_backup(env, &db).await?;
    let written = records.write(&target, 50).await?;
    plugin(env, "backup db --verify --wait --timeout 4m").await?;

    records.write(&target, 50).await?;
    let mark = position(&target).await?;
    tokio::time::sleep(CLOCK_MARGIN).await;
    let before_mistake = Timestamp::now();
    destroy(&target, &written).await?;
    let later = records.write(&target, 1).await?;
    records.forget(&later);
    let source = backups::wait_until_restorable(&db).await?.cluster_id;
    plugin(env, "backups db").await?;

    // This deletes the namespace and its volumes, and creates it again.
    env.cluster.api.namespace(&env.namespace).await?;
    backups::create_secrets(env).await?;
    let restore = format!("--from-file {file} --apply --wait --timeout 4m");
    plugin(
        env,
        &format!("restore db {restore} --time {before_mistake}"),
    )
    .await?;
    expect_state(&db, &records, later[0]).await?;
    let restored_from = db.status().await?.restored_from;
    ensure(restored_from.as_ref() == Some(&source), || {
        format!("restored from {restored_from:?} instead of {source}")
    })?;
    let jumped = position(&db.target().await?).await?;
    ensure(
        env.interface == Interface::Zeo || jumped > mark << 1,
        || format!("the revision went from {mark} to {jumped}, so old watchers would resume"),
    )?;

    let to_mark = match env.interface {
        Interface::Etcd => format!("--revision {mark} --keep-revisions"),
        Interface::Zeo => format!("--tid {mark:#x}"),
    };
    let line = format!("restore past {restore} --cluster-id {source} {to_mark}");
    plugin(env, &line).await?;
    expect_state(&existing(env, "past"), &records, later[0]).await?;
    env.cluster
        .api
        .shell(&env.namespace, "kubectl delete sbc past")
        .await?;

    newer_data_survives_the_restored_volume(&db, &mut records).await?;
    backups::wait_until_archiving(&db).await
}

async fn fail_over_during_base_backup(env: &TestEnv, db: &Database<'_>) -> Result<()> {
    let archiver = db.pod("db-backup").await?;
    let primary = db.primary().await?;
    let epoch = db.status().await?.epoch.unwrap_or_default();
    let slow = faults::starve(&env.cluster, &archiver, "backup", ARCHIVER_MILLICORES)?;
    plugin(env, "backup db").await?;
    let wait_for_request = async |outcome: OrderOutcome, start: &str| {
        let what = format!("the request to be {outcome:?}");
        db.wait_for_status(&what, FAILOVER_TIMEOUT * 2, |status| {
            match status.orders.iter().find(|row| row.order == "backup") {
                Some(row) if row.outcome == outcome && row.reason.starts_with(start) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await
    };
    wait_for_request(OrderOutcome::Accepted, "uploading").await?;
    faults::kill_container(&env.cluster, &primary, NODE_CONTAINER)?;
    db.wait_for_failover_after(epoch).await?;
    drop(slow);
    wait_for_request(OrderOutcome::Done, "base backup").await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await
}

/// Deletes every key, or overwrites the objects `numbers`.
async fn destroy(target: &Target, numbers: &[u64]) -> Result<()> {
    match RecordClient::writer(target).await? {
        RecordClient::Etcd(mut client) => {
            let everything = DeleteOptions::new().with_all_keys();
            client.delete("", Some(everything)).await?;
        }
        RecordClient::Zeo(mut client) => {
            let wrong = standby_zeo_load::record(std::iter::empty(), 10);
            for number in numbers {
                let current = client.load(Oid(*number)).await?;
                let current = current.ok_or(Error::Unexpected(format!("no object {number}")))?;
                let change = (Oid(*number), current.start, wrong.as_slice());
                client.commit(&[change]).await?;
            }
        }
    }
    Ok(())
}

/// Checks that every node has all of `records`, and not the record `absent`.
async fn expect_state(db: &Database<'_>, records: &Records, absent: u64) -> Result<()> {
    let nodes = db.targets_of_pods().await?;
    ensure(nodes.len() == 3, || format!("nodes: {:?}", nodes.keys()))?;
    for (name, node) in nodes {
        records.expect_copy(&name, &node).await?;
        let found = RecordClient::reader(&node).await?.get(absent).await?;
        ensure(found.is_none(), || {
            format!("{name} has a write from after the target")
        })?;
    }
    Ok(())
}

/// Replaces the volume that was restored into. It must resync, and not be restored again.
async fn newer_data_survives_the_restored_volume(
    db: &Database<'_>,
    records: &mut Records,
) -> Result<()> {
    records.write(&db.target().await?, 10).await?;
    let api = &db.cluster.api;
    let first = db.pod("db-1").await?;
    api.shell(&db.namespace, "kubectl delete pvc db-1 --wait=false")
        .await?;
    db.wait_for_replacement(&first).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    for (name, node) in db.targets_of_pods().await? {
        records.expect_copy(&name, &node).await?;
    }
    let restore = db.pod("db-restore").await;
    ensure(restore.is_err(), || "pod db-restore exists".to_owned())
}
