//! The node of a scratch cluster that runs in the agent's container.
//!
//! Any other node lacks the marking variable. It is also its container's first process, which the kernel
//! protects from SIGKILL and SIGSTOP that come from within.

use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use rustix::process::{Pid, Signal, kill_process};
use standby_diagnosis::selftest::SCRATCH_VARIABLE;

use crate::limits::SELFTEST_DISK_WRITES;

const NOT_SCRATCH: &str = "no node of a self-test runs in this container";

/// Dropping this resumes the node.
pub(super) struct ScratchNode {
    process: Pid,
    /// The value of the marking variable, which is the path of the volume.
    volume: String,
}

impl ScratchNode {
    pub fn find() -> Result<Self> {
        let volume = std::env::var(SCRATCH_VARIABLE).ok().context(NOT_SCRATCH)?;
        let mark = format!("{SCRATCH_VARIABLE}={volume}");
        let is_node = |process: &Path| {
            lists(&process.join("environ"), &mark) && !lists(&process.join("cmdline"), "selftest")
        };
        let process = (std::fs::read_dir("/proc")?.flatten())
            .filter(|entry| is_node(&entry.path()))
            .find_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?));
        Ok(Self {
            process: process.context(NOT_SCRATCH)?,
            volume,
        })
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        kill_process(self.process, signal).context("cannot signal the node")
    }

    pub fn time_synced_writes(&self) -> Result<Vec<Duration>> {
        let mut file = tempfile::tempfile_in(&self.volume)?;
        let time_one = |_| {
            let began = Instant::now();
            file.write_all(&[1; 4096])?;
            file.sync_data()?;
            Ok(began.elapsed())
        };
        (0..SELFTEST_DISK_WRITES).map(time_one).collect()
    }
}

impl Drop for ScratchNode {
    fn drop(&mut self) {
        // This fails if the node was killed.
        let _ = self.signal(Signal::CONT);
    }
}

/// Whether a file of NUL-separated entries has `wanted`.
fn lists(file: &Path, wanted: &str) -> bool {
    let content = std::fs::read(file).unwrap_or_default();
    content
        .split(|byte| *byte == 0)
        .any(|entry| entry == wanted.as_bytes())
}
