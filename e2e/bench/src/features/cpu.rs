//! Exact CPU time. `/proc` counts in ticks of 10 ms, or forgets the threads that have exited.

use std::ffi::{c_int, c_long};
use std::io;
use std::time::{Duration, Instant};

use procfs::process::Process;
use rustix::time::Timespec;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::limits::COMMAND_TIMEOUT;

/// A server is idle if it uses less than [`IDLE_CPU_MAX`] in this time. That outlasts the pauses of
/// etcd's background work.
const IDLE_WINDOW: Duration = Duration::from_millis(25);
const IDLE_CPU_MAX: Duration = Duration::from_millis(1);
const RUSAGE_CHILDREN: c_int = -1;

// `rustix` has neither the clock of another process nor `getrusage`.
unsafe extern "C" {
    safe fn clock_getcpuclockid(process: c_int, clock: &mut c_int) -> c_int;
    safe fn clock_gettime(clock: c_int, time: &mut Timespec) -> c_int;
    /// The usage starts with the seconds and microseconds in user mode, and in the kernel.
    safe fn getrusage(who: c_int, usage: &mut [c_long; 18]) -> c_int;
}

/// The CPU time of all threads that a running process has had.
pub fn of_process(id: u32) -> Result<Duration> {
    let mut clock = 0;
    let mut time = Timespec::default();
    // The ID 0 would mean this process.
    let is_read = id != 0
        && clock_getcpuclockid(id.cast_signed(), &mut clock) == 0
        && clock_gettime(clock, &mut time) == 0;
    ensure(is_read, || format!("process {id} has exited"))?;
    Ok(Duration::try_from(time)?)
}

/// The CPU time of the children that this process has waited for.
fn of_children() -> Result<Duration> {
    let mut usage = [0; 18];
    if getrusage(RUSAGE_CHILDREN, &mut usage) != 0 {
        return Err(Error::from(io::Error::last_os_error()));
    }
    let micros = (usage[0] + usage[2]) * 1_000_000 + usage[1] + usage[3];
    Ok(Duration::from_micros(micros.unsigned_abs()))
}

fn of_processes(ids: &[u32]) -> Result<Duration> {
    ids.iter().copied().map(of_process).sum()
}

/// Whether a thread runs, or waits for a CPU or the disk. On a busy machine, a server with work to do
/// may get no CPU time for a while.
fn has_work(id: u32) -> bool {
    let tasks = Process::new(id.cast_signed()).and_then(|process| process.tasks());
    let mut stats = tasks
        .into_iter()
        .flatten()
        .flatten()
        .map(|task| task.stat());
    stats.any(|stat| stat.is_ok_and(|stat| matches!(stat.state, 'R' | 'D')))
}

/// Waits until `servers` are idle, and returns their CPU time from when they became so.
pub async fn settle(servers: &[u32]) -> Result<Duration> {
    let began = Instant::now();
    let mut used = of_processes(servers)?;
    while !servers.is_empty() {
        tokio::time::sleep(IDLE_WINDOW).await;
        let is_busy = servers.iter().copied().any(has_work);
        let now = of_processes(servers)?;
        if !is_busy && now < used + IDLE_CPU_MAX {
            break;
        }
        used = now;
        ensure(began.elapsed() < COMMAND_TIMEOUT, || {
            "the server did not become idle".to_owned()
        })?;
    }
    Ok(used)
}

/// The CPU time that `servers` spend on `work`, including what they defer, plus that of the commands
/// that `work` runs. Earlier background work finishes first.
pub async fn of_work(servers: &[u32], work: impl Future<Output = Result<()>>) -> Result<Duration> {
    settle(servers).await?;
    let before = of_processes(servers)? + of_children()?;
    work.await?;
    Ok((settle(servers).await? + of_children()?).saturating_sub(before))
}
