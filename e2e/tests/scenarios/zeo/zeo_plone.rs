//! A Plone 6 site moves in from `runzeo` while it is being edited, survives a failover, gets a
//! deleted folder back by a rewind, and moves back. `plone_move.py` runs the site, compares every
//! record and blob, and measures the pauses.

use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::json;
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::faults;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::zeo::python::Python;
use standby_e2e::plugin::Plugin;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

use crate::runner::TestEnv;

/// Includes installing Plone if it is not cached.
pub const TIMEOUT: Duration = Duration::from_mins(25);
const SCRIPT: &str = "plone_move.py";

/// Kills the script's servers, also if the test times out.
struct ProcessGroup(Pid);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        let _ = kill_process_group(self.0, Signal::KILL);
    }
}

pub async fn run(env: &TestEnv) -> Result<()> {
    let python = Python::plone(env.cluster.layout)?;
    let db = env.database("db").await?;
    let plan = json!({
        "target": db.target().await?,
        "import": plugin_command(env, "import")?,
        "export": plugin_command(env, "export")?,
        "rewind": plugin_command(env, "rewind")?,
        "name": format!("{}/db", env.namespace),
    });
    let mut script = python.script(SCRIPT);
    script
        .arg(plan.to_string())
        .current_dir(python.create_directory("plone")?);
    script
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .process_group(0);
    let mut script = script.spawn().map_err(Error::file("start", SCRIPT))?;
    let _group = script
        .id()
        .and_then(|id| Pid::from_raw(id.cast_signed()))
        .map(ProcessGroup);
    let mut input = script.stdin.take().expect("standard input is piped");
    let mut lines = BufReader::new(script.stdout.take().expect("standard output is piped")).lines();

    let request = lines
        .next_line()
        .await
        .map_err(Error::file("read from", SCRIPT))?;
    ensure(request.as_deref() == Some("failover"), || {
        format!("the move in failed: {request:?}")
    })?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    let epoch = db.status().await?.epoch.unwrap_or(0);
    faults::kill_container(&env.cluster, &db.primary().await?, NODE_CONTAINER)?;
    let failover = db.wait_for_failover_after(epoch).await?;
    ensure(failover.from != failover.to, || format!("{failover:?}"))?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    input
        .write_all(b"done\n")
        .await
        .map_err(Error::file("write to", SCRIPT))?;

    let pauses = lines
        .next_line()
        .await
        .map_err(Error::file("read from", SCRIPT))?;
    let status = script
        .wait()
        .await
        .map_err(Error::file("wait for", SCRIPT))?;
    ensure(status.success(), || format!("{SCRIPT} failed: {status}"))?;
    eprintln!("Plone: {}", pauses.unwrap_or_default());
    Ok(())
}

/// A command line that leaves the clients' network namespace for this process's, and runs the
/// plugin there. Neither wrapper forks, so signals reach the plugin.
fn plugin_command(env: &TestEnv, verb: &str) -> Result<Vec<String>> {
    let plugin = Plugin::of(&env.cluster)?.command(&[verb, "-n", &env.namespace, "db"]);
    let plugin = plugin.as_std();
    let network = format!("--net=/proc/{}/ns/net", std::process::id());
    let mut line = vec![
        "nsenter".to_owned(),
        network,
        "env".to_owned(),
        "-i".to_owned(),
    ];
    line.extend(
        plugin
            .get_envs()
            .filter_map(|(name, value)| Some(format!("{}={}", name.display(), value?.display()))),
    );
    let words = std::iter::once(plugin.get_program()).chain(plugin.get_args());
    line.extend(words.map(|word| word.display().to_string()));
    Ok(line)
}
