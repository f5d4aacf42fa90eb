//! Builds the catalog from a listing. Objects with unknown names are left alone.

use std::collections::BTreeMap;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use standby_control::archive::ARCHIVE_DAMAGED;
use standby_core::Epoch;

use super::Archive;
use crate::catalog::{Base, Catalog, History};
use crate::error::Result;
use crate::format::names::{self, BaseId, LogId};
use crate::format::record::Cluster;
use crate::limits::SMALL_REQUESTS_IN_FLIGHT_MAX;
use crate::store::Store;

/// The records of one base backup, with their times.
#[derive(Clone, Copy, Default)]
struct Records {
    has_manifest: bool,
    verified_ms: Option<u64>,
    retired_ms: Option<u64>,
}

/// The archives in a store, by cluster ID; or only the `named` one, if it exists.
pub async fn clusters(store: &Store, named: Option<&str>) -> Result<Vec<(String, Cluster)>> {
    let (_, mut ids) = store.list_dir("").await?;
    if ids.iter().any(|id| Some(id.as_str()) == named) {
        ids.retain(|id| Some(id.as_str()) == named);
    }
    let mut clusters = Vec::new();
    for id in ids {
        let cluster = Archive::new(store.clone(), &id).cluster().await?;
        clusters.extend(cluster.map(|cluster| (id, cluster)));
    }
    clusters.sort_by_key(|(_, cluster)| cluster.created_unix_ms);
    Ok(clusters)
}

/// A damaged manifest or tip must not make the rest of the archive unusable.
fn skip_damaged<T>(record: Result<Option<T>>) -> Result<Option<T>> {
    match record {
        Err(error) if error.reason == ARCHIVE_DAMAGED => {
            tracing::warn!(%error, "ignoring a damaged object");
            Ok(None)
        }
        record => record,
    }
}

impl Archive {
    /// Lists the archive, and reads its manifests.
    pub async fn catalog(&self) -> Result<Catalog> {
        let mut catalog = Catalog::default();
        let (_, dirs) = self.store.list_dir(&self.cluster_id).await?;
        for epoch in dirs
            .iter()
            .filter_map(|dir| names::parse_history(dir))
            .collect::<Vec<_>>()
        {
            let history = self.history(epoch).await?;
            if history != History::default() {
                catalog.histories.insert(epoch, history);
            }
        }
        Ok(catalog)
    }

    /// The log is listed last, so that it reaches whatever the other objects refer to.
    async fn history(&self, epoch: Epoch) -> Result<History> {
        let mut history = History {
            tip: skip_damaged(self.get_record(&self.name(epoch, names::TIP)).await)?,
            ..History::default()
        };
        let found = self.base_records(epoch).await?;
        let bases = stream::iter(found).map(|(id, records)| self.base(epoch, id, records));
        let bases: Vec<_> = bases
            .buffered(SMALL_REQUESTS_IN_FLIGHT_MAX)
            .try_collect()
            .await?;
        for (id, retired_ms, base) in bases {
            if let Some(base) = base {
                history.bases.insert(id, base);
            } else {
                history.unusable.insert(id, retired_ms);
            }
        }
        let dir = self.name(epoch, names::LOGS);
        let mut logs = std::pin::pin!(self.store.list(&dir)?);
        while let Some(log) = logs.try_next().await? {
            history
                .logs
                .extend(LogId::parse(&log.name).map(|id| (id, log.bytes)));
        }
        Ok(history)
    }

    /// Returns the ID, when the base backup was retired, and the base backup if it is usable.
    async fn base(
        &self,
        history: Epoch,
        id: BaseId,
        records: Records,
    ) -> Result<(BaseId, Option<u64>, Option<Base>)> {
        if !records.has_manifest || records.retired_ms.is_some() {
            return Ok((id, records.retired_ms, None));
        }
        let name = self.base_record(history, id, names::MANIFEST);
        let base = skip_damaged(self.get_record(&name).await)?.map(|manifest| Base {
            history,
            id,
            manifest,
            verified_ms: records.verified_ms,
        });
        Ok((id, None, base))
    }

    async fn base_records(&self, history: Epoch) -> Result<BTreeMap<BaseId, Records>> {
        let (objects, dirs) = self
            .store
            .list_dir(&self.name(history, names::BASES))
            .await?;
        let ids = dirs.iter().filter_map(|dir| BaseId::parse(dir));
        let mut found: BTreeMap<_, _> = ids.map(|id| (id, Records::default())).collect();
        for object in objects {
            let (id, extension) = object.name.split_once('.').unwrap_or_default();
            let Some(id) = BaseId::parse(id) else {
                continue;
            };
            let time = Some(object.modified_ms);
            match extension {
                names::MANIFEST => found.entry(id).or_default().has_manifest = true,
                names::VERIFIED => found.entry(id).or_default().verified_ms = time,
                names::RETIRED => found.entry(id).or_default().retired_ms = time,
                _ => {}
            }
        }
        Ok(found)
    }

    /// The verified base backups of a history, and when they were verified. Takes one request.
    pub async fn verified(&self, history: Epoch) -> Result<Vec<(BaseId, u64)>> {
        let found = self.base_records(history).await?.into_iter();
        Ok(found
            .filter_map(|(id, it)| Some((id, it.verified_ms?)))
            .collect())
    }
}
