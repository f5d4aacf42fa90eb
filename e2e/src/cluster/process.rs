//! Starts the cluster's daemons. Each outlives the harness, logs to a file, and runs in a cgroup
//! through which it can be killed later.

use std::ffi::OsStr;
use std::fs::OpenOptions;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::process::Command;

use super::cgroup;
use crate::error::{Error, Result};

/// A script that joins the cgroups listed before `--`, then executes the command after it.
const ENTER: &str =
    r#"while [ "$1" != -- ]; do echo $$ > "$1" || exit 1; shift; done; shift; exec "$@""#;

/// A program that outlives the harness.
pub struct Daemon {
    /// The file that its output is appended to.
    pub log: PathBuf,
    /// The cgroup it starts in.
    pub cgroup: String,
}

impl Daemon {
    /// Starts the program and returns its PID.
    pub fn start<A: AsRef<OsStr>>(&self, program: &Path, arguments: &[A]) -> Result<u32> {
        let directory = self
            .log
            .parent()
            .expect("a log file has a parent directory");
        std::fs::create_dir_all(directory).map_err(Error::file("create", directory))?;
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.log)
            .map_err(Error::file("open", &self.log))?;
        let errors = log.try_clone().map_err(Error::file("open", &self.log))?;
        let mut command = Command::new("setsid");
        command
            .args(["bash", "-c", ENTER, "enter"])
            .args(cgroup::create(&self.cgroup)?);
        command.arg("--").arg(program).args(arguments);
        let child = command
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors)
            .current_dir("/")
            .spawn()
            .map_err(|source| Error::Start {
                program: program.display().to_string(),
                source,
            })?;
        child.id().ok_or_else(|| {
            Error::Unexpected(format!(
                "{} exited immediately: see {}",
                program.display(),
                self.log.display()
            ))
        })
    }
}
