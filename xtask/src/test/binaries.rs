//! Builds the workspace's test binaries, and runs them as cargo would.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::cargo;

/// The tests of this binary mostly wait for nodes, so one thread for each CPU leaves a small
/// machine idle.
const PROCESS_TESTS: &str = "node/tests/process/main.rs";
const PROCESS_TEST_THREADS_MIN: usize = 4;
const THREADS_VARIABLE: &str = "RUST_TEST_THREADS";

pub struct TestBinary {
    /// Its main source file, relative to the workspace.
    pub name: String,
    executable: PathBuf,
    /// The directory of its package.
    pub package: PathBuf,
}

impl TestBinary {
    fn from_message(message: &Value) -> Option<Self> {
        let path = |pointer| message.pointer(pointer)?.as_str().map(Path::new);
        let source = path("/target/src_path")?;
        Some(Self {
            name: source
                .strip_prefix(cargo::root())
                .unwrap_or(source)
                .display()
                .to_string(),
            executable: path("/executable")?.to_owned(),
            package: path("/manifest_path")?.parent()?.to_owned(),
        })
    }

    pub fn command(&self) -> Command {
        let mut command = cargo::tool(&self.executable);
        // A stale snapshot fails instead of leaving a `.snap.new` file behind.
        let update = std::env::var_os("INSTA_UPDATE").unwrap_or_else(|| "no".into());
        command
            .current_dir(&self.package)
            .env("CARGO_MANIFEST_DIR", &self.package)
            .env("INSTA_UPDATE", update);
        if self.name == PROCESS_TESTS && std::env::var_os(THREADS_VARIABLE).is_none() {
            let cpus = std::thread::available_parallelism().map_or(1, usize::from);
            let threads = cpus.max(PROCESS_TEST_THREADS_MIN);
            command.env(THREADS_VARIABLE, threads.to_string());
        }
        command
    }
}

/// Compiles the tests that `selection` leaves, and returns them in the order of their names.
pub fn build(selection: &[&str]) -> Result<Vec<TestBinary>> {
    let mut command = cargo::command("test");
    command
        .args([
            "--workspace",
            "--no-run",
            "--message-format=json-render-diagnostics",
        ])
        .args(selection);
    // Compiler errors go to the terminal. The messages on standard output would only hide them.
    let output = command.stderr(std::process::Stdio::inherit()).output()?;
    ensure!(output.status.success(), "the tests do not compile");
    let mut binaries = Vec::new();
    for message in serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>() {
        let message = message?;
        if message["profile"]["test"] == true {
            binaries.extend(TestBinary::from_message(&message));
        }
    }
    ensure!(!binaries.is_empty(), "cargo built no test");
    binaries.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(binaries)
}

/// The names of the tests that a test binary's command selects.
pub fn list(command: &mut Command) -> Result<Vec<String>> {
    let output = cargo::output(command.args(["--list", "--format=terse"]))?;
    Ok(output
        .lines()
        .filter_map(|line| line.strip_suffix(": test"))
        .map(str::to_owned)
        .collect())
}
