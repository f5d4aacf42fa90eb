//! Runs commands, and waits for conditions.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use tokio::process::Command;

/// Timeout for any operation or condition.
pub const TIMEOUT: Duration = Duration::from_secs(90);
pub const SMALL_SEGMENTS: &str = "--log-segment-bytes=4194304";

pub fn binary() -> PathBuf {
    let given = std::env::var_os("LIFECYCLE_NODE");
    let path = given.unwrap_or(env!("CARGO_BIN_EXE_standby-node").into());
    fs::canonicalize(path).expect("LIFECYCLE_NODE names a file")
}

/// Returns a program that starts a node or an archiver with its log and clock in `dir`.
pub fn wrapper(dir: &Path) -> Result<PathBuf> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/lifecycle/node.sh");
    symlink(script, dir.join("node.sh"))?;
    symlink(binary(), dir.join("standby-node"))?;
    Ok(dir.join("node.sh"))
}

/// A `standby-node` command that runs in `dir`.
pub fn node(dir: &Path) -> Command {
    let mut command = Command::new(binary());
    command.current_dir(dir).kill_on_drop(true);
    command
}

/// Runs a command to its end. The error is its last message, unless it crashed.
pub async fn run(command: &mut Command) -> Result<()> {
    outcome(&in_time(async { Ok(command.output().await?) }).await?)
}

pub fn outcome(output: &std::process::Output) -> Result<()> {
    let errors = String::from_utf8_lossy(&output.stderr);
    let code = output.status.code();
    ensure!(
        code != Some(1),
        "{}",
        errors.lines().last().unwrap_or_default()
    );
    ensure!(code == Some(0), "crashed with {}: {errors}", output.status);
    Ok(())
}

pub async fn copy(from: &Path, to: &Path) -> Result<()> {
    run(Command::new("cp")
        .args(["-aT", "--sparse=always"])
        .arg(from)
        .arg(to))
    .await
}

pub fn files_below(path: PathBuf) -> Vec<PathBuf> {
    match fs::read_dir(&path) {
        Ok(entries) => entries
            .flatten()
            .flat_map(|entry| files_below(entry.path()))
            .collect(),
        Err(_) => vec![path],
    }
}

pub fn in_time<T>(work: impl Future<Output = Result<T>>) -> impl Future<Output = Result<T>> {
    // Nested futures would overflow the stack of a debug build.
    let work = tokio::time::timeout(TIMEOUT, Box::pin(work));
    async { work.await.context("it hangs")? }
}

pub async fn pause(ms: u64) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}

/// Polls until `check` finds something or fails.
pub async fn until<T>(what: &str, mut check: impl AsyncFnMut() -> Result<Option<T>>) -> Result<T> {
    let started = Instant::now();
    loop {
        if let Some(found) = check().await? {
            return Ok(found);
        }
        ensure!(started.elapsed() < TIMEOUT, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(30).max(started.elapsed() / 8)).await;
    }
}
