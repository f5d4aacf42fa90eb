//! Parses the kernel's counters in `/proc` and `/sys/fs/cgroup`. `root` is `/` outside tests.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::read_to_string;
use std::path::Path;

/// A cgroup's CPU bandwidth limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Quota {
    pub millicores: u64,
    /// The total length of the periods in which the quota ran out. The kernel's own throttled time
    /// is summed over CPUs, so it depends on the size of the host.
    pub exhausted_us: u64,
}

impl Quota {
    /// The lowest limit of the process's cgroup (v1 or v2) and its visible ancestors. A container
    /// may see its own cgroup at the mount point although its path is longer.
    pub fn read(root: &Path) -> Option<Self> {
        let membership = read_to_string(root.join("proc/self/cgroup")).ok()?;
        let lowest = |line: &str| {
            let (_hierarchy, rest) = line.split_once(':')?;
            let (controllers, path) = rest.split_once(':')?;
            let (mount, files): (_, &[&str]) = if controllers.is_empty() {
                ("sys/fs/cgroup", &["cpu.max"])
            } else if controllers.split(',').any(|name| name == "cpu") {
                (
                    "sys/fs/cgroup/cpu",
                    &["cpu.cfs_quota_us", "cpu.cfs_period_us"],
                )
            } else {
                return None;
            };
            let groups = Path::new(path.trim_start_matches('/')).ancestors();
            let quotas =
                groups.filter_map(|group| Self::of_group(&root.join(mount).join(group), files));
            quotas.min_by_key(|quota| quota.millicores)
        };
        membership.lines().find_map(lowest)
    }

    /// Reads one cgroup, whose `files` hold the quota and the period. Returns `None` if it is unlimited,
    /// which the kernel writes as `max` or `-1`.
    fn of_group(group: &Path, files: &[&str]) -> Option<Self> {
        let read = |name: &&str| read_to_string(group.join(name)).unwrap_or_default();
        let limit = files.iter().map(read).collect::<Vec<_>>().join(" ");
        let quota_us = number(&limit, 0)?;
        let period_us = number(&limit, 1)?;
        let statistics = read(&"cpu.stat");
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
        let uptime = read_to_string(root.join("proc/uptime")).ok()?;
        // Both fields are seconds with two decimals.
        let idle_centiseconds = number(&uptime.replace('.', ""), 1)?;
        let tasks = std::fs::read_dir(root.join("proc/self/task")).ok()?;
        let threads = tasks.flatten().filter_map(|task| {
            let text = read_to_string(task.path().join("schedstat")).ok()?;
            let times = ThreadTimes {
                running_us: number(&text, 0)? / 1_000,
                waiting_us: number(&text, 1)? / 1_000,
            };
            Some((task.file_name(), times))
        });
        Some(Self {
            quota: Quota::read(root),
            threads: threads.collect(),
            host_idle_us: idle_centiseconds.saturating_mul(10_000),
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
        let text = read_to_string(root.join("proc/self/net/dev")).unwrap_or_default();
        let sum_of_column = |column| {
            let devices = text.lines().filter_map(|line| line.split_once(':'));
            let devices = devices.filter(|(name, _)| name.trim() != "lo");
            devices.filter_map(|(_, row)| number(row, column)).sum()
        };
        Self {
            received_bytes: sum_of_column(0),
            sent_bytes: sum_of_column(8),
        }
    }
}

/// Parses the field at `position` of a line whose fields are separated by whitespace.
fn number(text: &str, position: usize) -> Option<u64> {
    text.split_whitespace().nth(position)?.parse().ok()
}
