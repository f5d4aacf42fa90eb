//! After SIGKILL the self-test's load stops, and a later run reports and removes what is left. After
//! SIGINT, a run removes its own cluster. Neither they nor their agent can harm another cluster.

use std::process::Stdio;

use kube::api::ListParams;
use rustix::process::{Pid, Signal, kill_process};
use standby_e2e::command::poll_until;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::faults::container_processes;
use standby_e2e::limits::GONE_TIMEOUT;
use standby_e2e::plugin::Plugin;
use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::runner::TestEnv;
use crate::support::relays::{ready_pod, restarts};
use crate::support::selftest::{Report, expect_nothing_left};

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env.database("db").await?;
    signal_after(env, "latency", Signal::KILL).await?;
    let client = ready_pod(&db, &ListParams::default().labels("standby.dev/selftest")).await?;
    poll_until(
        "the client's agent to exit",
        GONE_TIMEOUT,
        async || match container_processes(db.cluster, &client, "client").as_deref() {
            Ok([_idle]) => Ok(()),
            other => Err(format!("{other:?}")),
        },
    )
    .await?;

    let printed = signal_after(env, "operator", Signal::INT).await?;
    let parts = ["--clean-up", "the run was interrupted", "passed   cleanup"];
    ensure(parts.iter().all(|part| printed.contains(part)), || {
        printed.clone()
    })?;
    Report::of_run(env, &["--clean-up"]).await?.expect(
        0,
        &[("leftovers", "passed", "deleted selftest-")],
        "passed",
    )?;
    expect_nothing_left(env).await?;

    let kill = r#"echo '"Kill"' | kubectl exec -i db-1 -- /standby-node selftest agent"#;
    let answer = db.cluster.api.shell(&env.namespace, kill).await?;
    let restarts = restarts(&db.pod("db-1").await?);
    ensure(
        answer.contains("no node of a self-test") && restarts == 0,
        || format!("{restarts} restarts after {answer}"),
    )
}

/// Signals a run once it has reported `check`, and returns its output.
async fn signal_after(env: &TestEnv, check: &str, signal: Signal) -> Result<String> {
    let mut command =
        Plugin::of(&env.cluster)?.command(&["selftest", "--hosts=1", "-n", &env.namespace]);
    let mut plugin = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let process = plugin.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    let process = process.ok_or_else(|| Error::Unexpected("the plugin has exited".to_owned()))?;
    let mut lines = BufReader::new(plugin.stdout.take().expect("piped")).lines();
    let mut printed = String::new();
    while let Some(line) = lines.next_line().await? {
        if line.split_whitespace().nth(1) == Some(check) {
            kill_process(process, signal).map_err(std::io::Error::from)?;
        }
        printed.extend([line.as_str(), "\n"]);
    }
    ensure(!plugin.wait().await?.success(), || {
        format!("it succeeded:\n{printed}")
    })?;
    Ok(printed)
}
