//! Builds the catalog from a listing. Objects with unknown names are left alone.

use std::collections::BTreeMap;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use standby_control::archive::ARCHIVE_DAMAGED;
use standby_core::Epoch;

use super::Archive;
use crate::catalog::{Base, Catalog, Clusters, History, Unusable};
use crate::error::{Error, Result};
use crate::format::names::{self, BaseId, LogId, TipId};
use crate::format::record::{Manifest, Tip};
use crate::limits::SMALL_REQUESTS_IN_FLIGHT_MAX;
use crate::store::{Listed, Listing, Store};

/// The objects of one base backup, with their times.
#[derive(Default)]
struct Objects {
    manifest_ms: Option<u64>,
    verified_ms: Option<u64>,
    retired_ms: Option<u64>,
    newest_ms: u64,
    /// The sizes of its parts.
    parts: BTreeMap<u32, u64>,
}

/// Whether a store holds any part of an archive, however damaged. [`clusters`] omits some of those.
pub async fn has_archive(store: &Store) -> Result<bool> {
    for id in store.list_dir("").await?.dirs {
        let Listing { objects, dirs } = store.list_dir(&id).await?;
        let is_ours = |dir: &String| dir == names::RESTORES || names::parse_history(dir).is_some();
        if objects.iter().any(|object| object.name == names::CLUSTER) {
            return Ok(true);
        }
        for dir in dirs.into_iter().filter(is_ours) {
            if store.has_object(&format!("{id}/{dir}")).await? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// The archives in a store, by cluster ID; or only the `named` one, if it exists.
pub async fn clusters(store: &Store, named: Option<&str>) -> Result<Clusters> {
    let mut ids = store.list_dir("").await?.dirs;
    if ids.iter().any(|id| Some(id.as_str()) == named) {
        ids.retain(|id| Some(id.as_str()) == named);
    }
    let mut clusters = Clusters::default();
    let mut unreadable = None;
    for id in ids {
        let archive = Archive::new(store.clone(), &id);
        let missing = || Error::missing(&archive.cluster_name());
        match archive
            .cluster()
            .await
            .and_then(|record| record.ok_or_else(missing))
        {
            Ok(cluster) => clusters.intact.push((id, cluster)),
            Err(error) if error.reason != ARCHIVE_DAMAGED => return Err(error),
            Err(error) => {
                let catalog = archive.catalog().await?;
                if catalog.bases().next().is_some() {
                    clusters.damaged.push((id, error));
                } else if catalog.damaged().next().is_some() {
                    unreadable = Some(error);
                }
            }
        }
    }
    // An archive of which nothing can be read, as in an offline tier, must not hold up the others.
    if let (Some(error), [], []) = (unreadable, &*clusters.intact, &*clusters.damaged) {
        return Err(error);
    }
    clusters
        .intact
        .sort_by_key(|(_, cluster)| cluster.created_unix_ms);
    Ok(clusters)
}

impl Archive {
    /// Lists the archive, and reads its manifests.
    pub async fn catalog(&self) -> Result<Catalog> {
        let mut catalog = Catalog::default();
        let Listing { objects, dirs } = self.store.list_dir(&self.cluster_id).await?;
        let forks = objects
            .iter()
            .filter_map(|object| names::parse_fork(&object.name));
        catalog.forks.extend(forks);
        for dir in dirs {
            let Some(epoch) = names::parse_history(&dir) else {
                continue;
            };
            let mut history = self.history(epoch, &mut catalog.stored_ms).await?;
            // A listing is not atomic, so it can show half of a base backup that comes or goes.
            if !history.damaged.is_empty() {
                history = self.history(epoch, &mut catalog.stored_ms).await?;
            }
            if history != History::default() {
                catalog.histories.insert(epoch, history);
            }
        }
        Ok(catalog)
    }

    /// Visits the objects below a directory, and returns the time of the newest one that `take`
    /// knows. Unlike a listing of prefixes, this shows nothing of a deleted base backup.
    async fn visit(
        &self,
        history: Epoch,
        dir: &str,
        mut take: impl FnMut(&Listed) -> Option<()>,
    ) -> Result<u64> {
        let dir = self.name(history, dir);
        let mut newest_ms = 0;
        let mut objects = std::pin::pin!(self.store.list(&dir)?);
        while let Some(object) = objects.try_next().await? {
            if take(&object).is_some() {
                newest_ms = object.modified_ms.max(newest_ms);
            }
        }
        Ok(newest_ms)
    }

    /// The log is listed last, so that it reaches whatever the other objects refer to.
    pub(super) async fn history(&self, epoch: Epoch, stored_ms: &mut u64) -> Result<History> {
        let mut history = History::default();
        match self.get_record(&self.name(epoch, names::TIP)).await {
            Err(error) if error.reason == ARCHIVE_DAMAGED => {
                tracing::warn!(%error, "ignoring a damaged object");
            }
            tip => history
                .tips
                .extend(tip?.map(|Tip { index, unix_ms }| TipId {
                    index,
                    sequence: 0,
                    unix_ms,
                })),
        }
        let tip =
            |object: &Listed| TipId::parse(&object.name).map(|id| _ = history.tips.insert(id));
        let tips_ms = self.visit(epoch, names::TIPS, tip).await?;
        let bases_ms = self.list_bases(epoch, &mut history).await?;
        let log = |object: &Listed| {
            LogId::parse(&object.name).map(|id| _ = history.logs.insert(id, object.bytes))
        };
        let logs_ms = self.visit(epoch, names::LOGS, log).await?;
        *stored_ms = tips_ms.max(bases_ms).max(logs_ms).max(*stored_ms);
        Ok(history)
    }

    async fn list_bases(&self, epoch: Epoch, history: &mut History) -> Result<u64> {
        let mut found = BTreeMap::new();
        let mut complete = Vec::new();
        let newest_ms = self
            .visit(epoch, names::BASES, |object| add(&mut found, object))
            .await?;
        for (id, objects) in found {
            if let Some(ms) = objects.retired_ms {
                history.unusable.insert(id, Unusable::Retired(ms));
            } else if let Some(stored_ms) = objects.manifest_ms {
                let base = Base {
                    history: epoch,
                    id,
                    manifest: Manifest::default(),
                    verified_ms: objects.verified_ms,
                    stored_ms,
                };
                complete.push((base, objects.parts));
            } else {
                history
                    .unusable
                    .insert(id, Unusable::Unfinished(objects.newest_ms));
            }
        }
        let checks = stream::iter(complete).map(|(mut base, parts)| async move {
            (self.check_base(&mut base, &parts).await, base)
        });
        let mut checks = checks.buffered(SMALL_REQUESTS_IN_FLIGHT_MAX);
        while let Some((result, base)) = checks.next().await {
            match result {
                Ok(()) => _ = history.bases.insert(base.id, base),
                Err(error) if error.is_unreadable() => history.mark_damaged(base, error),
                Err(error) => return Err(error),
            }
        }
        Ok(newest_ms)
    }

    /// Reads the manifest into `base`, and compares it with the listed parts (B8).
    async fn check_base(&self, base: &mut Base, parts: &BTreeMap<u32, u64>) -> Result<()> {
        let name = self.base_record(base.history, base.id, names::MANIFEST);
        base.manifest = self
            .get_record(&name)
            .await?
            .ok_or_else(|| Error::missing(&name))?;
        let mut bytes = 0_u64;
        for part in 0..base.manifest.parts {
            let missing = || Error::missing(&self.part_name(base, part));
            bytes = bytes.saturating_add(*parts.get(&part).ok_or_else(missing)?);
        }
        if bytes != base.manifest.bytes {
            let what = format!(
                "its parts have {bytes} bytes instead of {}",
                base.manifest.bytes
            );
            return Err(Error::damaged(&self.base_name(base.history, base.id), what));
        }
        Ok(())
    }

    /// The verified base backups of a history, and when they were verified. Takes one request.
    pub async fn verified(&self, history: Epoch) -> Result<Vec<(BaseId, u64)>> {
        let mut found = BTreeMap::new();
        let dir = self.name(history, names::BASES);
        for object in self.store.list_dir(&dir).await?.objects {
            add(&mut found, &object);
        }
        Ok(found
            .into_iter()
            .filter_map(|(id, objects)| Some((id, objects.verified_ms?)))
            .collect())
    }
}

/// Adds an object to its base backup; `None` if it belongs to none.
fn add(found: &mut BTreeMap<BaseId, Objects>, object: &Listed) -> Option<()> {
    let (id, rest) = object.name.split_at(object.name.find(['.', '/'])?);
    let id = BaseId::parse(id)?;
    let time = Some(object.modified_ms);
    match rest.split_at(1) {
        (".", names::MANIFEST) => found.entry(id).or_default().manifest_ms = time,
        (".", names::VERIFIED) => found.entry(id).or_default().verified_ms = time,
        (".", names::RETIRED) => found.entry(id).or_default().retired_ms = time,
        ("/", part) => {
            let part = names::parse_part(part)?;
            found
                .entry(id)
                .or_default()
                .parts
                .insert(part, object.bytes);
        }
        _ => return None,
    }
    let objects = found.get_mut(&id)?;
    objects.newest_ms = objects.newest_ms.max(object.modified_ms);
    Some(())
}
