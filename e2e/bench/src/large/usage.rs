//! What a store uses during one part. It is sampled, because processes come and go.
//!
//! | Figure | Meaning |
//! |---|---|
//! | `peakMemoryMb` | The most anonymous memory of one process, which the kernel cannot reclaim |
//! | `peakResidentMb` | The same with its mapped files, such as etcd's database |
//! | `diskMb`, `peakDiskMb` | The files of all nodes with their logs, at the end and at most |
//! | `cpuSeconds`, `readMb`, `writtenMb` | The CPU time and the disk traffic of all processes |

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use procfs::process::Process;

use super::results::{Figures, figures};
use crate::disk::megabytes;

/// The counters of a process since its start, and its memory now.
#[derive(Clone, Copy, Default)]
pub(super) struct Sample {
    ticks: u64,
    read_bytes: u64,
    written_bytes: u64,
    pub anonymous_bytes: u64,
    resident_bytes: u64,
}

impl Sample {
    pub const fn disk_traffic(&self) -> u64 {
        self.read_bytes + self.written_bytes
    }

    /// Returns `None` if the process has exited.
    pub fn of(pid: u32) -> Option<Self> {
        let process = Process::new(pid.cast_signed()).ok()?;
        let (stat, io) = (process.stat().ok()?, process.io().ok()?);
        let status = process.status().ok()?;
        Some(Self {
            ticks: stat.utime + stat.stime,
            read_bytes: io.read_bytes,
            written_bytes: io.write_bytes,
            anonymous_bytes: status.rssanon? << 10,
            resident_bytes: status.vmrss? << 10,
        })
    }
}

pub(super) struct Usage<'a> {
    directory: &'a Path,
    /// The processes that ran at the beginning.
    first: BTreeMap<u32, Sample>,
    last: BTreeMap<u32, Sample>,
    peak_anonymous_bytes: u64,
    peak_resident_bytes: u64,
    disk_bytes: u64,
    peak_disk_bytes: u64,
}

fn samples(pids: &[u32]) -> impl Iterator<Item = (u32, Sample)> {
    pids.iter().filter_map(|&pid| Some((pid, Sample::of(pid)?)))
}

impl<'a> Usage<'a> {
    pub fn begin(pids: &[u32], directory: &'a Path) -> Self {
        Self {
            directory,
            first: samples(pids).collect(),
            last: BTreeMap::new(),
            peak_anonymous_bytes: 0,
            peak_resident_bytes: 0,
            disk_bytes: 0,
            peak_disk_bytes: 0,
        }
    }

    pub fn sample(&mut self, pids: &[u32]) {
        for (pid, sample) in samples(pids) {
            self.peak_anonymous_bytes = self.peak_anonymous_bytes.max(sample.anonymous_bytes);
            self.peak_resident_bytes = self.peak_resident_bytes.max(sample.resident_bytes);
            self.last.insert(pid, sample);
        }
        self.disk_bytes = allocated_bytes(self.directory);
        self.peak_disk_bytes = self.peak_disk_bytes.max(self.disk_bytes);
    }

    pub fn figures(&self) -> Figures {
        let growth = |counter: fn(&Sample) -> u64| -> u64 {
            let before = |pid| self.first.get(pid).map_or(0, counter);
            (self.last.iter())
                .map(|(pid, last)| counter(last).saturating_sub(before(pid)))
                .sum()
        };
        let ticks = growth(|sample| sample.ticks);
        let sizes = [
            ("peakMemoryMb", self.peak_anonymous_bytes),
            ("peakResidentMb", self.peak_resident_bytes),
            ("diskMb", self.disk_bytes),
            ("peakDiskMb", self.peak_disk_bytes),
            ("readMb", growth(|sample| sample.read_bytes)),
            ("writtenMb", growth(|sample| sample.written_bytes)),
        ];
        let sizes = sizes.map(|(name, bytes)| (name, megabytes(bytes)));
        let cpu_seconds = ticks as f64 / procfs::ticks_per_second() as f64;
        figures(sizes.into_iter().chain([("cpuSeconds", cpu_seconds)]))
    }
}

/// The space of the files below `path`, which may vanish meanwhile.
fn allocated_bytes(path: &Path) -> u64 {
    match path.read_dir() {
        Ok(entries) => (entries.flatten())
            .map(|entry| allocated_bytes(&entry.path()))
            .sum(),
        Err(_) => path.metadata().map_or(0, |file| file.blocks() * 512),
    }
}
