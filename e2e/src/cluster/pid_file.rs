//! PID files, which track processes across runs of the harness.
//!
//! A process is identified by its PID and start time, so a reused PID is not mistaken for it. Names
//! and cgroups are not used, because neither is reliable while a process is in `exec`.

use std::path::PathBuf;

use procfs::process::{Process, Stat};

use crate::error::{Error, Result};

/// The path of a PID file.
pub struct PidFile(pub PathBuf);

impl PidFile {
    /// Records a process that was just started.
    pub fn write(&self, process: u32) -> Result<()> {
        let stat = i32::try_from(process).ok().and_then(stat);
        let Some(stat) = stat else {
            return Err(Error::Unexpected(format!(
                "process {process} exited immediately"
            )));
        };
        let text = format!("{process} {}", stat.starttime);
        std::fs::write(&self.0, text).map_err(Error::file("write", &self.0))
    }

    /// The PID, if the process is still running.
    pub fn running(&self) -> Option<i32> {
        let text = std::fs::read_to_string(&self.0).ok()?;
        let (process, started) = text.trim().split_once(' ')?;
        let process = process.parse().ok()?;
        let stat = stat(process)?;
        let exited = matches!(stat.state, 'Z' | 'X');
        (!exited && stat.starttime.to_string() == started).then_some(process)
    }
}

fn stat(process: i32) -> Option<Stat> {
    Process::new(process).ok()?.stat().ok()
}

#[cfg(test)]
mod tests;
