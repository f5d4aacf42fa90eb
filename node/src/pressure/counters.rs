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
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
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
            let quotas = groups.filter_map(|it| Self::of_group(&root.join(mount).join(it), files));
            quotas.min_by_key(|quota| quota.millicores)
        };
        membership.lines().find_map(lowest)
    }

    /// `files` hold the quota and the period. No quota reads `max` or `-1`.
    fn of_group(group: &Path, files: &[&str]) -> Option<Self> {
        let read = |name: &&str| read_to_string(group.join(name)).unwrap_or_default();
        let limit = files.iter().map(read).collect::<Vec<_>>().join(" ");
        let [quota_us, period_us] = [number(&limit, 0)?, number(&limit, 1)?];
        let statistics = read(&"cpu.stat");
        let mut lines = statistics.lines();
        let periods = lines.find_map(|line| number(line.strip_prefix("nr_throttled ")?, 0));
        Some(Self {
            millicores: quota_us.saturating_mul(1_000).checked_div(period_us)?,
            exhausted_us: periods.unwrap_or(0).saturating_mul(period_us),
        })
    }
}

/// One reading of the CPU counters, which only grow.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CpuCounters {
    pub quota: Option<Quota>,
    /// For each thread, the time on a CPU and the time spent waiting for one, in microseconds.
    /// Empty if the kernel keeps no scheduler statistics.
    pub threads: BTreeMap<OsString, [u64; 2]>,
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
            let nanoseconds = [number(&text, 0)?, number(&text, 1)?];
            Some((task.file_name(), nanoseconds.map(|time| time / 1_000)))
        });
        Some(Self {
            quota: Quota::read(root),
            threads: threads.collect(),
            host_idle_us: idle_centiseconds.saturating_mul(10_000),
        })
    }
}

/// The bytes that the pod has received and sent, other than on loopback.
pub(super) fn traffic_bytes(root: &Path) -> [u64; 2] {
    let text = read_to_string(root.join("proc/self/net/dev")).unwrap_or_default();
    [0, 8].map(|column| {
        let devices = text.lines().filter_map(|line| line.split_once(':'));
        let devices = devices.filter(|(name, _)| name.trim() != "lo");
        devices.filter_map(|(_, row)| number(row, column)).sum()
    })
}

fn number(text: &str, position: usize) -> Option<u64> {
    text.split_whitespace().nth(position)?.parse().ok()
}
