//! Measures the resources of the long-running processes, and judges whether they have stopped growing.
//!
//! A series is the mean over the processes of one kind, so that it does not depend on which node is
//! the primary. Packs, compactions and the log's retention make it a sawtooth. A leak raises both its
//! median and its peaks, so the judgment compares both. The median alone also rises along one long
//! tooth, such as that of a memtable which takes half an hour to fill, and the peaks alone are noisy.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::ListParams;
use procfs::process::Process;
use serde::Serialize;
use standby_api::names::{LABEL_CLUSTER, LABEL_RELAY};

use super::logs::children;
use crate::database::Database;
use crate::error::{Error, Result, ensure};
use crate::faults::container_processes;
use crate::interface::Interface;
use crate::operator::operator_pods;

/// The retention of backups is at least an hour, and the retained log fills up within that time too.
const WARM_UP_MINUTES: f64 = 70.0;
/// The span at the end of a run that must be flat.
const FLAT_MINUTES: f64 = 45.0;
/// The growth that counts as flat, beside [`Resource::noise`].
const GROWTH_PERCENT_MAX: f64 = 5.0;
/// A peak leaves out the few highest values, so that one outlier does not set it.
const PEAK_PERCENTILE: usize = 95;
/// Where a node's volume is mounted.
const DATA_DIRECTORY: &str = "var/lib/standby";
const KIB_PER_MIB: f64 = 1024.0;

/// What is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Resource {
    /// Anonymous resident memory, in MiB.
    Memory,
    /// File descriptors.
    OpenFiles,
    /// Threads.
    Threads,
    /// The used space of a volume, in MiB.
    Volume,
    /// The used inodes of a volume.
    Inodes,
    /// The base backups that have not expired.
    Backups,
}

impl Resource {
    /// The change that means nothing, however small the value is.
    fn noise(self) -> f64 {
        match self {
            Self::Memory => 0.5,
            Self::OpenFiles | Self::Threads | Self::Backups => 2.0,
            Self::Volume | Self::Inodes => 8.0,
        }
    }

    fn unit(self) -> &'static str {
        match self {
            Self::Memory => "MiB of memory",
            Self::OpenFiles => "open files",
            Self::Threads => "threads",
            Self::Volume => "MiB of volume",
            Self::Inodes => "inodes",
            Self::Backups => "backups",
        }
    }
}

/// The values of one moment, by the kind of process.
type Values = BTreeMap<(String, Resource), f64>;

/// The measurements of a run.
#[derive(Debug, Default, Serialize)]
pub struct Usage {
    /// When each was taken.
    pub minutes: Vec<f64>,
    /// For each kind of process and resource, a value for each of `minutes`.
    pub series: BTreeMap<String, BTreeMap<Resource, Vec<f64>>>,
}

/// How a series has changed at the end of a run.
#[derive(Debug)]
pub(super) struct Trend<'a> {
    process: &'a str,
    resource: Resource,
    /// In the first and in the last third of the span that must be flat.
    medians: [f64; 2],
    /// In an equally long span before that one, and in that one.
    peaks: [f64; 2],
}

impl Trend<'_> {
    fn is_flat(&self) -> bool {
        [self.medians, self.peaks].into_iter().any(|[first, last]| {
            let allowed = first * GROWTH_PERCENT_MAX / 100.0;
            last - first <= allowed.max(self.resource.noise())
        })
    }
}

impl fmt::Display for Trend<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (process, unit) = (self.process, self.resource.unit());
        let [medians, peaks] =
            [self.medians, self.peaks].map(|[first, last]| format!("{first:.1} to {last:.1}"));
        write!(f, "{process}: {medians} {unit}, with peaks from {peaks}")
    }
}

impl Usage {
    pub(super) fn record(&mut self, minute: f64, values: Values) {
        self.minutes.push(minute);
        for ((process, resource), value) in values {
            let of_process = self.series.entry(process).or_default();
            of_process.entry(resource).or_default().push(value);
        }
    }

    fn all_series(&self) -> impl Iterator<Item = (&str, Resource, &[f64])> {
        self.series.iter().flat_map(|(process, series)| {
            let series = series.iter();
            series.map(|(resource, values)| (process.as_str(), *resource, values.as_slice()))
        })
    }

    /// The newest figures of memory and volumes, for a line of progress.
    pub(super) fn latest(&self) -> String {
        let figures = self.series.iter().map(|(process, series)| {
            let last = |resource| series.get(&resource).and_then(|values| values.last());
            let memory = last(Resource::Memory).unwrap_or(&0.0);
            let volume = last(Resource::Volume).map(|mib| format!(" (volume {mib:.0})"));
            format!("{process} {memory:.1} MiB{}", volume.unwrap_or_default())
        });
        figures.collect::<Vec<_>>().join(", ")
    }

    fn duration(&self) -> f64 {
        self.minutes.last().copied().unwrap_or_default()
    }

    /// Whether everything has had the time to reach its bound before the span that must be flat.
    pub(super) fn is_long_enough(&self) -> bool {
        self.duration() >= WARM_UP_MINUTES + FLAT_MINUTES
    }

    pub(super) fn trends(&self) -> impl Iterator<Item = Trend<'_>> {
        let span = FLAT_MINUTES.min(self.duration());
        let start = self.duration() - span;
        let index = |minute: f64| self.minutes.partition_point(|at| *at < minute);
        let first = index(start)..index(start + span / 3.0);
        let last = index(start + span * 2.0 / 3.0)..self.minutes.len();
        let before = index(start - span)..first.start.max(1);
        let whole = first.start..last.end;
        self.all_series()
            .filter_map(move |(process, resource, values)| {
                let of =
                    |span: &Range<usize>, percent| percentile(values.get(span.clone())?, percent);
                Some(Trend {
                    process,
                    resource,
                    medians: [of(&first, 50)?, of(&last, 50)?],
                    peaks: [of(&before, PEAK_PERCENTILE)?, of(&whole, PEAK_PERCENTILE)?],
                })
            })
    }

    /// The series that still grow at the end of a run that is long enough to judge.
    pub(super) fn problems(&self) -> impl Iterator<Item = String> {
        self.trends()
            .filter(|trend| self.is_long_enough() && !trend.is_flat())
            .map(|trend| format!("still growing: {trend}"))
    }
}

fn percentile(values: &[f64], percent: usize) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted.get(sorted.len() * percent / 100).copied()
}

/// The processes and the archives that are measured.
pub(super) struct Meter {
    /// By their kind. A handle keeps referring to its process, so a restart is an error.
    processes: BTreeMap<String, Vec<(String, Process)>>,
    /// The directory of each archiver in the bucket.
    archives: BTreeMap<String, PathBuf>,
}

impl Meter {
    /// Finds the operators, and the nodes, relays and archivers of `clusters`.
    pub(super) async fn new(clusters: &[Database<'_>; 2], bucket: PathBuf) -> Result<Self> {
        let [
            Database {
                cluster, namespace, ..
            },
            _,
        ] = clusters;
        let operators = operator_pods(cluster).await?.into_iter();
        let mut pods: Vec<_> = operators.map(|pod| ("operator".to_owned(), pod)).collect();
        let mut archives = BTreeMap::new();
        let all = cluster.api.objects::<Pod>(namespace);
        let all = all.list(&ListParams::default()).await?.items;
        for db in clusters {
            let interface = match db.interface {
                Interface::Etcd => "etcd",
                Interface::Zeo => "ZEO",
            };
            let status = db.status().await?;
            for pod in &all {
                let has = |label| pod.labels().get(label) == Some(&db.name);
                let kind = if status.nodes.iter().any(|node| node.name == pod.name_any()) {
                    "node"
                } else if has(LABEL_RELAY) {
                    "relay"
                } else if has(LABEL_CLUSTER) && is_long_running(pod) {
                    "archiver"
                } else {
                    continue;
                };
                pods.push((format!("{interface} {kind}"), pod.clone()));
            }
            let id = status.backup.unwrap_or_default().cluster_id;
            let archive = format!("standby/{namespace}/{}/{id}", db.name);
            archives.insert(format!("{interface} archiver"), bucket.join(archive));
        }
        let mut processes = BTreeMap::<_, Vec<_>>::new();
        for (kind, pod) in pods {
            for container in pod.spec.iter().flat_map(|spec| &spec.containers) {
                for id in container_processes(cluster, &pod, &container.name)? {
                    let of_kind = processes.entry(kind.clone()).or_default();
                    of_kind.push((pod.name_any(), Process::new(id)?));
                }
            }
        }
        ensure(processes.len() == 1 + 3 * clusters.len(), || {
            format!("only these processes were found: {:?}", processes.keys())
        })?;
        Ok(Self {
            processes,
            archives,
        })
    }

    /// Fails if a process has ended.
    pub(super) fn measure(&self) -> Result<Values> {
        let mut values = Values::new();
        for (kind, processes) in &self.processes {
            for (pod, process) in processes {
                let ended = |error| Error::Unexpected(format!("{pod} has restarted: {error}"));
                for (resource, value) in of_process(process, kind).map_err(ended)? {
                    let mean = values.entry((kind.clone(), resource)).or_default();
                    *mean += value / number(processes.len());
                }
            }
        }
        for (kind, directory) in &self.archives {
            values.insert((kind.clone(), Resource::Backups), listed(directory)?);
        }
        Ok(values)
    }
}

/// Distinguishes the archiver from the pod of a verification.
fn is_long_running(pod: &Pod) -> bool {
    let policy = pod
        .spec
        .iter()
        .find_map(|spec| spec.restart_policy.as_deref());
    policy == Some("Always")
}

fn of_process(process: &Process, kind: &str) -> Result<Vec<(Resource, f64)>> {
    let status = process.status()?;
    let memory = number(status.rssanon.unwrap_or_default()) / KIB_PER_MIB;
    let mut values = vec![
        (Resource::Memory, memory),
        (Resource::OpenFiles, number(process.fd_count()?)),
        (Resource::Threads, number(status.threads)),
    ];
    if kind.ends_with("node") {
        let volume = rustix::fs::statvfs(format!("/proc/{}/root/{DATA_DIRECTORY}", process.pid))?;
        let used_kib = (volume.f_blocks - volume.f_bfree) * volume.f_frsize / 1024;
        values.push((Resource::Volume, number(used_kib) / KIB_PER_MIB));
        values.push((Resource::Inodes, number(volume.f_files - volume.f_ffree)));
    }
    Ok(values)
}

/// Counts the base backups in the bucket, because the status lists only the newest.
fn listed(directory: &Path) -> Result<f64> {
    let has = |path: &PathBuf, extension| path.with_extension(extension).exists();
    let bases = children(directory).flat_map(|(_, history)| children(&history.join("base")));
    let manifests = bases.filter(|(name, _)| name.ends_with(".manifest"));
    let count = manifests.filter(|(_, path)| !has(path, "retired")).count();
    ensure(count > 0, || {
        format!("{} has no base backup", directory.display())
    })?;
    Ok(number(count))
}

fn number(value: impl TryInto<u32>) -> f64 {
    f64::from(value.try_into().unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests;
