//! Reads the kernel's counters in `/proc` and `/sys/fs/cgroup`. `root` is `/` outside tests.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::read_to_string;
use std::path::Path;

use procfs_core::net::InterfaceDeviceStatus;
use procfs_core::process::Schedstat;
use procfs_core::{FromRead as _, Uptime};
use standby_interface::cgroups;

/// A cgroup's CPU bandwidth limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Quota {
    pub millicores: u64,
    /// The total length of the periods in which the quota ran out. The kernel's own throttled time
    /// is summed over CPUs, so it depends on the size of the host.
    pub exhausted_us: u64,
}

impl Quota {
    /// The lowest limit of the process's cgroup and its visible ancestors.
    pub fn read(root: &Path) -> Option<Self> {
        let groups = cgroups(root, "cpu");
        let quotas = groups.iter().filter_map(|group| Self::of_group(group));
        quotas.min_by_key(|quota| quota.millicores)
    }

    /// Returns `None` if the cgroup is unlimited, which the kernel writes as `max` or `-1`.
    fn of_group(group: &Path) -> Option<Self> {
        let read = |name| read_to_string(group.join(name)).unwrap_or_default();
        // Version 2 has both numbers in the first file, and version 1 has the other two.
        let files = ["cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"];
        let limit = files.map(read).join(" ");
        let (quota_us, period_us) = (number(&limit, 0)?, number(&limit, 1)?);
        let statistics = read("cpu.stat");
        let mut lines = statistics.lines();
        let periods = lines.find_map(|line| number(line.strip_prefix("nr_throttled ")?, 0));
        Some(Self {
            millicores: quota_us.saturating_mul(1_000).checked_div(period_us)?,
            exhausted_us: periods.unwrap_or(0).saturating_mul(period_us),
        })
    }
}

/// How long a thread has run on a CPU, and how long it has waited for one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ThreadTimes {
    pub running_us: u64,
    pub waiting_us: u64,
}

/// One reading of the CPU counters, which only grow.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CpuCounters {
    pub quota: Option<Quota>,
    /// The times of each thread, by its ID. Empty if the kernel keeps no scheduler statistics.
    pub threads: BTreeMap<OsString, ThreadTimes>,
    /// The idle time of the host, summed over its CPUs.
    pub host_idle_us: u64,
}

impl CpuCounters {
    pub fn read(root: &Path) -> Option<Self> {
        let uptime = Uptime::from_file(root.join("proc/uptime")).ok()?;
        let tasks = std::fs::read_dir(root.join("proc/self/task")).ok()?;
        let threads = tasks.flatten().filter_map(|task| {
            let statistics = Schedstat::from_file(task.path().join("schedstat")).ok()?;
            let times = ThreadTimes {
                running_us: statistics.sum_exec_runtime / 1_000,
                waiting_us: statistics.run_delay / 1_000,
            };
            Some((task.file_name(), times))
        });
        Some(Self {
            quota: Quota::read(root),
            threads: threads.collect(),
            host_idle_us: uptime.idle_duration().as_micros().try_into().ok()?,
        })
    }
}

/// The bytes that the pod has received and sent, other than on loopback.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Traffic {
    pub received_bytes: u64,
    pub sent_bytes: u64,
}

impl Traffic {
    pub fn read(root: &Path) -> Self {
        let status = InterfaceDeviceStatus::from_file(root.join("proc/self/net/dev"));
        let mut devices = status.map_or_default(|status| status.0);
        devices.remove("lo");
        Self {
            received_bytes: devices.values().map(|device| device.recv_bytes).sum(),
            sent_bytes: devices.values().map(|device| device.sent_bytes).sum(),
        }
    }
}

/// Parses the field at `position` of a line whose fields are separated by whitespace.
fn number(text: &str, position: usize) -> Option<u64> {
    text.split_whitespace().nth(position)?.parse().ok()
}
