//! Builds the workspace's test binaries, and runs them as cargo would.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::unprivileged;
use crate::cargo;

/// The tests of this binary mostly wait for nodes, so one thread for each CPU leaves a small
/// machine idle.
const PROCESS_TESTS: &str = "node/tests/process/main.rs";
const PROCESS_TEST_THREADS_MIN: usize = 4;
const THREADS_VARIABLE: &str = "RUST_TEST_THREADS";
/// What the test runner prints after the name of a test with `#[ignore = "needs ..."]`.
const IGNORED_FOR_PREREQUISITE: &str = " ... ignored, needs ";

pub struct TestBinary {
    /// Its main source file, relative to the workspace.
    pub name: String,
    executable: PathBuf,
    /// The directory of its package.
    pub package: PathBuf,
    /// Whether its manifest requires a feature, so that a plain `cargo test` leaves it out.
    is_system_test: bool,
}

/// The ignored tests of a binary, by their tier.
pub struct IgnoredTests {
    /// Their reason starts with `needs`. The default tier runs them.
    pub with_prerequisites: Vec<String>,
    /// Only `--full` runs them.
    pub long: Vec<String>,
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
            is_system_test: message["target"]["required-features"].is_array(),
        })
    }

    /// Runs the binary as the current user.
    pub fn command(&self) -> Command {
        self.configure(cargo::tool(&self.executable))
    }

    /// Like [`Self::command`], under `timeout`, which ends the binary and its children after `limit`.
    pub fn command_within(&self, limit: Duration) -> Command {
        let mut command = cargo::tool("timeout");
        command
            .arg("--kill-after=10")
            .arg(limit.as_secs_f64().to_string());
        command.arg(&self.executable);
        self.configure(command)
    }

    /// Runs the binary as an ordinary user, unless it is a system test.
    pub fn least_privileged_command(&self) -> Command {
        if self.is_system_test {
            self.command()
        } else {
            self.configure(unprivileged::command(&self.executable))
        }
    }

    pub fn ignored_tests(&self) -> Result<IgnoredTests> {
        let mut long = list(self.command().arg("--ignored"))?;
        let mut selected = Vec::new();
        if !long.is_empty() {
            // A listing has no reasons. A run of only ignored tests prints them, and runs nothing.
            let mut run = self.command();
            run.args(["--color=never", "--exact"]).args(&long);
            selected = with_prerequisites(&cargo::output(&mut run)?);
        }
        long.retain(|name| !selected.contains(name));
        Ok(IgnoredTests {
            with_prerequisites: selected,
            long,
        })
    }

    fn configure(&self, mut command: Command) -> Command {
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

/// The tests that a test runner's report calls ignored for lack of a prerequisite.
fn with_prerequisites(report: &str) -> Vec<String> {
    report
        .lines()
        .filter_map(|line| {
            line.strip_prefix("test ")?
                .split_once(IGNORED_FOR_PREREQUISITE)
        })
        .map(|(name, _)| name.to_owned())
        .collect()
}

/// Compiles the tests of a `cargo test` command, and returns them in the order of their names.
pub fn build(mut command: Command) -> Result<Vec<TestBinary>> {
    command.args(["--no-run", "--message-format=json-render-diagnostics"]);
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

#[cfg(test)]
mod tests;
