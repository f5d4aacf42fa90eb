//! Deletes a whole archive. Objects with unknown names are left alone.

use standby_control::archive::{ACCESS_DENIED, ARCHIVE_CONFLICT, ARCHIVE_NOT_FOUND};

use super::{Archive, clusters};
use crate::catalog::{Catalog, rfc3339};
use crate::error::{Error, Result};
use crate::format::names;
use crate::format::record::Cluster;
use crate::limits::ABANDONED_AFTER_MS;
use crate::retention::Step;

impl Archive {
    /// Deletes the archive at the user's request, unless it may be in use.
    pub async fn remove(&self, now_ms: u64) -> Result<()> {
        self.check_is_no_link().await?;
        let catalog = self.catalog().await?;
        let activity = self.activity(None, &catalog).await?;
        // An interrupted deletion has left less than the archiver did.
        let is_closed = activity.closed_at >= Some(activity.end);
        let abandoned_ms = activity.written_ms.saturating_add(ABANDONED_AFTER_MS);
        if !is_closed && abandoned_ms > now_ms {
            let message = format!(
                "the archive was written at {}, so its cluster may still run; try again after {}",
                rfc3339(activity.written_ms),
                rfc3339(abandoned_ms)
            );
            return Err(Error::new(ARCHIVE_CONFLICT, message));
        }
        self.delete_all(&catalog).await
    }

    /// The archive's record goes last, so an interrupted deletion is still listed, and can be repeated.
    pub(super) async fn delete_all(&self, catalog: &Catalog) -> Result<()> {
        for (&epoch, history) in &catalog.histories {
            let bases = history.bases.keys().chain(history.damaged.keys());
            let bases = bases.chain(history.unusable.keys());
            // No base backup must be left without its log.
            self.clean(bases.map(|id| Step::DeleteBase(epoch, *id)).collect())
                .await?;
            let logs = history.logs.keys().map(|id| Step::DeleteLog(epoch, *id));
            let tips = history.tips.iter().map(|id| Step::DeleteTip(epoch, *id));
            self.clean(logs.chain(tips).collect()).await?;
        }
        if !self.catalog().await?.histories.is_empty() {
            let message = "the store keeps some of the archive's objects, as it does under a lock";
            return Err(Error::new(ACCESS_DENIED, message));
        }
        let restores = format!("{}/{}", self.cluster_id, names::RESTORES);
        for record in self.store.list_dir(&restores).await?.objects {
            self.store.delete(&self.restore_name(&record.name)).await?;
        }
        for history in &catalog.forks {
            self.store.delete(&self.fork_name(*history)).await?;
        }
        self.delete_runs().await?;
        self.store.delete(&self.cluster_name()).await
    }

    /// Fails if the archive is missing, or connects two others. Without it, a restore could no longer
    /// tell which of those is the newer one (B9).
    async fn check_is_no_link(&self) -> Result<()> {
        let id = &self.cluster_id;
        let found = clusters(&self.store, None).await?;
        let record = |id: &str| found.intact.iter().find(|(other, _)| other == id);
        let exists =
            |id: &str| record(id).is_some() || found.damaged.iter().any(|(other, _)| other == id);
        if !exists(id) {
            let message = format!("{} holds no archive of the cluster {id}", self.store);
            return Err(Error::new(ARCHIVE_NOT_FOUND, message));
        }
        let earlier = |record: &Cluster| {
            let replaced = record.replaces(None).into_keys();
            replaced
                .chain(record.restored_from.clone())
                .collect::<Vec<_>>()
        };
        let all = found.intact.iter();
        let successors = all.filter(|(_, other)| earlier(other).contains(id));
        let successors: Vec<_> = successors.map(|(successor, _)| successor).collect();
        // Volumes that have replaced their own successor make two archives name each other.
        let mut sources = record(id)
            .map_or_default(|(_, own)| earlier(own))
            .into_iter();
        match sources.find(|source| exists(source) && !successors.contains(&source)) {
            Some(source) if !successors.is_empty() => {
                let message = format!(
                    "the archive connects a newer one with that of {source}; delete {source} first"
                );
                Err(Error::new(ARCHIVE_CONFLICT, message))
            }
            _ => Ok(()),
        }
    }
}
