//! How the clusters that have had one name descend from each other (B9), and what a survey reports of
//! their archives. The node reads these facts from the store, and the operator decides with them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::{Epoch, Index};

/// Maximum number of archives that a survey describes, apart from that of the retained volumes. The
/// report must fit the 4,096 bytes of a container's termination message.
pub const SURVEYED_MAX: usize = 4;

/// The [fingerprint](Origin::source) of an etcd that a cutover has frozen.
pub const SOURCE_FROZEN: &str = "frozen";

/// Where an archive ends. The value rises for as long as the archive's cluster runs, and does not depend
/// on any clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct End {
    /// The newest history.
    pub history: Epoch,
    /// The highest index in that history.
    pub index: Index,
    /// The sequence number of the last tip at that index, which rises while the cluster is idle.
    pub tip: u64,
}

/// What a cluster's data began with. Its PVCs and its archive store this, so it outlives the resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Origin {
    /// The keys of the `spec.bootstrap` requests that this cluster or a predecessor has carried out or
    /// declined, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bootstraps: Vec<String>,
    /// A fingerprint of what the source of the last request held then. It differs once the source has
    /// taken another write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The archives under the same name whose place this cluster has taken, with where each ended then.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub replaces: BTreeMap<String, End>,
    /// The last jump with which the data was taken back to older volumes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jump: Option<Jump>,
    /// Another site is the home, so this data must not accept writes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_demoted: bool,
    /// The cluster has stopped its archiver on purpose, and may resume. Only archives record this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_hibernated: bool,
}

/// A new history for volumes that may lack acknowledged writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Jump {
    /// The history begins in this epoch, or in a later one.
    pub epoch: Epoch,
    /// A bound on the entries and revisions that the discarded histories can have reached.
    pub entries: u64,
}

/// Whether a cluster still writes an archive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Writer {
    /// Its archiver has closed it, or has written nothing for longer than an idle one does.
    Stopped,
    /// It is not closed, and its last object is too recent to tell.
    #[default]
    Unknown,
    /// It has grown while it was watched.
    Running,
}

/// One archive, as a survey finds it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ArchiveSummary {
    /// The ID of its cluster.
    pub id: String,
    /// Where it ends.
    pub end: End,
    /// The epoch of its last entry.
    pub last_epoch: Epoch,
    /// The highest etcd revision of its base backups. 0 for ZEO.
    pub highest_revision: u64,
    /// The time of its last write, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_write_ms: Option<u64>,
    /// Whether it is still written.
    pub writer: Writer,
    /// Its cluster was restored from an archive, here or elsewhere, or has no record that rules that out.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_restored: bool,
    /// What its cluster began with. Releases up to 0.10.0 did not record that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    /// The archives that it has replaced: those of its origin, and the one that it was restored from.
    #[serde(skip)]
    pub replaces: BTreeMap<String, End>,
    /// Another archive has taken its place. [`Survey::new`] sets this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_superseded: bool,
    /// Why its latest state cannot be restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The archives under one name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Survey {
    /// Those that no other supersedes, and that of the retained volumes, oldest first.
    pub archives: Vec<ArchiveSummary>,
    /// The number of older archives that no other supersedes, and that did not fit.
    pub omitted: usize,
}

/// Sets `is_superseded` on each archive that a restorable one has replaced, and that has not grown since.
pub fn mark_superseded(archives: &mut [ArchiveSummary]) {
    let is_replaced = |archive: &ArchiveSummary| {
        archives.iter().any(|other| {
            let replaced_at = other.replaces.get(&archive.id);
            other.id != archive.id
                && other.problem.is_none()
                && replaced_at.is_some_and(|end| archive.end <= *end)
        })
    };
    let replaced: Vec<bool> = archives.iter().map(is_replaced).collect();
    // Old volumes that replace their own successor form a cycle until their archive grows.
    let is_cycle = replaced.iter().all(|is_replaced| *is_replaced);
    for (archive, is_replaced) in archives.iter_mut().zip(replaced) {
        archive.is_superseded = is_replaced && !is_cycle;
    }
}

impl ArchiveSummary {
    /// Whether its cluster was hibernated when it last wrote the archive.
    #[must_use]
    pub fn is_hibernated(&self) -> bool {
        self.origin.iter().any(|origin| origin.is_hibernated)
    }
}

impl Survey {
    /// Reduces all `archives` under a name, oldest first, to the report. `retained` is the cluster ID of
    /// the retained volumes.
    #[must_use]
    pub fn new(mut archives: Vec<ArchiveSummary>, retained: Option<&str>) -> Self {
        mark_superseded(&mut archives);
        let is_other = |archive: &ArchiveSummary| Some(archive.id.as_str()) != retained;
        archives.retain(|archive| !archive.is_superseded || !is_other(archive));
        let others = archives.iter().filter(|archive| is_other(archive)).count();
        let omitted = others.saturating_sub(SURVEYED_MAX);
        let oldest = archives.extract_if(.., |archive| is_other(archive));
        oldest.take(omitted).for_each(drop);
        for archive in &mut archives {
            archive.replaces.clear();
            if let Some(origin) = &mut archive.origin {
                origin.replaces.clear();
            }
        }
        Self { archives, omitted }
    }
}
