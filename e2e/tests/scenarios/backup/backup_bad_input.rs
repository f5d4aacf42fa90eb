//! Backups are added to a running cluster. Each mistake in their settings, a silent archiver, and
//! each restore that cannot succeed shows in a condition that names the cause.

use kube::ResourceExt;
use serde_json::{Value, json};
use standby_api::backup::{CONDITION_BACKED_UP, CONDITION_RESTORED};
use standby_api::reasons::BackupReason as Reason;
use standby_e2e::command::poll_until;
use standby_e2e::database::Database;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT};
use standby_e2e::load::records::Records;
use standby_e2e::plugin::Plugin;
use standby_e2e::s3::ACCESS_KEY;

use crate::runner::TestEnv;
use crate::support::backups::{self, KEY, Store, existing, plugin, wait_for};

pub async fn run(env: &TestEnv) -> Result<()> {
    let store = Store::start(env).await?;
    let sample = store.small_sample();
    let backup = serde_yaml::from_str::<Value>(&sample)?["spec"]["backup"].take();
    let (without_backup, _) = sample.split_once("  backup:\n").unwrap_or_default();
    let db = env.database_with(without_backup).await?;
    let node = db.pod("db-1").await?.uid();
    let mut records = Records::new(100);
    records.write(&db.target().await?, 10).await?;
    let wrong_secrets = format!(
        "kubectl create secret generic wrong --from-literal=AWS_ACCESS_KEY_ID={ACCESS_KEY} \
         --from-literal=AWS_SECRET_ACCESS_KEY=wrong\n\
         kubectl create secret generic other-keys --from-literal=k1={}",
        "77".repeat(32)
    );
    let api = &env.cluster.api;
    api.shell(&env.namespace, &wrong_secrets).await?;

    for (field, value, reason) in [
        (
            "credentialsSecret",
            json!({"name": "none"}),
            Reason::InvalidConfiguration,
        ),
        (
            "credentialsSecret",
            json!({"name": "wrong"}),
            Reason::AccessDenied,
        ),
        ("url", json!("s3://no-such-bucket"), Reason::BucketNotFound),
    ] {
        let mut mistaken = backup.clone();
        mistaken["store"][field] = value;
        db.patch_spec(&json!({"backup": mistaken})).await?;
        wait_for(&db, CONDITION_BACKED_UP, reason).await?;
        db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
        records.write(&db.target().await?, 10).await?;
    }
    db.patch_spec(&json!({"backup": backup})).await?;
    backups::wait_until_archiving(&db).await?;

    let archiver = db.pod("db-backup").await?;
    let stopped = faults::stop_container(&env.cluster, &archiver, "backup")?;
    wait_for(&db, CONDITION_BACKED_UP, Reason::ArchiverUnavailable).await?;
    drop(stopped);
    backups::wait_until_archiving(&db).await?;
    backups::wait_until_restorable(&db).await?;

    target_outside_the_archive(env).await?;
    wrong_key(env, &records).await?;

    db.patch_spec(&json!({"backup": null})).await?;
    poll_until("the archiver to go", FAILOVER_TIMEOUT, async || {
        match db.pod("db-backup").await {
            Ok(_) => Err("it exists".to_owned()),
            Err(_) => Ok(()),
        }
    })
    .await?;
    let now = db.pod("db-1").await?.uid();
    ensure(now == node, || "spec.backup restarted the node".to_owned())
}

async fn target_outside_the_archive(env: &TestEnv) -> Result<()> {
    let restore = "restore early --from db --time 2001-01-01T00:00:00Z";
    let line = format!("{restore} --apply -n {}", env.namespace);
    let arguments: Vec<&str> = line.split(' ').collect();
    let output = Plugin::of(&env.cluster)?.run(&arguments).await?;
    let names_cause = output.stderr.contains("do not have the time");
    ensure(output.code == 4 && names_cause, || format!("{output:?}"))?;
    // A manifest that is only printed is not checked, so the restore itself must refuse the time.
    let manifest = plugin(env, restore).await?;
    env.cluster.api.apply_text(&manifest).await?;
    let early = existing(env, "early");
    let message = wait_for(&early, CONDITION_RESTORED, Reason::TargetOutOfRange).await?;
    let year = jiff::Timestamp::now().strftime("%Y-").to_string();
    ensure(message.contains(&year), || {
        format!("the restorable range is not in {message:?}")
    })?;
    expect_no_node(&early).await?;
    let removed = early.patch_spec(&json!({"bootstrap": null})).await;
    let is_refused = |error: &_| format!("{error:?}").contains("bootstrap can be removed only");
    ensure(removed.as_ref().is_err_and(is_refused), || {
        format!("removing spec.bootstrap gave {removed:?}")
    })
}

/// The restore fails with a wrong key, survives the loss of its volume, and succeeds once the
/// Secret is corrected.
async fn wrong_key(env: &TestEnv, records: &Records) -> Result<()> {
    let manifest = plugin(env, "restore copy --from db").await?;
    let api = &env.cluster.api;
    api.apply_text(&manifest.replace("backup-keys", "other-keys"))
        .await?;
    let copy = existing(env, "copy");
    wait_for(&copy, CONDITION_RESTORED, Reason::WrongKey).await?;
    wait_for(&copy, "Stalled", Reason::RestoreFailed).await?;
    expect_no_node(&copy).await?;
    let commands = format!(
        "kubectl delete secret other-keys\n\
         kubectl create secret generic other-keys --from-literal=k1={KEY}\n\
         kubectl delete pvc copy-1 --wait=false"
    );
    api.shell(&env.namespace, &commands).await?;
    copy.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    records.expect_copy("copy", &copy.target().await?).await
}

async fn expect_no_node(db: &Database<'_>) -> Result<()> {
    let status = db.status().await?;
    let mut conditions = status.conditions.iter();
    let is_ready =
        conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True");
    let is_idle = status.replicas == 0 && status.epoch.is_none();
    ensure(is_idle && !is_ready, || {
        format!("a failed restore started the cluster: {status:?}")
    })
}
