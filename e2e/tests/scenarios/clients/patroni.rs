//! Patroni's etcd3 layer, configured as in the manual, keeps its leader key and lease while the
//! primary is killed. The key still expires once the leader stops renewing it.

use std::process::Stdio;
use std::time::Duration;

use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::faults;
use standby_e2e::kubernetes::tail;
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, COMMAND_TIMEOUT};
use standby_e2e::load::application::Application;
use standby_e2e::load::zeo::python::spawn_logged;
use standby_e2e::manual::{client_example, python_clients};
use standby_e2e::paths::repository;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::timeout;

use crate::runner::TestEnv;

/// Includes the installation of Patroni on first use.
pub const TIMEOUT: Duration = Duration::from_mins(10);
/// After the failover, the script runs for up to three TTLs of 20 s.
const SCRIPT_TIMEOUT: Duration = Duration::from_mins(2);

pub async fn run(env: &TestEnv) -> Result<()> {
    let python = python_clients()?.bin("python");
    let db = env.database("db").await?;
    let application = Application::new(&db).await?;
    let directory = application.directory();
    let (config, log) = (directory.join("patroni.yml"), directory.join("patroni.log"));
    let settings = client_example("Patroni", directory)?;
    std::fs::write(&config, settings).map_err(Error::file("write", &config))?;

    let mut command = application.command(&python);
    command
        .arg(repository().join("e2e/python/patroni_leader.py"))
        .arg(config)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut patroni = spawn_logged(&mut command, &log)?;
    let output = patroni.stdout.take().expect("standard output is piped");
    let line = timeout(COMMAND_TIMEOUT, BufReader::new(output).lines().next_line()).await;
    ensure(matches!(line, Ok(Ok(Some(_)))), || {
        format!("Patroni elected no leader:\n{}", tail(&log))
    })?;

    let epoch = db.status().await?.epoch.unwrap_or(0);
    faults::kill_container(db.cluster, &db.primary().await?, NODE_CONTAINER)?;
    let failover = db.wait_for_failover_after(epoch).await?;
    ensure(failover.from != failover.to, || {
        format!("the primary did not change: {failover:?}")
    })?;

    // `wait` closes standard input, which tells the script that the failover is over.
    let status = timeout(SCRIPT_TIMEOUT, patroni.wait()).await;
    ensure(matches!(status, Ok(Ok(it)) if it.success()), || {
        format!("Patroni: {status:?}\n{}", tail(&log))
    })?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await
}
