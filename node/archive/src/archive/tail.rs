//! Reads what was added at an archive's end, with a few requests however long the archive is.

use futures::TryStreamExt as _;
use standby_core::lineage::End;
use standby_core::{Epoch, Index};

use super::Archive;
use crate::catalog::{Catalog, History};
use crate::error::Result;
use crate::format::names::{self, LogId, TipId};
use crate::format::record::Marker;
use crate::replay::retrying;
use crate::stamp::Stamp;
use crate::store::Listing;

/// What follows an index of one history.
#[derive(Debug)]
pub struct Tail {
    /// The log objects that begin after the index, in order.
    pub logs: Vec<LogId>,
    /// The newest history, if that is a later one.
    pub newer: Option<Epoch>,
    /// Whether the history is marked as forked.
    pub is_forked: bool,
}

impl Archive {
    /// Parses the names in a directory of `history`, from those that begin with `index` on.
    async fn names_from<T: Ord>(
        &self,
        history: Epoch,
        dir: &str,
        index: Index,
        parse: fn(&str) -> Option<T>,
    ) -> Result<Vec<T>> {
        let dir = self.name(history, dir);
        let after = format!("{:020}", index.0);
        let mut objects = std::pin::pin!(self.store.list_after(&dir, Some(after.clone()))?);
        let mut found = Vec::new();
        while let Some(object) = objects.try_next().await? {
            found.extend(parse(&object.name).filter(|_| object.name > after));
        }
        found.sort_unstable();
        Ok(found)
    }

    /// Lists what follows `index` in `history`.
    pub async fn tail(&self, history: Epoch, index: Index) -> Result<Tail> {
        let Listing { objects, dirs } = self.store.list_dir(&self.cluster_id).await?;
        let mut newer = None;
        for epoch in dirs.iter().filter_map(|dir| names::parse_history(dir)) {
            if epoch > history && self.history(epoch, &mut 0).await? != History::default() {
                newer = newer.max(Some(epoch));
            }
        }
        let logs = self.names_from(history, names::LOGS, index.next(), LogId::parse);
        let fork = names::fork(history);
        Ok(Tail {
            logs: logs.await?,
            newer,
            is_forked: objects.iter().any(|object| object.name == fork),
        })
    }

    /// Where the archive ends now, if it once ended at `known`. A base backup shows through the tip
    /// that follows it.
    pub(super) async fn end_after(&self, known: End) -> Result<End> {
        let tail = self.tail(known.history, known.index).await?;
        if tail.newer.is_some() {
            return Ok(self.catalog().await?.end());
        }
        let tips = self.names_from(known.history, names::TIPS, known.index, TipId::parse);
        let mut added = Catalog::default();
        let history = added.history_mut(known.history);
        history.tips.extend(tips.await?);
        history
            .logs
            .extend(tail.logs.into_iter().map(|log| (log, 0)));
        Ok(added.end().max(known))
    }

    /// Whether the archive has grown beyond `known`. It outlasts a short outage of the store.
    pub async fn has_grown(&self, known: End) -> Result<bool> {
        Ok(retrying(|| self.end_after(known)).await? > known)
    }

    /// The stamp of the log of the archiver that wrote `id`, at that object's end.
    pub async fn stamp_of(&self, history: Epoch, id: LogId) -> Result<Stamp> {
        Ok(self.read_log(history, id).await?.stamp_at(id.last))
    }

    pub(super) fn fork_name(&self, history: Epoch) -> String {
        format!("{}/{}", self.cluster_id, names::fork(history))
    }

    /// Records that two clusters have written `history` (B3).
    pub async fn mark_fork(&self, history: Epoch) -> Result<()> {
        let message = "two clusters have written this history".to_owned();
        self.put_record(&self.fork_name(history), &Marker { message })
            .await
    }
}
