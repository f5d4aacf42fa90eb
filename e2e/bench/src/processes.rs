//! Measures the memory and CPU usage of local processes through `/proc`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use procfs::ProcError;
use procfs::process::{Process, Stat};
use serde::Serialize;

use standby_e2e::error::{Error, Result};

const KIB_PER_MIB: f64 = 1024.0;

/// The resource usage of a process during a measurement.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    /// Resident memory at the end, in MiB.
    pub resident_mib: f64,
    /// Peak resident memory, in MiB.
    pub peak_mib: f64,
    /// CPU usage, in percent of one core.
    #[serde(rename = "processorPercent")]
    pub cpu_percent: f64,
}

/// A process under measurement.
#[derive(Clone, Copy, Debug)]
pub struct ProcessMeter {
    process: i32,
    cpu_time: Duration,
}

impl ProcessMeter {
    /// Starts measuring.
    pub fn begin(process: i32) -> Result<Self> {
        let cpu_time = cpu_time(&of(process)?.stat().map_err(unreadable(process))?);
        Ok(Self { process, cpu_time })
    }

    /// Returns the usage since the start, which was `seconds` ago.
    pub fn end(self, seconds: f64) -> Result<Usage> {
        let process = of(self.process)?;
        let unreadable = unreadable(self.process);
        let stat = process.stat().map_err(&unreadable)?;
        let status = process.status().map_err(&unreadable)?;
        let cpu_time = cpu_time(&stat).saturating_sub(self.cpu_time).as_secs_f64();
        let mib = |kib: Option<u64>| {
            let kib = u32::try_from(kib.unwrap_or_default()).unwrap_or(u32::MAX);
            f64::from(kib) / KIB_PER_MIB
        };
        Ok(Usage {
            resident_mib: mib(status.vmrss),
            peak_mib: mib(status.vmhwm),
            cpu_percent: 100.0 * cpu_time / seconds,
        })
    }
}

/// The CPU usage of several processes during a measurement.
#[derive(Clone, Debug)]
pub struct GroupUsage {
    /// The total time in user mode.
    pub user: Duration,
    /// The total time in the kernel.
    pub system: Duration,
    /// The time of the busiest process.
    pub busiest_process: Duration,
    /// The time of the busiest thread, and its name.
    pub busiest: (Duration, String),
    /// The duration of the measurement.
    pub elapsed: Duration,
}

/// Several processes under measurement.
pub struct GroupMeter {
    processes: Vec<u32>,
    with_children: bool,
    began: Instant,
    /// In user mode and in the kernel.
    ticks: [u64; 2],
    /// The CPU time of each process, by its ID.
    times: BTreeMap<i32, Duration>,
    threads: BTreeMap<i32, Stat>,
}

impl GroupMeter {
    /// Starts measuring.
    pub fn begin(processes: &[u32], with_children: bool) -> Result<Self> {
        let members = processes.iter().map(|id| of(id.cast_signed()));
        let mut members = members.collect::<Result<Vec<_>>>()?;
        if with_children {
            let is_child = |stat: Stat| processes.contains(&stat.ppid.cast_unsigned());
            let all = procfs::process::all_processes()?.flatten();
            members.extend(all.filter(|process| process.stat().is_ok_and(is_child)));
        }
        let mut ticks = [0; 2];
        let mut times = BTreeMap::new();
        let mut threads = BTreeMap::new();
        for member in members {
            // A child that has exited counts in its parent.
            let (Ok(stat), Ok(tasks)) = (member.stat(), member.tasks()) else {
                continue;
            };
            times.insert(stat.pid, cpu_time(&stat));
            ticks[0] += stat.utime + stat.cutime.unsigned_abs();
            ticks[1] += stat.stime + stat.cstime.unsigned_abs();
            threads.extend(
                tasks
                    .flatten()
                    .filter_map(|task| Some((task.tid, task.stat().ok()?))),
            );
        }
        Ok(Self {
            processes: processes.to_vec(),
            with_children,
            began: Instant::now(),
            ticks,
            times,
            threads,
        })
    }

    /// Returns the usage since the start.
    pub fn end(self) -> Result<GroupUsage> {
        let elapsed = self.began.elapsed();
        let now = Self::begin(&self.processes, self.with_children)?;
        let [user, system] =
            [0, 1].map(|at| duration(now.ticks[at].saturating_sub(self.ticks[at])));
        let threads = now.threads.into_iter().map(|(id, stat)| {
            let before = self.threads.get(&id).map_or_default(cpu_time);
            (cpu_time(&stat).saturating_sub(before), stat.comm)
        });
        let before = |id| self.times.get(id).copied().unwrap_or_default();
        let processes = now
            .times
            .iter()
            .map(|(id, time)| time.saturating_sub(before(id)));
        Ok(GroupUsage {
            busiest_process: processes.max().unwrap_or_default(),
            user,
            system,
            busiest: threads.max().unwrap_or_default(),
            elapsed,
        })
    }
}

/// The total CPU time of this process's children that have exited.
pub fn children_cpu_time() -> Result<Duration> {
    let own = Process::myself().and_then(|own| own.stat());
    let stat = own.map_err(unreadable(std::process::id().cast_signed()))?;
    Ok(duration((stat.cutime + stat.cstime).unsigned_abs()))
}

/// The total CPU time of a process.
fn cpu_time(stat: &Stat) -> Duration {
    duration(stat.utime + stat.stime)
}

fn duration(ticks: u64) -> Duration {
    Duration::from_millis(ticks * 1_000 / procfs::ticks_per_second())
}

fn of(process: i32) -> Result<Process> {
    Process::new(process).map_err(unreadable(process))
}

fn unreadable(process: i32) -> impl Fn(ProcError) -> Error {
    move |error| Error::Unexpected(format!("cannot inspect process {process}: {error}"))
}

#[cfg(test)]
mod tests;
