//! Writes and reads the records that restores leave in their source's archive (B9).

use std::collections::BTreeMap;
use std::time::Duration;

use standby_control::archive::STORE_UNREACHABLE;
use standby_core::lineage::End;

use super::{Archive, clusters};
use crate::catalog::{Catalog, Range};
use crate::error::{Error, Result};
use crate::format::names;
use crate::format::record::Cluster;
use crate::limits::{PREDECESSORS_MAX, RECORD_RESTORE_MS};
use crate::lineage::{Extent, Lineage};
use crate::store::Store;
use crate::target;

/// Finds the archive to read. `source_id` names it, and `new_id` is the ID of the new cluster. The
/// archive's record is returned if it can be read.
pub async fn find_source(
    store: Store,
    source_id: Option<&str>,
    new_id: Option<&str>,
) -> Result<(Archive, Option<Cluster>)> {
    let mut lineage = Lineage {
        clusters: clusters(&store, source_id).await?,
        extents: BTreeMap::new(),
    };
    let intact = lineage.clusters.intact.iter().map(|(id, _)| id);
    let damaged = lineage.clusters.damaged.iter().map(|(id, _)| id);
    let all: Vec<_> = intact.chain(damaged).cloned().collect();
    if source_id.is_none() && all.len() > 1 {
        for id in all {
            let archive = Archive::new(store.clone(), &id);
            let extent = archive.extent(lineage.successors(&id).collect()).await?;
            lineage.extents.insert(id, extent);
        }
    }
    let (id, cluster) = lineage.source(source_id, new_id, &store.to_string())?;
    Ok((Archive::new(store, id), cluster.cloned()))
}

impl Archive {
    /// The archive `id` next to this one, with its record and its catalog, if it can be read.
    async fn neighbor(&self, id: Option<String>) -> Result<Option<(Self, Cluster, Catalog)>> {
        let Some(archive) = id.map(|id| self.sibling(&id)) else {
            return Ok(None);
        };
        match archive.cluster().await {
            Ok(Some(record)) => Ok(Some((archive.clone(), record, archive.catalog().await?))),
            Err(error) if !error.is_unreadable() => Err(error),
            Ok(None) | Err(_) => Ok(None),
        }
    }

    /// The ID and the restorable ranges of `source`, which this archive's cluster was restored from,
    /// then those of its source, and so on.
    pub async fn predecessors(
        &self,
        mut source: Option<String>,
    ) -> Result<Vec<(String, Vec<Range>)>> {
        let mut found = Vec::new();
        while found.len() < PREDECESSORS_MAX
            && let Some((archive, record, catalog)) = self.neighbor(source).await?
        {
            found.push((archive.cluster_id, catalog.ranges()));
            source = record.restored_from;
        }
        Ok(found)
    }

    /// The newest predecessor that began by `time_ms`, if this archive began later. `cluster` and
    /// `catalog` are this archive's.
    pub async fn predecessor_at(
        &self,
        cluster: &Cluster,
        catalog: &Catalog,
        time_ms: u64,
    ) -> Result<Option<(Self, Cluster, Catalog)>> {
        let has_begun = |catalog: &Catalog| {
            catalog
                .ranges()
                .iter()
                .any(|range| range.from_ms <= time_ms)
        };
        // A predecessor that kept running has other data for the times that retention has removed here.
        let is_expired = cluster.created_unix_ms <= time_ms;
        if is_expired || has_begun(catalog) {
            return Ok(None);
        }
        let mut source = cluster.restored_from.clone();
        for _ in 0..PREDECESSORS_MAX {
            match self.neighbor(source).await? {
                Some((_, record, catalog))
                    if record.created_unix_ms > time_ms && !has_begun(&catalog) =>
                {
                    source = record.restored_from;
                }
                found => return Ok(found),
            }
        }
        Ok(None)
    }

    /// The predecessor that `mark` belongs to, if it [precedes](target::precedes) this archive.
    pub async fn predecessor_with(
        &self,
        cluster: &Cluster,
        catalog: &Catalog,
        mark: u64,
        is_revision: bool,
    ) -> Result<Option<(Self, Cluster, Catalog)>> {
        let mut found: Option<(Self, Cluster, Catalog)> = None;
        for _ in 0..PREDECESSORS_MAX {
            let (cluster, catalog) =
                (found.as_ref()).map_or((cluster, catalog), |last| (&last.1, &last.2));
            let source = cluster.restored_from.clone();
            let source = source.filter(|_| target::precedes(catalog, mark, is_revision));
            match self.neighbor(source).await? {
                Some(earlier) => found = Some(earlier),
                None => break,
            }
        }
        Ok(found)
    }

    pub(super) fn restore_name(&self, successor: &str) -> String {
        format!("{}/{}/{successor}", self.cluster_id, names::RESTORES)
    }

    /// Records that the cluster `successor` was restored from the listing `catalog`. An earlier
    /// record stays, because the cluster may run on the data of that earlier restore.
    pub async fn record_restore(&self, successor: &str, catalog: &Catalog) -> Result<()> {
        let name = self.restore_name(successor);
        let recording = async {
            match self.get_record::<End>(&name).await? {
                Some(_) => Ok(()),
                None => self.put_record(&name, &catalog.end()).await,
            }
        };
        let limit = Duration::from_millis(RECORD_RESTORE_MS);
        let timed_out = |_| Error::new(STORE_UNREACHABLE, format!("writing {name} timed out"));
        tokio::time::timeout(limit, recording)
            .await
            .map_err(timed_out)?
    }

    /// Where this archive ended when `successor` was restored from it, if a record shows that.
    pub(super) async fn restored_at(&self, successor: &str) -> Result<Option<End>> {
        match self.get_record(&self.restore_name(successor)).await {
            Err(error) if error.is_unreadable() => {
                tracing::warn!(%error, "ignoring a damaged object");
                Ok(None)
            }
            end => end,
        }
    }

    async fn extent(&self, successors: Vec<&str>) -> Result<Extent> {
        let mut restores = BTreeMap::new();
        for successor in successors {
            let end = self.restored_at(successor).await?;
            restores.extend(end.map(|end| (successor.to_owned(), end)));
        }
        let catalog = self.catalog().await?;
        Ok(Extent {
            end: catalog.end(),
            until_ms: catalog.ranges().last().map(|range| range.until_ms),
            restores,
        })
    }
}
