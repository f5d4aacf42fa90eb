//! Chooses among the archives at one URL (B9).
//!
//! A cluster that was restored from an archive may have replaced its source, or may be a drill that
//! the source outlived. Each restore therefore records where the source's archive ended. The new
//! cluster's archive supersedes the source's archive only while the latter still ends at that point.

use std::collections::{BTreeMap, BTreeSet};

use standby_control::archive::{ARCHIVE_AMBIGUOUS, ARCHIVE_NOT_FOUND};
use standby_core::lineage::{ArchiveSummary, End, mark_superseded};

use crate::catalog::{Clusters, rfc3339};
use crate::error::{Error, Result};
use crate::format::record::Cluster;
use crate::limits::LISTED_MAX;

const CHOOSE: &str = "choose the source with --source-cluster-id";

/// How far an archive reaches.
#[derive(Debug, Default)]
pub(crate) struct Extent {
    pub end: End,
    /// The last restorable time, if there is one. Its value is only shown to the user.
    pub until_ms: Option<u64>,
    /// Where the archive ended when each of its successors was restored, if that is recorded.
    pub restores: BTreeMap<String, End>,
}

/// The archives at one URL.
pub(crate) struct Lineage {
    pub clusters: Clusters,
    /// The extent of each archive. It is empty if there is only one archive or the user has named one.
    pub extents: BTreeMap<String, Extent>,
}

impl Lineage {
    /// The archives of the clusters that were restored from `id`.
    pub fn successors<'a>(&'a self, id: &'a str) -> impl Iterator<Item = &'a str> {
        let all = self.clusters.intact.iter();
        all.filter(move |(_, cluster)| cluster.restored_from.as_deref() == Some(id))
            .map(|(successor, _)| successor.as_str())
    }

    /// Whether `id` has grown since `successor` was restored from it; `None` without a record.
    fn has_grown(&self, id: &str, successor: &str) -> Option<bool> {
        let extent = self.extents.get(id)?;
        Some(extent.end > *extent.restores.get(successor)?)
    }

    /// The IDs of the archives that another one has replaced.
    fn superseded(&self) -> BTreeSet<String> {
        let summary = |(id, extent): (&String, &Extent)| {
            let record = self.clusters.intact.iter().find(|(other, _)| other == id);
            let replaces = record.map_or_default(|(_, record)| {
                let source = record.restored_from.as_ref();
                let source = source.and_then(|source| self.extents.get(source));
                record.replaces(source.and_then(|source| source.restores.get(id).copied()))
            });
            ArchiveSummary {
                id: id.clone(),
                end: extent.end,
                replaces,
                problem: (extent.until_ms.is_none()).then(|| "it has no backup".to_owned()),
                ..ArchiveSummary::default()
            }
        };
        let mut all: Vec<_> = self.extents.iter().map(summary).collect();
        mark_superseded(&mut all);
        all.retain(|archive| archive.is_superseded);
        all.into_iter().map(|archive| archive.id).collect()
    }

    /// Returns the `named` archive, or else the only one that no other supersedes. If there are several,
    /// it fails instead of guessing. `new_id` is the ID that the restored cluster gets. The archive's
    /// record may be unreadable.
    pub fn source(
        &self,
        named: Option<&str>,
        new_id: Option<&str>,
        url: &str,
    ) -> Result<(&str, Option<&Cluster>)> {
        let Clusters { intact, damaged } = &self.clusters;
        if let Some((id, _)) = intact.iter().find(|(id, _)| Some(id.as_str()) == new_id)
            && named.is_none_or(|named| named == id)
        {
            let message = format!(
                "--cluster-id is the ID of the new cluster, but {url} already holds an archive of {id}; \
                 give a new ID or none, and {CHOOSE}"
            );
            return Err(Error::new(ARCHIVE_AMBIGUOUS, message));
        }
        let superseded = self.superseded();
        let is_candidate = |id: &str| match named {
            Some(named) => named == id,
            None => !superseded.contains(id),
        };
        let candidates: Vec<_> = intact.iter().filter(|(id, _)| is_candidate(id)).collect();
        let mut without_record = damaged.iter().filter(|(id, _)| is_candidate(id));
        if let Some((id, error)) = without_record.next() {
            if candidates.is_empty() && without_record.next().is_none() {
                return Ok((id, None));
            }
            let message = format!("{error}, so it is unknown whether {id} is the newest; {CHOOSE}");
            return Err(Error::new(error.reason, message));
        }
        let (reason, what) = match (named, &candidates[..]) {
            (_, [(id, cluster)]) => return Ok((id, Some(cluster))),
            _ if intact.is_empty() => (ARCHIVE_NOT_FOUND, "no archive".to_owned()),
            (Some(id), _) => {
                let listed = self.list(intact.iter());
                let what = format!("no archive of the cluster {id}, only of {listed}");
                (ARCHIVE_NOT_FOUND, what)
            }
            (None, _) => {
                let doubt = candidates.iter().rev().find_map(|(id, _)| self.doubt(id));
                let doubt = doubt.unwrap_or_default();
                let listed = self.list(candidates);
                let mut what =
                    format!("the archives of several clusters{doubt}; {CHOOSE}: {listed}");
                // The candidates may all be drills of a source that has stopped since.
                let superseded = self.list(intact.iter().filter(|(id, _)| !is_candidate(id)));
                if !superseded.is_empty() {
                    what = format!("{what}; or a superseded one: {superseded}");
                }
                (ARCHIVE_AMBIGUOUS, what)
            }
        };
        Err(Error::new(reason, format!("{url} holds {what}")))
    }

    /// A clause for an error message that says why the newest successor of `id` does not supersede it.
    fn doubt(&self, id: &str) -> Option<String> {
        let successor = self.successors(id).last()?;
        Some(match self.has_grown(id, successor) {
            Some(false) => {
                format!(", and {successor}, which was restored from {id}, has no backup")
            }
            Some(true) => format!(", and {id} kept running after {successor} was restored from it"),
            None => format!(
                ", and no record shows whether {id} kept running after {successor} was restored from it"
            ),
        })
    }

    /// Describes the newest of `archives`.
    fn list<'a>(&self, archives: impl IntoIterator<Item = &'a (String, Cluster)>) -> String {
        let describe = |(id, cluster): &(String, Cluster)| {
            let until = self.extents.get(id).map(|extent| match extent.until_ms {
                Some(ms) => format!(", until {}", rfc3339(ms)),
                None => ", not restorable".to_owned(),
            });
            let since = rfc3339(cluster.created_unix_ms);
            format!("{id} (since {since}{})", until.unwrap_or_default())
        };
        let mut listed: Vec<_> = archives.into_iter().map(describe).collect();
        let omitted = listed.len().saturating_sub(LISTED_MAX);
        if omitted > 0 {
            listed.splice(..omitted, [format!("{omitted} older")]);
        }
        listed.join(", ")
    }
}

#[cfg(test)]
mod tests;
