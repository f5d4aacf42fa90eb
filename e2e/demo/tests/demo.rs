//! Runs the local demo as its user does. A plain `cargo test` builds the node that it starts.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use serde_json::Value;
use standby_e2e_base::limits::FAILOVER_TIMEOUT;
use standby_workload::{Target, read_back};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{ChildStdout, Command};
use tokio::time::timeout;

fn demo(directory: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_standby-demo"));
    command
        .env("TMPDIR", directory)
        .current_dir(directory)
        .arg("--json=report.json");
    command
}

/// Checks the report, and that the demo left nothing else behind.
fn expect_clean_report(directory: &Path) -> Result<()> {
    let report: Value = serde_json::from_slice(&std::fs::read(directory.join("report.json"))?)?;
    let killed = &report["failovers"][0];
    let stopped = &report["failovers"][1];
    assert_eq!(killed["fault"], "primary-killed");
    assert_eq!(stopped["fault"], "primary-stopped");
    assert_ne!(killed["from"], killed["to"]);
    assert_ne!(stopped["from"], stopped["to"]);
    assert!(report["acknowledgedWrites"].as_u64() >= Some(800));
    assert_eq!(report["lostWrites"], 0);
    assert_eq!(std::fs::read_dir(directory)?.count(), 1);
    Ok(())
}

/// The word that follows the next `marker` in the output.
async fn word_after(lines: &mut Lines<BufReader<ChildStdout>>, marker: &str) -> Result<String> {
    loop {
        let line = timeout(FAILOVER_TIMEOUT * 2, lines.next_line())
            .await??
            .context("the demo has exited")?;
        if let Some((_, rest)) = line.split_once(marker) {
            return Ok(rest.chars().take_while(|c| !" )".contains(*c)).collect());
        }
    }
}

#[tokio::test]
async fn zeo_loses_no_commit_and_outlives_its_output() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let mut child = demo(directory.path())
        .arg("--interface=zeo")
        .stdout(Stdio::piped())
        .spawn()?;
    let mut lines = BufReader::new(child.stdout.take().context("no output")?).lines();
    let first_line = lines.next_line().await?.unwrap_or_default();
    drop(lines);
    assert!(child.wait().await?.success());
    assert!(first_line.starts_with("Kubernetes is simulated"));
    expect_clean_report(directory.path())
}

#[tokio::test]
async fn a_kept_cluster_fails_over_for_its_user_and_ends_cleanly() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let mut child = demo(directory.path())
        .arg("--keep")
        .stdout(Stdio::piped())
        .spawn()?;
    let demo_pid = Pid::from_raw(child.id().context("no PID")?.cast_signed()).context("PID 0")?;
    let mut lines = BufReader::new(child.stdout.take().context("no output")?).lines();
    let session = async {
        let target = Target::plain(&word_after(&mut lines, "--endpoints=").await?);
        target
            .long_timeout_client()
            .await?
            .put("mine/key", "value", None)
            .await?;
        let mut primary = async || {
            Pid::from_raw(word_after(&mut lines, "primary (PID ").await?.parse()?).context("PID 0")
        };
        let old = primary().await?;
        kill_process(old, Signal::KILL)?;
        let mut new = old;
        while new == old {
            new = primary().await?;
        }
        anyhow::Ok((new, read_back(&target, "mine/").await?))
    };
    let outcome = Box::pin(session).await;
    kill_process(demo_pid, Signal::TERM)?;
    let status = timeout(FAILOVER_TIMEOUT, child.wait()).await??;
    let (primary, stored) = outcome?;
    assert!(status.success());
    assert_eq!(stored["mine/key"].value, b"value");
    assert!(test_kill_process(primary).is_err(), "a node still runs");
    expect_clean_report(directory.path())
}
