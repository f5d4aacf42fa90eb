//! A greedy neighbor: busy loops with the CPU weight of a pod that requests all of its host's CPUs.

use std::process::{Child, Command, Stdio};

use super::guard::FaultGuard;
use crate::cluster::cgroup;
use crate::cluster::host::Host;
use crate::error::{Error, Result};

const LOOPS_PER_CPU: usize = 2;
/// The loop also ends with the harness, should that be killed.
const BUSY_LOOP: &str = "while kill -0 $PPID; do :; done";

struct BusyLoop(Child);

impl Drop for BusyLoop {
    fn drop(&mut self) {
        // It may have gone with its host.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Keeps all CPUs busy from a cgroup beside the burstable pods of `host`.
pub fn busy_neighbor(host: Host) -> Result<FaultGuard> {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let name = format!("{}/kubepods/burstable/neighbor", host.node());
    let memberships = cgroup::create(&name)?;
    cgroup::request_cpu(&name, 1_000 * cpus)?;
    let mut loops = Vec::new();
    for _ in 0..LOOPS_PER_CPU * cpus {
        let shell = Command::new("sh")
            .args(["-c", BUSY_LOOP])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let busy = BusyLoop(shell.map_err(Error::file("start", "sh"))?);
        for file in &memberships {
            std::fs::write(file, busy.0.id().to_string()).map_err(Error::file("write", file))?;
        }
        loops.push(busy);
    }
    Ok(FaultGuard::new(move || drop(loops)))
}
