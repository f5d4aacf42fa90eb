//! Measures the memory and CPU usage of local processes through `/proc`.

use std::time::Duration;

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
