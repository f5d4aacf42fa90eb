//! Tests the bank load and its checker against a stock ZEO server that is killed under load. They
//! must report nothing if it keeps its data, and lost commits if it restarts from an older copy.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::load::zeo::python::{Python, spawn_logged};
use standby_e2e::load::zeo::{self, BankLoad, Violation};
use standby_workload::{Load, Target, now_us};
use tokio::process::Child;

use crate::runner::TestEnv;

/// On the loopback interface of the clients' network namespace.
const ADDRESS: &str = "127.0.0.1:8100";
const WRITES: usize = 100;

pub async fn run(env: &TestEnv) -> Result<()> {
    let python = Python::zeo(env.cluster.layout)?;
    let directory = python.create_directory("runzeo")?;
    let target = || Target::plain(&format!("zeo://{ADDRESS}"));
    let mut server = start_server(&python, &directory)?;

    let load = BankLoad::start_on(&python, &env.namespace, target()).await?;
    load.wait_for_acks(WRITES).await?;
    let killed_us = now_us();
    kill(server).await?;
    server = start_server(&python, &directory)?;
    load.wait_for_acks(WRITES).await?;
    load.report_gap("runzeo restarted", killed_us)?;
    zeo::outcome(&load.finish().await?, &env.namespace)?.expect_clean()?;

    let load = BankLoad::start_on(&python, &env.namespace, target()).await?;
    load.wait_for_acks(WRITES).await?;
    let file = data_file(&directory);
    let backup = std::fs::read(&file).map_err(Error::file("read", &file))?;
    load.wait_for_acks(WRITES).await?;
    kill(server).await?;
    std::fs::write(&file, backup).map_err(Error::file("write", &file))?;
    let _server = start_server(&python, &directory)?;
    // Clients refuse a server that is behind their caches, so it needs a newer transaction.
    load.create_garbage().await?;
    let verdict = zeo::check(&load.abandon().await?);
    eprintln!("       after a rollback: {:?}", verdict.violations);
    ensure(
        verdict.count(Violation::LostCommit) >= WRITES
            && verdict.count(Violation::InconsistentRead) > 0,
        || format!("the checker missed the rollback: {verdict:?}"),
    )
}

fn data_file(directory: &Path) -> PathBuf {
    directory.join("Data.fs")
}

fn start_server(python: &Python, directory: &Path) -> Result<Child> {
    let config = directory.join("zeo.conf");
    let text = format!(
        "<zeo>\naddress {ADDRESS}\n</zeo>\n<filestorage>\npath {}\nblob-dir {}\n</filestorage>\n",
        data_file(directory).display(),
        directory.join("blobs").display(),
    );
    std::fs::write(&config, text).map_err(Error::file("write", &config))?;
    let mut command = python.program("runzeo");
    command.arg("-C").arg(config).stdout(Stdio::null());
    spawn_logged(&mut command, &directory.join("runzeo.log"))
}

async fn kill(mut server: Child) -> Result<()> {
    server.kill().await.map_err(Error::file("kill", "runzeo"))
}
