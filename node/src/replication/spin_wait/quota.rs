//! Finds out whether the process's cgroup allows it less than one CPU.

use std::path::Path;

/// Whether the container's CPU quota is below one CPU. A container sees its own cgroup at the root.
pub(super) fn is_below_one_cpu() -> bool {
    is_below_one_cpu_in(Path::new("/sys/fs/cgroup"))
}

fn is_below_one_cpu_in(root: &Path) -> bool {
    let files = ["cpu.max", "cpu/cpu.cfs_quota_us", "cpu/cpu.cfs_period_us"];
    // v2 has quota and period in one file, and v1 in two. No quota reads `max` or `-1`.
    let texts = files.map(|name| std::fs::read_to_string(root.join(name)).unwrap_or_default());
    let words = texts.iter().flat_map(|text| text.split_whitespace());
    let mut numbers = words.map(str::parse::<u64>);
    matches!((numbers.next(), numbers.next()), (Some(Ok(quota)), Some(Ok(period))) if quota < period)
}

#[cfg(test)]
mod tests;
