//! `bench log`: compares the commit log with plain appends and fdatasync. Builds and runs the
//! `log_bench` example of `standby-store`.

use std::path::Path;
use std::process::Stdio;

use tokio::process::Command;

use standby_e2e::cargo;
use standby_e2e::error::{Error, Result};
use standby_e2e::paths::cache_directory;

/// Runs the benchmark, which prints its own results.
pub async fn run(json: Option<&Path>) -> Result<()> {
    // The cache directory is on a real disk and outside the clone.
    let directory = cache_directory();
    std::fs::create_dir_all(&directory).map_err(Error::file("create", &directory))?;
    let mut command = Command::from(cargo::command());
    command
        .args(["run", "--quiet", "--release", "--package", "standby-store"])
        .args(["--example", "log_bench", "--", "--dir"])
        .arg(&directory)
        .env("CARGO_TARGET_DIR", directory.join("target"))
        .stdin(Stdio::null())
        .kill_on_drop(true);
    if let Some(file) = json {
        let file = std::path::absolute(file).map_err(Error::file("find", file))?;
        command.arg("--json").arg(file);
    }
    let start = |source| Error::Start {
        program: "cargo run".into(),
        source,
    };
    let status = command.status().await.map_err(start)?;
    if status.success() {
        return Ok(());
    }
    Err(Error::Unexpected(format!(
        "the log benchmark failed: {status}"
    )))
}
