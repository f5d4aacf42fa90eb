//! What a store costs without faults.

#![allow(
    clippy::cast_precision_loss,
    reason = "counts and sizes are far below 2^52"
)]

use std::time::{Duration, Instant};

use anyhow::Result;
use procfs::process::Process;
use procfs::{CurrentSI as _, KernelStats};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::clients::Clients;
use crate::processes::GroupMeter;
use crate::{percentile, rounded};

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Cost {
    /// The CPU time of the store's processes, in percent of one CPU.
    pub cpu_percent: f64,
    /// The peak of the processes' anonymous memory (`RssAnon`), which leaves out the file that etcd maps.
    pub peak_mib: f64,
    /// The 99th percentile of the clients' requests.
    pub p99_ms: f64,
    /// How busy all CPUs of the machine were. Above 70, the load is too high for the faults.
    pub machine_busy_percent: f64,
}

impl Cost {
    /// The median of each figure.
    pub fn median(rounds: &[Self]) -> Self {
        let median = |figure: fn(&Self) -> f64| {
            percentile(&rounds.iter().map(figure).collect::<Vec<_>>(), 50).unwrap_or_default()
        };
        Self {
            cpu_percent: median(|cost| cost.cpu_percent),
            peak_mib: median(|cost| cost.peak_mib),
            p99_ms: median(|cost| cost.p99_ms),
            machine_busy_percent: median(|cost| cost.machine_busy_percent),
        }
    }
}

pub(super) async fn measure(
    processes: &[u32],
    clients: &Clients,
    duration: Duration,
) -> Result<Cost> {
    let began = Instant::now();
    let meter = GroupMeter::begin(processes, false)?;
    let before = machine_ticks()?;
    let mut peak_kib = 0;
    while began.elapsed() < duration {
        sleep(Duration::from_secs(1)).await;
        let own_kib = |id: &u32| {
            Ok(Process::new(id.cast_signed())?
                .status()?
                .rssanon
                .unwrap_or(0))
        };
        peak_kib = peak_kib.max(processes.iter().map(own_kib).sum::<Result<u64>>()?);
    }
    let usage = meter.end()?;
    let after = machine_ticks()?;
    let requests = clients.requests_since(began);
    let times_ms: Vec<f64> = requests
        .iter()
        .map(|request| request.took.as_secs_f64() * 1e3)
        .collect();
    Ok(Cost {
        cpu_percent: rounded(100.0 * (usage.user + usage.system).div_duration_f64(usage.elapsed)),
        peak_mib: rounded(peak_kib as f64 / 1024.0),
        p99_ms: rounded(percentile(&times_ms, 99).unwrap_or_default()),
        machine_busy_percent: rounded(
            100.0 * (after.busy - before.busy) as f64 / (after.total - before.total) as f64,
        ),
    })
}

/// The time of all CPUs since the boot.
struct Ticks {
    busy: u64,
    total: u64,
}

fn machine_ticks() -> Result<Ticks> {
    let cpu = KernelStats::current()?.total;
    let interrupts = cpu.irq.unwrap_or(0) + cpu.softirq.unwrap_or(0);
    let busy = cpu.user + cpu.nice + cpu.system + interrupts;
    let total = busy + cpu.idle + cpu.iowait.unwrap_or(0);
    Ok(Ticks { busy, total })
}
