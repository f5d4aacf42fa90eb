//! The flags that select an archive and a state in it. A survey shares them with the restore that it
//! precedes.

use clap::Args;
use standby_archive::target::{Choice, Target};
use standby_archive::{Archive, BaseId, Catalog, Cluster, Result, Store};
use standby_core::Epoch;

use super::open_source;

/// The IDs of the flags, of which `target` stands for the time, the revision and the tid.
pub(super) const SELECTION_FLAGS: [&str; 4] = ["target", "source_cluster_id", "history", "base"];

#[derive(Debug, Args)]
pub(super) struct Selection {
    /// The cluster whose archive to restore. Default: the only one at --url that no other cluster has
    /// replaced.
    #[arg(long, value_name = "ID")]
    pub source_cluster_id: Option<String>,

    /// Restore from this history: 0, or the epoch of a forced promotion.
    #[arg(long, value_name = "EPOCH")]
    pub history: Option<u64>,

    /// Start from this base backup. Default: the newest readable one before the target.
    #[arg(long, value_name = "NAME", value_parser = base)]
    pub base: Option<BaseId>,

    /// Restore nothing that was written after this time, such as 2026-12-24T18:00:00Z. The last
    /// 100 ms before it may be left out too. Default: the end of the archive.
    #[arg(long, group = "target", value_parser = time)]
    pub time: Option<u64>,

    /// Restore up to and including this etcd revision.
    #[arg(long, group = "target")]
    pub revision: Option<u64>,

    /// Restore up to and including this ZEO transaction, given in hexadecimal.
    #[arg(long, group = "target", value_parser = tid)]
    pub tid: Option<u64>,
}

fn base(text: &str) -> Result<BaseId, &'static str> {
    BaseId::parse(text).ok_or("must be a name that `standby-node backups` lists")
}

fn time(text: &str) -> Result<u64, &'static str> {
    let time = standby_core::input::time(text, jiff::Timestamp::now())?;
    u64::try_from(time.as_millisecond()).map_err(|_| "must not be before 1970")
}

fn tid(text: &str) -> Result<u64, &'static str> {
    let digits = text.strip_prefix("0x").unwrap_or(text);
    u64::from_str_radix(digits, 16).map_err(|_| "must be up to 16 hexadecimal digits")
}

impl Selection {
    pub fn choice(&self) -> Choice {
        Choice {
            history: self.history.map(Epoch),
            base: self.base,
        }
    }

    /// The target, unless it is a time, which only the archive can resolve.
    pub fn untimed_target(&self) -> Target {
        self.mark().map_or(Target::Latest, Target::Mark)
    }

    fn mark(&self) -> Option<u64> {
        self.revision.or(self.tid)
    }

    /// Finds the archive that holds the target, which may be a predecessor of the chosen one.
    pub async fn find(
        &self,
        store: Store,
        new_id: Option<&str>,
        interface: &str,
        requires_encryption: bool,
    ) -> Result<(Archive, Option<Cluster>, Catalog)> {
        let source_id = self.source_cluster_id.as_deref();
        let (archive, cluster) =
            open_source(store, source_id, new_id, interface, requires_encryption).await?;
        let catalog = archive.catalog().await?;
        // A history and a base backup belong to one archive.
        let is_free = self.history.is_none() && self.base.is_none();
        let earlier = match (cluster.as_ref().filter(|_| is_free), self.time, self.mark()) {
            (Some(own), Some(time_ms), _) => archive.predecessor_at(own, &catalog, time_ms).await?,
            (Some(own), _, Some(mark)) => {
                let is_revision = self.revision.is_some();
                archive
                    .predecessor_with(own, &catalog, mark, is_revision)
                    .await?
            }
            _ => None,
        };
        Ok(match earlier {
            Some((archive, cluster, catalog)) => (archive, Some(cluster), catalog),
            None => (archive, cluster, catalog),
        })
    }
}
