//! Runs a program on the CPU time that other work leaves.

use std::fs::File;
use std::io::Seek;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// A process of the lowest priority, whose output is held back. It is killed when dropped.
pub struct Background {
    child: Child,
    output: File,
}

impl Background {
    /// Starts the program of `command` with its arguments, environment and directory.
    pub fn start(command: &Command) -> Result<Self> {
        let output = tempfile::tempfile().context("cannot create a temporary file")?;
        let mut nice = Command::new("nice");
        nice.args(["-n", "19"])
            .arg(command.get_program())
            .args(command.get_args())
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output.try_clone()?);
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => nice.env(name, value),
                None => nice.env_remove(name),
            };
        }
        if let Some(directory) = command.get_current_dir() {
            nice.current_dir(directory);
        }
        let child = nice.spawn().context("cannot start `nice`")?;
        Ok(Self { child, output })
    }

    /// Waits for a build, and ignores its output and exit status. The step that needs the build
    /// repeats it, and reports any error.
    pub fn wait(mut self, name: &str) -> Result<()> {
        self.wait_with_progress(name).map(drop)
    }

    /// Waits for the process, copies its output to `report`, and fails unless it has succeeded.
    pub fn finish(mut self, report: &mut impl std::io::Write) -> Result<()> {
        let status = self.wait_with_progress("the tests")?;
        self.output.rewind()?;
        std::io::copy(&mut self.output, report)?;
        ensure!(status.success(), "the process failed ({status})");
        Ok(())
    }

    fn wait_with_progress(&mut self, name: &str) -> Result<ExitStatus> {
        let started = Instant::now();
        let mut next_report = REPORT_INTERVAL;
        loop {
            if let Some(status) = self.child.try_wait().context("cannot wait for a process")? {
                return Ok(status);
            }
            if started.elapsed() >= next_report {
                eprintln!("waiting for {name}: {} s", next_report.as_secs());
                next_report += REPORT_INTERVAL;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // Both fail only if the process has already been reaped.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[cfg(test)]
mod tests;
