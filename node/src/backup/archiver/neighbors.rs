//! Reports the other archives at the URL that this cluster does not supersede (B9), and expires those
//! that it does (B5). A failure is only logged, because another archive must not stop this one.

use std::convert::Infallible;
use std::time::Duration;

use standby_archive::kin::{Expiry, Kin};
use standby_archive::{Archive, Cluster, Neighbors, Result};
use tokio::time::{Instant, sleep, timeout};

use super::Archiver;
use crate::limits::{
    ARCHIVE_NEIGHBORS_EVERY_MS, ARCHIVE_NEIGHBORS_IDLE_PERIODS, ARCHIVE_NEIGHBORS_MS,
};

impl Archiver {
    pub(super) async fn watch_neighbors(&self) -> Infallible {
        // Standalone nodes may share a URL.
        if self.options.cluster_id.is_none() {
            std::future::pending::<()>().await;
        }
        let period = self.options.idle_period() * ARCHIVE_NEIGHBORS_IDLE_PERIODS;
        let period = period.min(Duration::from_millis(ARCHIVE_NEIGHBORS_EVERY_MS));
        let mut neighbors = Neighbors::default();
        let mut expired_at = None;
        self.wait_for(|state| state.progress.is_listed().then_some(()))
            .await;
        loop {
            let round = self.visit_neighbors(&mut neighbors, &mut expired_at);
            match timeout(Duration::from_millis(ARCHIVE_NEIGHBORS_MS), round).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    tracing::info!(%error, "cannot read or expire the other archives");
                }
                Err(_) => tracing::info!("reading or expiring the other archives timed out"),
            }
            sleep(period).await;
        }
    }

    async fn visit_neighbors(
        &self,
        neighbors: &mut Neighbors,
        expired_at: &mut Option<Instant>,
    ) -> Result<()> {
        let archive = self.archive().await;
        let kin = self.kin(&archive, neighbors).await?;
        self.update(|state| state.unrelated = kin.unrelated());
        // A bucket's lock may refuse the deletion for a long time, and each attempt lists all archives.
        let has_tried = expired_at.is_some_and(|at| at.elapsed() < self.options.cleanup_period());
        if has_tried || self.expiry(&kin).is_empty() {
            return Ok(());
        }
        *expired_at = Some(Instant::now());
        // Nothing is deleted on the strength of an old listing, and the deletion outdates the new one.
        *neighbors = Neighbors::default();
        let kin = self.kin(&archive, &mut Neighbors::default()).await?;
        for step in self.expiry(&kin) {
            archive.expire(&step).await?;
            self.list_now.notify_one();
        }
        Ok(())
    }

    async fn kin(&self, archive: &Archive, neighbors: &mut Neighbors) -> Result<Kin> {
        let amend = |record: Cluster| Cluster {
            restored_from: (self.options.restored_from.clone())
                .or_else(|| record.restored_from.clone()),
            ..self.amend(record)
        };
        neighbors.refresh(archive, amend).await
    }

    fn expiry(&self, kin: &Kin) -> Vec<Expiry> {
        let state = self.state.borrow();
        if state.is_own != Some(true) || state.has_conflict() {
            return Vec::new();
        }
        kin.expiry(
            state.progress.catalog(),
            self.options.policy(),
            self.clock.now(),
        )
    }
}
