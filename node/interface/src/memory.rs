//! Finds the process's memory limit.

use std::path::Path;

/// cgroup v1 reports the absence of a limit as a number near `i64::MAX`.
const UNLIMITED_BYTES: u64 = 1 << 60;

/// The memory limit of this process's cgroup (v1 or v2) in bytes, if it has one.
#[must_use]
pub fn cgroup_memory_limit() -> Option<u64> {
    let membership = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    cgroup_limit(Path::new("/sys/fs/cgroup"), &membership)
}

/// The lowest limit of the process's cgroup and its ancestors; `membership` is the content of
/// `/proc/self/cgroup`. A container may see its own cgroup at `root` although its path is longer.
fn cgroup_limit(root: &Path, membership: &str) -> Option<u64> {
    let lowest = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (mount, file) = if controllers.is_empty() {
            (root.to_owned(), "memory.max")
        } else if controllers.split(',').any(|name| name == "memory") {
            (root.join("memory"), "memory.limit_in_bytes")
        } else {
            return None;
        };
        let groups = Path::new(path.trim_start_matches('/')).ancestors();
        let limits = groups.filter_map(|group| {
            let text = std::fs::read_to_string(mount.join(group).join(file)).ok()?;
            text.trim().parse::<u64>().ok()
        });
        limits.min()
    };
    let limit = membership.lines().filter_map(lowest).min();
    limit.filter(|bytes| *bytes < UNLIMITED_BYTES)
}

#[cfg(test)]
mod tests;
