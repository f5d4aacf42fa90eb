//! A cluster copies a running etcd, and another copies that cluster. Wrong credentials, and a source
//! that is compacted, too large or unreachable, are named in `Restored` and never lead to `Ready`.

use serde_json::{Value, json};
use standby_api::backup::CONDITION_RESTORED;
use standby_api::names::{CONDITION_READY, CONDITION_STALLED};
use standby_api::reasons::BackupReason;
use standby_e2e::database::{Database, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::plugin::Plugin;
use standby_testkit::Ca;

use super::source::{Source, store_secret, wait_until_mirror_is_gone};
use crate::runner::TestEnv;
use crate::support::backups::wait_for;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut source = Source::create(env).await?;
    write(&source, 100, 10).await?;
    Box::pin(copy_with_corrected_credentials(env, &source)).await?;
    Box::pin(fall_behind_compaction(env, &source)).await?;

    write(&source, 20, 1 << 20).await?;
    let small = submit(env, "small", &source.spec(false), "  etcd: {quota: 16Mi}\n").await?;
    expect_failure(&small, BackupReason::SourceExceedsQuota).await?;
    source.kill().await?;
    let late = submit(env, "late", &source.spec(false), "").await?;
    expect_failure(&late, BackupReason::SourceUnreachable).await
}

async fn copy_with_corrected_credentials(env: &TestEnv, source: &Source) -> Result<()> {
    let mut wrong = source.tls.clone();
    (wrong.certificate, wrong.key) = Ca::new("other").issue(1, "client", &["client"]);
    store_secret(env, "credentials", &wrong).await?;
    let mut spec = source.spec(false);
    spec["credentialsSecret"]["name"] = json!("credentials");
    let db = submit(env, "db", &spec, "").await?;
    expect_failure(&db, BackupReason::SourceAccessDenied).await?;

    store_secret(env, "credentials", &source.tls).await?;
    // The kubelet would take a minute or two to update the files and to try again.
    let delete = ["delete", "pod", "db-restore", "--now", "-n", &env.namespace];
    env.cluster.api.kubectl(&delete).await?;
    Box::pin(expect_copy(&db, source)).await?;

    spec["endpoints"] = json!(["https://db-rw:2379"]);
    spec["credentialsSecret"]["name"] = json!("db-client-tls");
    Box::pin(expect_copy(&submit(env, "clone", &spec, "").await?, source)).await
}

async fn fall_behind_compaction(env: &TestEnv, source: &Source) -> Result<()> {
    let db = submit(env, "behind", &source.spec(true), "").await?;
    wait_for(&db, CONDITION_RESTORED, BackupReason::Mirroring).await?;
    db.patch_spec(&json!({"hibernated": true})).await?;
    wait_until_mirror_is_gone(&db).await?;
    write(source, 10, 10).await?;
    let revision = source.revision().await?;
    source.client().await?.compact(revision, None).await?;
    db.patch_spec(&json!({"hibernated": false})).await?;
    expect_failure(&db, BackupReason::SourceCompacted).await?;

    let cutover = [
        "cutover",
        "behind",
        "--yes",
        "--timeout=90s",
        "-n",
        &env.namespace,
    ];
    let output = Plugin::of(&env.cluster)?.run(&cutover).await?;
    ensure(
        output.code == 4 && output.stderr.contains("SourceCompacted"),
        || format!("the cutover was not refused: {output:?}"),
    )?;
    write(source, 1, 10).await
}

async fn write(source: &Source, keys: usize, bytes: usize) -> Result<()> {
    let mut client = source.client().await?;
    for number in 0..keys {
        client
            .put(format!("key/{number}"), vec![b'x'; bytes], None)
            .await?;
    }
    Ok(())
}

/// Creates a cluster of one node. `more` is appended to its spec.
async fn submit<'a>(
    env: &'a TestEnv,
    name: &str,
    etcd: &Value,
    more: &str,
) -> Result<Database<'a>> {
    let single = manifest(name).replace("instances: 3", "instances: 1\n  durability: Available");
    let text = format!("{single}  bootstrap: {{etcd: {etcd}}}\n{more}");
    Database::submit(&env.cluster, &env.namespace, &text).await
}

async fn expect_copy(db: &Database<'_>, source: &Source) -> Result<()> {
    wait_for(db, CONDITION_RESTORED, BackupReason::Restored).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    let target = db.target().await?;
    // kube-proxy may not have the endpoint yet.
    standby_workload::revision(&target).await?;
    source
        .compare(&mut target.long_timeout_client().await?)
        .await
}

async fn expect_failure(db: &Database<'_>, reason: BackupReason) -> Result<()> {
    wait_for(db, CONDITION_RESTORED, reason).await?;
    db.wait_for_reason(CONDITION_STALLED, BackupReason::RestoreFailed.as_str())
        .await?;
    let mut conditions = db.status().await?.conditions.into_iter();
    ensure(
        conditions
            .any(|condition| condition.type_ == CONDITION_READY && condition.status == "False"),
        || format!("{} is Ready in spite of {reason}", db.name),
    )
}
