//! The scratch copies of `rewind --time`: previews share one, and none stays, even if the plugin is
//! interrupted or lost. After a re-creation, the rewind reads the backup of the cluster's predecessor.

use std::time::Duration;

use etcd_client::{DeleteOptions, ResponseHeader};
use jiff::Timestamp;
use standby_e2e::database::Database;
use standby_e2e::error::{Result, ensure};
use standby_e2e::load::records::Records;
use standby_e2e::plugin::Plugin;

use crate::runner::TestEnv;
use crate::support::backups::{self, Store, plugin, wait_until_no_copy_is_left};

const COPY_EXISTS: &str = "for attempt in $(seq 90); do
  kubectl get sbc --output name | grep /db-rewind- && exit 0
  sleep 0.2
done; exit 1";

pub async fn run(env: &TestEnv) -> Result<()> {
    let shell = async |command: &str| env.cluster.api.shell(&env.namespace, command).await;
    let store = Store::start(env).await?;
    let manifest = store.small_sample();
    let db = env.database_with(&manifest).await?;
    backups::wait_until_archiving(&db).await?;
    let mut records = Records::new(100);
    records.write(&db.target().await?, 20).await?;
    let time = backups::time_between_writes().await;
    let preview = format!("rewind db --all --time {time}");
    delete_with_history(&db).await?;
    interrupt(env, &preview).await?;
    wait_until_no_copy_is_left(env).await?;
    plugin(env, &preview).await?;
    let uids = "kubectl get sbc --selector standby.dev/scratch --output jsonpath={..metadata.uid}";
    let first = shell(uids).await?;
    plugin(env, &preview).await?;
    let second = shell(uids).await?;
    ensure(!first.is_empty() && first == second, || {
        format!("the previews used the copies {first:?} and {second:?}")
    })?;

    // Without the plugin, the operator deletes a copy when it expires.
    let restore = "restore look --from db --scratch --apply --wait --timeout 4m";
    plugin(env, restore).await?;
    let soon = Timestamp::now() + Duration::from_secs(3);
    let expiry = format!("--overwrite standby.dev/expires-at={soon}");
    shell(&format!(
        "kubectl annotate sbc --selector standby.dev/scratch {expiry}"
    ))
    .await?;
    wait_until_no_copy_is_left(env).await?;

    Box::pin(recreate(env, &db, &store, &manifest)).await?;
    let file = store.directory.path().join("undo");
    let (namespace, file) = (&env.namespace, file.display());
    let apply = format!("{preview} --apply --cluster {namespace}/db --file {file} --timeout 4m");
    plugin(env, &apply).await?;
    records.expect_copy("db-rw", &db.target().await?).await?;
    wait_until_no_copy_is_left(env).await
}

async fn delete_with_history(db: &Database<'_>) -> Result<()> {
    let mut client = db.target().await?.long_timeout_client().await?;
    let all = DeleteOptions::new().with_all_keys();
    let deleted = client.delete("", Some(all)).await?;
    let revision = deleted.header().map_or(0, ResponseHeader::revision);
    client.compact(revision, None).await?;
    Ok(())
}

/// Runs the plugin until it has created its copy, and then presses Ctrl-C.
async fn interrupt(env: &TestEnv, line: &str) -> Result<()> {
    let line = format!("{line} -n {}", env.namespace);
    let mut command = Plugin::of(&env.cluster)?.command(&Vec::from_iter(line.split(' ')));
    let mut process = command.kill_on_drop(true).spawn()?;
    let pid = process.id().expect("it has not been awaited");
    let api = &env.cluster.api;
    api.shell(&env.namespace, COPY_EXISTS).await?;
    api.shell(&env.namespace, &format!("kill -INT {pid}"))
        .await?;
    let status = process.wait().await?;
    ensure(status.code() == Some(1), || format!("the plugin {status}"))
}

/// Deletes the cluster with its volumes, and restores it from its manifest, which must remain its owner.
async fn recreate(env: &TestEnv, db: &Database<'_>, store: &Store, manifest: &str) -> Result<()> {
    let shell = async |command: &str| env.cluster.api.shell(&env.namespace, command).await;
    let earlier = backups::wait_until_restorable(db).await?.cluster_id;
    shell("kubectl delete sbc db && kubectl delete pvc --selector standby.dev/cluster=db").await?;
    let file = store.save("db.yaml", manifest)?;
    plugin(
        env,
        &format!("restore db --from-file {file} --apply --wait --timeout 4m"),
    )
    .await?;
    let changed = store.save("db.yaml", &manifest.replace("168h", "240h"))?;
    shell(&format!("kubectl apply --server-side --filename {changed}")).await?;
    shell(&format!("kubectl diff --server-side --filename {changed}")).await?;

    db.wait_for_status("the predecessor", backups::TIMEOUT, |status| {
        let backup = status.backup.clone().unwrap_or_default();
        let is_listed = backup
            .predecessors
            .iter()
            .any(|row| row.cluster_id == earlier);
        is_listed.then_some(()).ok_or_else(|| format!("{backup:?}"))
    })
    .await?;
    backups::wait_until_restorable(db).await?;
    let unowned = plugin(env, "backups db --unowned").await?;
    let archives = Vec::from_iter(unowned.lines().filter(|line| line.starts_with("db")));
    let is_only = matches!(archives[..], [only] if only.starts_with(&format!("db/{earlier} ")));
    ensure(is_only, || unowned.clone())
}
