//! Writes and reads the records that restores leave in their source's archive (B9).

use std::collections::BTreeMap;
use std::time::Duration;

use standby_control::archive::STORE_UNREACHABLE;

use super::{Archive, clusters};
use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::format::names;
use crate::format::record::{Cluster, End};
use crate::limits::RECORD_RESTORE_MS;
use crate::lineage::{self, Extent, Lineage};
use crate::store::Store;

/// Finds the archive to read. `source_id` names it, and `new_id` is the ID of the new cluster.
pub async fn find_source(
    store: Store,
    source_id: Option<&str>,
    new_id: Option<&str>,
) -> Result<(Archive, Cluster)> {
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
    Ok((Archive::new(store, id), cluster.clone()))
}

impl Archive {
    /// The IDs of the archives next to this one that no chain of restores connects with it.
    /// `restored_from` is this archive's source. It is passed in, because the archive's own record may
    /// not exist yet.
    pub async fn unrelated(&self, restored_from: Option<&str>) -> Result<Vec<String>> {
        let clusters = clusters(&self.store, None).await?;
        let own = [self.cluster_id.as_str()].into_iter().chain(restored_from);
        Ok(lineage::unrelated(&clusters, own.collect()))
    }

    fn restore_name(&self, successor: &str) -> String {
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

    async fn extent(&self, successors: Vec<&str>) -> Result<Extent> {
        let mut restores = BTreeMap::new();
        for successor in successors {
            match self.get_record(&self.restore_name(successor)).await {
                Err(error) if error.is_unreadable() => {
                    tracing::warn!(%error, "ignoring a damaged object");
                }
                end => restores.extend(end?.map(|end| (successor.to_owned(), end))),
            }
        }
        let catalog = self.catalog().await?;
        Ok(Extent {
            end: catalog.end(),
            until_ms: catalog.ranges().last().map(|range| range.until_ms),
            restores,
        })
    }
}
