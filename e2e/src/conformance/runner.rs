//! Runs one Go test in a process of its own: after a failure, etcd's framework skips all later tests
//! of the process. The tests use fixed ports, so each also gets a network namespace.

use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Stdio;

use tempfile::TempDir;
use tokio::process::Command;
use tokio::time::timeout;

use super::Options;
use super::selection::{ETCD_SUITES, Test};
use crate::command;
use crate::error::{Error, Result};
use crate::limits::{COMMAND_TIMEOUT, CONFORMANCE_TEST_TIMEOUT, LOG_TAIL_LINES};
use crate::paths::repository;
use crate::programs::{self, Programs};

/// The port on which Cilium's tests expect a running server.
const CILIUM_PORT: &str = "4002";

#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    Passed,
    Failed(String),
}

/// Lists the top-level tests of `suites`.
pub async fn list(programs: &Programs, suites: &[&'static str]) -> Result<Vec<Test>> {
    let mut tests = Vec::new();
    for suite in suites {
        let names = command::run(&binary(programs, suite), &["-test.list=^Test"]).await?;
        let names = names.lines().filter(|line| line.starts_with("Test"));
        tests.extend(names.map(|name| Test::new(suite, name)));
    }
    Ok(tests)
}

fn binary(programs: &Programs, suite: &str) -> String {
    programs.text(&format!("{suite}.test"))
}

pub struct Runner {
    programs: Programs,
    /// Holds `bin`, `fixtures` and the working directory of each test.
    root: TempDir,
    isolated: bool,
}

impl Runner {
    /// Prepares to test the node that `options` name, or else etcd itself.
    pub async fn new(programs: Programs, options: &Options) -> Result<Self> {
        let root = tempfile::tempdir().map_err(Error::file("create", std::env::temp_dir()))?;
        let bin = root.path().join("bin");
        std::fs::create_dir(&bin).map_err(Error::file("create", &bin))?;
        let link = |target: PathBuf, name: &str| {
            let path = root.path().join(name);
            symlink(target, &path).map_err(Error::file("link", path))
        };
        // The tests look for their certificates in `../fixtures`.
        link(programs::etcd_fixtures()?, "fixtures")?;
        link(programs.path("etcdctl"), "bin/etcdctl")?;
        link(programs.path("etcdutl"), "bin/etcdutl")?;
        if !options.quick {
            link(programs.path("vtctldclient"), "bin/vtctldclient")?;
        }
        if let Some(node) = &options.node {
            link(repository().join("e2e/etcd/shim"), "bin/etcd")?;
            link(node.clone(), "bin/standby-node")?;
            let harness = options.harness.clone();
            let harness = harness.map_or_else(std::env::current_exe, Ok);
            let harness = harness.map_err(Error::file("find", "standby-e2e"))?;
            link(harness, "bin/standby-e2e")?;
        } else {
            link(programs.path("etcd"), "bin/etcd")?;
        }
        let isolated = command::output(in_namespaces("true"), COMMAND_TIMEOUT).await;
        Ok(Self {
            programs,
            root,
            isolated: isolated.is_ok(),
        })
    }

    /// Whether several tests can run at once.
    pub fn is_isolated(&self) -> bool {
        self.isolated
    }

    pub async fn run(&self, test: &Test) -> Outcome {
        match self.execute(test).await {
            Ok((succeeded, output)) => evaluate(test, succeeded, &output),
            Err(error) => Outcome::Failed(error.to_string()),
        }
    }

    /// Returns whether the process exited successfully in time, and its output.
    async fn execute(&self, test: &Test) -> Result<(bool, String)> {
        let root = self.root.path();
        let directory = TempDir::new_in(root).map_err(Error::file("create", root))?;
        // Not a pipe, which a leaked server would keep open.
        let log = directory.path().join("output");
        let file = std::fs::File::create(&log).map_err(Error::file("create", &log))?;
        let mut command = self.command(test);
        command
            .current_dir(directory.path())
            .env("TMPDIR", directory.path())
            .stdin(Stdio::null())
            .stdout(file.try_clone().map_err(Error::file("open", &log))?)
            .stderr(file)
            .kill_on_drop(true);
        // The test's own timeout comes first, and prints its goroutines.
        let limit = CONFORMANCE_TEST_TIMEOUT + COMMAND_TIMEOUT;
        let status = timeout(limit, command.status()).await.ok().transpose();
        let status = status.map_err(|source| Error::Start {
            program: command::display(&command),
            source,
        })?;
        let output = std::fs::read(&log).map_err(Error::file("read", &log))?;
        let succeeded = status.is_some_and(|status| status.success());
        Ok((succeeded, String::from_utf8_lossy(&output).into_owned()))
    }

    fn command(&self, test: &Test) -> Command {
        let binary = binary(&self.programs, test.suite);
        let needs_server = test.suite.starts_with("cilium-");
        let program = if needs_server {
            let wrapper = repository().join("e2e/etcd/with-server");
            wrapper.display().to_string()
        } else {
            binary.clone()
        };
        let mut command = if self.isolated {
            in_namespaces(&program)
        } else {
            Command::new(program)
        };
        if needs_server {
            command.args([CILIUM_PORT, &binary]);
        }
        let bin = self.root.path().join("bin").display().to_string();
        let path = std::env::var("PATH").unwrap_or_default();
        let seconds = CONFORMANCE_TEST_TIMEOUT.as_secs();
        // The user's proxies and `ETCDCTL_*` variables would reach the tests' clients.
        command
            .env_clear()
            .env("PATH", format!("{bin}:{path}:/usr/sbin:/sbin"))
            // Without this, Cilium's tests skip themselves.
            .env("INTEGRATION_TESTS", "true")
            .args(["-test.v", &format!("-test.timeout={seconds}s")])
            .arg(format!("-test.run={}", pattern(test)));
        if ETCD_SUITES.contains(&test.suite) {
            command.arg(format!("-bin-dir={bin}"));
        }
        command
    }
}

/// Runs `program` with only a loopback interface. Its children are killed when it exits.
fn in_namespaces(program: &str) -> Command {
    let mut command = Command::new("unshare");
    let script = r#"PATH=$PATH:/usr/sbin:/sbin ip link set lo up && exec "$@""#;
    command
        .args((!rustix::process::geteuid().is_root()).then_some("--map-root-user"))
        .args(["--net", "--pid", "--kill-child"])
        .args(["sh", "-c", script, "sh", program]);
    command
}

fn pattern(test: &Test) -> String {
    match test.cases() {
        [] => format!("^{}$", test.name),
        cases => format!("^{}$/^({})$", test.name, cases.join("|")),
    }
}

/// Go also exits successfully if a test skips itself or a pattern matches nothing.
fn evaluate(test: &Test, succeeded: bool, output: &str) -> Outcome {
    let reported = |verdict: &str| -> Vec<&str> {
        let prefix = format!("--- {verdict}: ");
        let lines = output.lines();
        lines
            .filter_map(|line| line.trim_start().strip_prefix(&prefix)?.split(' ').next())
            .collect()
    };
    let passed = reported("PASS");
    let is_passed = |case: &String| {
        let name = format!("{}/{case}", test.name);
        // A case's name may itself contain a slash.
        let below = format!("{name}/");
        passed
            .iter()
            .any(|test| *test == name || test.starts_with(&below))
    };
    let problem = if !succeeded {
        "the test failed"
    } else if !passed.contains(&test.name.as_str()) || !test.cases().iter().all(is_passed) {
        "the test skipped itself or did not run"
    } else if passed.len() == 1 && !reported("SKIP").is_empty() {
        "every subtest skipped itself"
    } else {
        return Outcome::Passed;
    };
    Outcome::Failed(format!("{problem}\n{}", excerpt(output)))
}

/// The lines around the first error, or else the last lines. Goroutine dumps often follow an error.
fn excerpt(output: &str) -> String {
    let lines: Vec<_> = output.lines().collect();
    let is_error = |line: &&str| line.contains("Error Trace:") || line.starts_with("goroutine ");
    let end = lines
        .iter()
        .position(is_error)
        .map_or(lines.len(), |at| lines.len().min(at + LOG_TAIL_LINES / 2));
    lines[end.saturating_sub(LOG_TAIL_LINES)..end].join("\n")
}

#[cfg(test)]
mod tests;
