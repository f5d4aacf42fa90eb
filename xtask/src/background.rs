//! Runs a build ahead of time, on the CPU time that other work leaves.

use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};

/// A silent process of the lowest priority. It is killed when dropped.
pub struct Background(Child);

impl Background {
    /// Starts the program of `command` with its arguments and environment.
    pub fn start(command: &Command) -> Result<Self> {
        let mut nice = Command::new("nice");
        nice.args(["-n", "19"])
            .arg(command.get_program())
            .args(command.get_args())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => nice.env(name, value),
                None => nice.env_remove(name),
            };
        }
        nice.spawn().map(Self).context("cannot start `nice`")
    }

    /// Waits for the process. Its exit status is ignored: the step that needs the build repeats
    /// it, and reports any error.
    pub fn wait(mut self) -> Result<()> {
        let status = self.0.wait();
        status.map(drop).context("cannot wait for a build")
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // Both fail only if the process has already been reaped.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
