//! A `Data.fs` with blobs is imported with the plugin, clients commit on top of it, and the result
//! is exported. ZODB's `fstest` and `fsrefs` accept the export, which has every imported
//! transaction under its original ID, and every later commit. An open import survives a failover and
//! holds packs back.

use std::path::Path;

use standby_api::names::CONDITION_IMPORTING;
use standby_e2e::command::output;
use standby_e2e::database::{Database, NODE_CONTAINER};
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::faults;
use standby_e2e::fixture::Fixture;
use standby_e2e::limits::{CHECK_TIMEOUT, CLUSTER_READY_TIMEOUT};
use standby_e2e::load::zeo::python::Python;
use standby_e2e::load::zeo::{self, BankLoad, ServerSync};

use crate::runner::TestEnv;
use crate::support::backups::plugin;

pub async fn run(env: &TestEnv) -> Result<()> {
    let python = Python::zeo(env.cluster.layout)?;
    let directory = python.create_directory("files")?;
    let source = directory.join("source");
    let exported = directory.join("exported");
    let bank_files = async |directory: &Path, arguments: &[&str]| {
        let mut command = python.script("bank_files.py");
        command.arg(directory).args(arguments);
        output(command, CHECK_TIMEOUT).await
    };
    bank_files(&source, &["create"]).await?;

    let db = env.database("db").await?;
    transfer(env, "import --keep-open", &source).await?;
    wait_for_importing(&db, true).await?;
    let epoch = db.status().await?.epoch.unwrap_or_default();
    faults::kill_container(&env.cluster, &db.primary().await?, NODE_CONTAINER)?;
    db.wait_for_failover_after(epoch).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    let refused = plugin(env, "pack db --days 0").await;
    ensure(
        refused
            .as_ref()
            .is_err_and(|why| why.to_string().contains("end-import")),
        || format!("a pack during the import: {refused:?}"),
    )?;
    transfer(env, "import", &source).await?;
    wait_for_importing(&db, false).await?;
    let load = BankLoad::start(&db, ServerSync::Some).await?;
    let key = load.key().to_owned();
    let fixture = Fixture::with_load(db, Box::new(load)).await?;
    let mut history = fixture.load.finish().await?;

    // The export shows that the dry run has removed nothing.
    let planned = document(env, "pack db --days 0 --dry-run").await?;
    std::fs::create_dir(&exported).map_err(Error::file("create", &exported))?;
    transfer(env, "export", &exported).await?;
    bank_files(&exported, &["verify", &source.to_string_lossy()]).await?;
    let ledger = serde_json::from_str(&bank_files(&exported, &["ledger", &key]).await?)?;
    history.copies.insert("the export".to_owned(), ledger);
    let packed = document(env, "pack db --days 0").await?;
    ensure(
        packed["revisions"].as_u64() > Some(0) && packed["revisions"] == planned["revisions"],
        || format!("planned {planned}, but packed {packed}"),
    )?;
    let checked = document(env, "check db").await?;
    ensure(checked["blobs"].as_u64() > Some(0), || checked.to_string())?;
    let ended = document(env, "end-import db").await?;
    ensure(ended["changed"] == false, || ended.to_string())?;
    zeo::outcome(&history, &env.namespace)?
        .expect_clean()
        .map(drop)
}

async fn transfer(env: &TestEnv, verb: &str, directory: &Path) -> Result<()> {
    let directory = directory.display();
    let line = format!("{verb} db {directory}/Data.fs --blob-dir {directory}/blobs");
    plugin(env, &line).await.map(drop)
}

async fn document(env: &TestEnv, line: &str) -> Result<serde_json::Value> {
    Ok(serde_json::from_str(
        &plugin(env, &format!("{line} -o json")).await?,
    )?)
}

async fn wait_for_importing(db: &Database<'_>, expected: bool) -> Result<()> {
    db.wait_for_status("the state of the import", CHECK_TIMEOUT, |status| {
        let importing = status
            .conditions
            .iter()
            .any(|condition| condition.type_ == CONDITION_IMPORTING);
        (importing == expected)
            .then_some(())
            .ok_or_else(|| format!("{:?}", status.conditions))
    })
    .await
}
