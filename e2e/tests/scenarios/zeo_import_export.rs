//! A `Data.fs` with blobs is imported with the plugin, clients commit on top of it, and the result
//! is exported. ZODB's `fstest` and `fsrefs` accept the export, which has every imported
//! transaction under its original ID, and every later commit.

use std::path::Path;

use standby_e2e::command::output;
use standby_e2e::error::{Error, Result};
use standby_e2e::fixture::Fixture;
use standby_e2e::limits::CHECK_TIMEOUT;
use standby_e2e::plugin::Plugin;
use standby_e2e::zeo::python::Python;
use standby_e2e::zeo::{self, BankLoad, ServerSync};

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let python = Python::zeo(env.cluster.layout)?;
    let directory = python.create_directory("files")?;
    let (source, exported) = (directory.join("source"), directory.join("exported"));
    let bank_files = async |directory: &Path, arguments: &[&str]| {
        let mut command = python.script("bank_files.py");
        command.arg(directory).args(arguments);
        output(command, CHECK_TIMEOUT).await
    };
    bank_files(&source, &["create"]).await?;

    let db = env.database("db").await?;
    transfer(env, "import", &source).await?;
    let load = BankLoad::start(&db, ServerSync::Some).await?;
    let key = load.key().to_owned();
    let fixture = Fixture::with_load(db, Box::new(load)).await?;
    let mut history = fixture.load.finish().await?;

    std::fs::create_dir(&exported).map_err(Error::file("create", &exported))?;
    transfer(env, "export", &exported).await?;
    bank_files(&exported, &["verify", &source.to_string_lossy()]).await?;
    let ledger = serde_json::from_str(&bank_files(&exported, &["ledger", &key]).await?)?;
    history.copies.insert("the export".to_owned(), ledger);
    zeo::outcome(&history, &env.namespace)?
        .expect_clean()
        .map(drop)
}

async fn transfer(env: &TestEnv, verb: &str, directory: &Path) -> Result<()> {
    let (file, blobs) = (directory.join("Data.fs"), directory.join("blobs"));
    let (file, blobs) = (file.to_string_lossy(), blobs.to_string_lossy());
    let arguments = [
        verb,
        "db",
        &file,
        "--blob-dir",
        &blobs,
        "-n",
        &env.namespace,
    ];
    let text = Plugin::of(&env.cluster)?.text(&arguments).await?;
    eprintln!("       {}", text.trim());
    Ok(())
}
