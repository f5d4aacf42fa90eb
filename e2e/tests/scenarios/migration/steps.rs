//! The steps of a move from a running etcd.

use serde_json::json;
use standby_api::backup::CONDITION_RESTORED;
use standby_api::names::{CONDITION_READY, CONDITION_SAFE};
use standby_api::reasons::{BackupReason, ConditionReason};
use standby_e2e::database::{Database, manifest};
use standby_e2e::error::{Error, Result};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::plugin::Plugin;

use super::source::{NAMES, SECRET, Source};
use crate::runner::TestEnv;
use crate::support::backups::wait_for;

/// The lines of a spec with which etcd's clients need no new certificates.
pub fn etcd_certificates() -> String {
    let tls = json!({"serverSecret": {"name": SECRET}, "clientCASecret": {"name": SECRET, "key": "ca.crt"}});
    format!("  tls: {tls}\n")
}

/// Creates `db` with the additional lines `spec`, and waits until it follows etcd.
pub async fn follow<'a>(env: &'a TestEnv, source: &Source, spec: &str) -> Result<Database<'a>> {
    let bootstrap = json!({"etcd": source.spec(true)});
    let text = format!("{}{spec}  bootstrap: {bootstrap}\n", manifest("db"));
    let db = Database::submit(&env.cluster, &env.namespace, &text).await?;
    wait_until_following(&db, source).await?;
    Ok(db)
}

/// Waits until the cluster has what etcd has now, and could fail over.
pub async fn wait_until_following(db: &Database<'_>, source: &Source) -> Result<()> {
    wait_for(db, CONDITION_RESTORED, BackupReason::Mirroring).await?;
    let wanted = source.revision().await?;
    db.wait_for_status(
        "the mirror and the nodes",
        CLUSTER_READY_TIMEOUT,
        |status| {
            let mirror = status.mirror.clone().unwrap_or_default();
            let healthy = status.ready_replicas;
            let is_current = mirror.revision >= Some(wanted) && mirror.lag_ms.is_some();
            let observed = format!("{healthy} healthy nodes; etcd had {wanted}; {mirror:?}");
            (is_current && healthy == 3).then_some(()).ok_or(observed)
        },
    )
    .await?;
    db.wait_for_condition(CONDITION_SAFE, ConditionReason::CanFailOver)
        .await?;
    db.wait_for_reason(CONDITION_READY, BackupReason::Mirroring.as_str())
        .await
}

/// Like a change in DNS, this takes effect when the connections to etcd end.
pub async fn redirect_names(db: &Database<'_>, source: &Source) -> Result<()> {
    let address = db.service_address("ha").await?;
    let names = NAMES.join(" ");
    let file = source.application.directory().join("hosts");
    let hosts = format!("127.0.0.1 localhost\n{address} {names}\n");
    std::fs::write(&file, hosts).map_err(Error::file("write", &file))
}

pub async fn cutover(db: &Database<'_>, flags: &[&str]) -> Result<()> {
    let verb = ["cutover", &db.name, "-n", &db.namespace, "--timeout=90s"];
    let printed = Plugin::of(db.cluster)?
        .text(&[&verb, flags].concat())
        .await?;
    eprintln!(
        "       {}: {}",
        flags[0],
        printed.trim().replace('\n', ". ")
    );
    Ok(())
}
