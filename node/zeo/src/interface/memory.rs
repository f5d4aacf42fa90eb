//! Finds the process's memory limit and divides it among caches and buffers.

use std::path::Path;

use super::limits::{
    BUFFERS_DIVISOR, INDEX_CACHE_DIVISOR, MEMORY_DEFAULT_BYTES, MEMORY_MIN_BYTES, MEMTABLE_DIVISOR,
    STORE_CACHE_DIVISOR,
};

/// cgroup v1 reports the absence of a limit as a number near `i64::MAX`.
const UNLIMITED_BYTES: u64 = 1 << 60;

/// The shares of the memory limit. The rest is left to replication, connections and the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Budget {
    pub(super) limit: u64,
    pub(super) store_cache: u64,
    pub(super) index_cache: u64,
    pub(super) memtable: u64,
    /// Requests and replies in flight, across all connections.
    pub(super) buffers: u64,
}

impl Budget {
    /// Divides the `configured` limit, or else the cgroup's.
    pub(super) fn new(configured: Option<u64>) -> Self {
        let limit = configured.or_else(|| {
            let membership = std::fs::read_to_string("/proc/self/cgroup").ok()?;
            cgroup_limit(Path::new("/sys/fs/cgroup"), &membership)
        });
        let limit = limit.unwrap_or(MEMORY_DEFAULT_BYTES).max(MEMORY_MIN_BYTES);
        Self {
            limit,
            store_cache: limit / STORE_CACHE_DIVISOR,
            index_cache: limit / INDEX_CACHE_DIVISOR,
            memtable: (limit / MEMTABLE_DIVISOR).min(standby_store::limits::ENGINE_MEMTABLE_BYTES),
            buffers: limit / BUFFERS_DIVISOR,
        }
    }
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

/// Parses `--memory-limit`. As in Kubernetes, `G` is decimal and `Gi` is binary.
pub(super) fn parse_limit(text: &str) -> Result<u64, String> {
    let bytes = parse_size(text).ok_or("must be a size such as 512Mi, 2Gi, 1.5GB or 1073741824")?;
    if bytes < MEMORY_MIN_BYTES {
        return Err(format!("must be at least {}Mi", MEMORY_MIN_BYTES >> 20));
    }
    Ok(bytes)
}

fn parse_size(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase();
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = &text[number.len()..];
    let unit: u128 = match unit.strip_suffix('b').unwrap_or(unit) {
        "" => 1,
        "k" => 1_000,
        "m" => 1_000_000,
        "g" => 1_000_000_000,
        "t" => 1_000_000_000_000,
        "ki" => 1 << 10,
        "mi" => 1 << 20,
        "gi" => 1 << 30,
        "ti" => 1 << 40,
        _ => return None,
    };
    let number = number.trim_end();
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let scale = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    u64::try_from(digits.checked_mul(unit)? / scale).ok()
}

#[cfg(test)]
mod tests;
