//! Finds the process's memory limit, and passes on measurements of its use.

use std::path::{Path, PathBuf};
use std::sync::Once;

use parking_lot::Mutex;

use crate::cgroups;

/// cgroup v1 reports the absence of a limit as a number near `i64::MAX`.
const UNLIMITED_BYTES: u64 = 1 << 60;

/// The memory limit of this process's cgroup (v1 or v2) in bytes, if it has one.
#[must_use]
pub fn cgroup_memory_limit() -> Option<u64> {
    cgroup_limit(Path::new("/"))
}

/// The lowest limit of the process's cgroup and its ancestors.
fn cgroup_limit(root: &Path) -> Option<u64> {
    // Above `memory.high`, the kernel stalls the process.
    let files = ["memory.max", "memory.high", "memory.limit_in_bytes"];
    let groups = cgroups(root, "memory").into_iter();
    let paths = groups.flat_map(|group| files.map(|file| group.join(file)));
    let limits = paths.filter_map(|path| std::fs::read_to_string(path).ok()?.trim().parse().ok());
    limits.min().filter(|bytes| *bytes < UNLIMITED_BYTES)
}

/// The resident memory that the kernel cannot reclaim; `None` without `/proc`.
#[must_use]
pub fn resident_bytes() -> Option<u64> {
    resident_bytes_in(&std::fs::read_to_string("/proc/self/status").ok()?)
}

/// `procfs` cannot parse this file without the fields about signals, which gVisor omits.
fn resident_bytes_in(status: &str) -> Option<u64> {
    static WARNING: Once = Once::new();
    let field = |name| status.lines().find_map(|line| line.strip_prefix(name));
    let value = field("RssAnon:").or_else(|| {
        WARNING.call_once(|| {
            tracing::warn!(
                "the kernel reports no RssAnon, as under gVisor, so the node measures VmRSS; \
                 set STANDBY_MEMORY_LIMIT to the container's limit, because a sandbox may report the pod's"
            );
        });
        field("VmRSS:")
    })?;
    let kib: u64 = value.split_whitespace().next()?.parse().ok()?;
    Some(kib << 10)
}

/// The kernel's buffers for this process's sockets, where they count toward its limit.
#[derive(Debug)]
pub struct SocketMemory {
    statistics: PathBuf,
}

impl SocketMemory {
    /// Returns `None` unless the process's own cgroup v2 has a limit. Version 1 accounts for sockets
    /// separately, and a cgroup without a limit may have many other processes.
    #[must_use]
    pub fn of_process() -> Option<Self> {
        Self::find(Path::new("/"))
    }

    fn find(root: &Path) -> Option<Self> {
        let mut groups = cgroups(root, "memory").into_iter();
        let group = groups.find(|group| group.exists())?;
        let limit = std::fs::read_to_string(group.join("memory.max")).ok()?;
        (limit.trim() != "max").then(|| Self {
            statistics: group.join("memory.stat"),
        })
    }

    /// Their current size.
    #[must_use]
    pub fn bytes(&self) -> Option<u64> {
        let statistics = std::fs::read_to_string(&self.statistics).ok()?;
        statistics
            .lines()
            .find_map(|line| line.strip_prefix("sock "))?
            .parse()
            .ok()
    }
}

type Observer = Box<dyn Fn(u64) + Send>;

/// The binary measures, because it chooses the allocator. The interface that reacts starts later.
static OBSERVER: Mutex<Option<Observer>> = Mutex::new(None);

/// Calls `observer` with each later measurement, in place of any earlier observer.
pub fn observe_memory(observer: impl Fn(u64) + Send + 'static) {
    *OBSERVER.lock() = Some(Box::new(observer));
}

/// Reports how many bytes the process uses that the kernel cannot reclaim.
pub fn report_memory(bytes: u64) {
    if let Some(observer) = &*OBSERVER.lock() {
        observer(bytes);
    }
}

#[cfg(test)]
mod tests;
