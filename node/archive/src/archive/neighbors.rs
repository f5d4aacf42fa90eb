//! Keeps track of the other archives at an archiver's URL, and expires those that it has superseded.

use std::collections::BTreeMap;

use super::{Archive, clusters};
use crate::error::Result;
use crate::format::record::Cluster;
use crate::kin::{Expiry, Kin, Links, Neighbor};
use crate::retention::Step;

/// The other archives. Each is listed once, and after that only its end is read again.
#[derive(Default)]
pub struct Neighbors {
    listed: BTreeMap<String, Neighbor>,
}

impl Neighbors {
    /// Reads what has changed next to the archive `own`. `amend` completes that one's record, which may
    /// not be stored yet.
    pub async fn refresh(
        &mut self,
        own: &Archive,
        amend: impl FnOnce(Cluster) -> Cluster,
    ) -> Result<Kin> {
        let found = clusters(&own.store, None).await?;
        let without_record = found
            .damaged
            .into_iter()
            .map(|(id, _)| (id, Cluster::default()));
        let mut all: Vec<_> = without_record.chain(found.intact).collect();
        let stored = all.extract_if(.., |(id, _)| *id == own.cluster_id).last();
        let ids: Vec<_> = all.iter().map(|(id, _)| id.clone()).collect();
        self.listed.retain(|id, _| ids.contains(id));
        let record = amend(stored.map_or_default(|(_, record)| record));
        let mut kin = Kin {
            links: own.links(&record, &ids).await?,
            neighbors: Vec::new(),
        };
        for (id, record) in all {
            let archive = own.sibling(&id);
            let mut neighbor = match self.listed.get(&id).filter(|known| known.has_data) {
                Some(known) => Neighbor {
                    end: archive.end_after(known.end).await?,
                    ..known.clone()
                },
                None => archive.as_neighbor().await?,
            };
            neighbor.links = archive.links(&record, &ids).await?;
            neighbor.is_hibernated = record.origin.is_some_and(|origin| origin.is_hibernated);
            self.listed.insert(id, neighbor.clone());
            kin.neighbors.push(neighbor);
        }
        Ok(kin)
    }
}

impl Archive {
    async fn as_neighbor(&self) -> Result<Neighbor> {
        let catalog = self.catalog().await?;
        let has_base = catalog.all_bases().next().is_some();
        Ok(Neighbor {
            id: self.cluster_id.clone(),
            links: Links::new(),
            end: catalog.end(),
            has_data: catalog.has_data(),
            has_base,
            until_ms: catalog.ranges().last().map_or(0, |range| range.until_ms),
            stored_ms: catalog.stored_ms,
            is_hibernated: false,
        })
    }

    /// The links of this archive, whose record is `record`. `ids` are the archives that exist.
    async fn links(&self, record: &Cluster, ids: &[String]) -> Result<Links> {
        let source = record.restored_from.as_ref().filter(|id| ids.contains(id));
        let restored_at = match source {
            Some(id) => self.sibling(id).restored_at(&self.cluster_id).await?,
            None => None,
        };
        let mut links: Links = source.map(|id| (id.clone(), None)).into_iter().collect();
        let replaces = record.replaces(restored_at).into_iter();
        links.extend(replaces.map(|(id, end)| (id, Some(end))));
        Ok(links)
    }

    /// Carries out a step of the expiry of an archive next to this one.
    pub async fn expire(&self, step: &Expiry) -> Result<()> {
        let (Expiry::Retire(id) | Expiry::Delete(id)) = step;
        tracing::info!(?step, "a superseded archive expires");
        let archive = self.sibling(id);
        let catalog = archive.catalog().await?;
        match step {
            Expiry::Retire(_) => {
                let bases = catalog.all_bases();
                let steps = bases.map(|base| Step::Retire(base.history, base.id));
                archive.clean(steps.collect()).await
            }
            Expiry::Delete(_) => archive.delete_all(&catalog).await,
        }
    }
}
