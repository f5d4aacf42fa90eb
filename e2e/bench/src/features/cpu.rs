//! Exact CPU time. `/proc` counts in ticks of 10 ms, or forgets the threads that have exited.

use std::time::{Duration, Instant};

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use nix::time::{ClockId, clock_getcpuclockid};
use nix::unistd::Pid;
use procfs::process::Process;
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::COMMAND_TIMEOUT;

/// A server is idle if it uses less than [`IDLE_CPU_MAX`] in this time. That outlasts the pauses of
/// etcd's background work.
const IDLE_WINDOW: Duration = Duration::from_millis(25);
const IDLE_CPU_MAX: Duration = Duration::from_millis(1);

/// The CPU time of all threads that a running process has had.
pub fn of_process(id: u32) -> Result<Duration> {
    let has_exited = || format!("process {id} has exited");
    // The ID 0 would mean this process.
    ensure(id != 0, has_exited)?;
    let time = clock_getcpuclockid(Pid::from_raw(id.cast_signed())).and_then(ClockId::now);
    ensure(time.is_ok(), has_exited)?;
    Ok(time?.into())
}

/// The CPU time of the children that this process has waited for.
fn of_children() -> Result<Duration> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    let time = usage.user_time() + usage.system_time();
    let micros = time.num_microseconds().unsigned_abs();
    Ok(Duration::from_micros(micros))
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
