//! Reloads the store's credentials, lists the archive, and deletes what has expired (B5).

use std::convert::Infallible;
use std::time::Duration;

use standby_archive::retention::{self, Step};
use standby_archive::{Archive, Audit, Progress, Result, Store};
use standby_core::Backoff;
use tokio::time::{Instant, timeout};

use super::{Archiver, Task};
use crate::limits::{ARCHIVE_PREDECESSORS_MS, ARCHIVE_RETRY_MAX_MS, ARCHIVE_RETRY_MIN_MS};
use crate::permissions::restrict_directory;

impl Archiver {
    pub(super) async fn keep_up(&self) -> Infallible {
        let pause = self.options.idle_period();
        let list_every = self.options.cleanup_period();
        let mut retries = Backoff::from_millis(ARCHIVE_RETRY_MIN_MS, ARCHIVE_RETRY_MAX_MS);
        let mut listed_at: Option<Instant> = None;
        let mut audit = Audit::default();
        loop {
            // A listing takes a request per thousand objects, so most rounds go without.
            listed_at.take_if(|at| at.elapsed() >= list_every);
            let result = self.keep_up_once(&mut listed_at, &mut audit).await;
            self.set_failure(Task::Upkeep, result.err());
            if !self.state.borrow().progress.is_listed() {
                self.pause(&mut retries).await;
            } else if timeout(pause, self.list_now.notified()).await.is_ok() {
                listed_at = None;
            }
        }
    }

    async fn keep_up_once(&self, listed_at: &mut Option<Instant>, audit: &mut Audit) -> Result<()> {
        let archive = self.reopen().await?;
        if listed_at.is_none() || audit.is_outdated(&archive) {
            *listed_at = None;
            self.list(&archive, audit).await?;
            self.find_predecessors(&archive).await;
            self.clean(&archive, audit).await?;
            *listed_at = Some(Instant::now());
            return Ok(());
        }
        let newest = self.state.borrow().progress.ranges().last().copied();
        let history = newest.map_or_default(|range| range.history);
        for (id, verified_ms) in archive.verified(history).await? {
            self.update(|state| state.progress.verified(history, id, verified_ms));
        }
        Ok(())
    }

    async fn reopen(&self) -> Result<Archive> {
        let (known, source) = {
            let state = self.state.borrow();
            (state.archive.clone(), state.source_after(0))
        };
        let options = &self.options.store;
        let archive = if let Some(known) = known {
            Archive::new(known.store().reopen(options)?, known.cluster_id())
        } else {
            let store = Store::open(options)?;
            let id = self.archive_id(source.as_ref()).await?;
            if let Some(dir) = store.local_dir(&id) {
                // Nothing waits for this, because the volume may hang.
                std::thread::spawn(move || restrict_directory(&dir, None));
            }
            Archive::new(store, &id)
        };
        self.update(|state| state.archive = Some(archive.clone()));
        Ok(archive)
    }

    /// Lists the archives that this cluster descends from. A failure is only logged, because another
    /// archive must not stop this one.
    async fn find_predecessors(&self, archive: &Archive) {
        let found = archive.predecessors(self.options.restored_from.clone());
        match timeout(Duration::from_millis(ARCHIVE_PREDECESSORS_MS), found).await {
            Ok(Ok(found)) => self.update(|state| state.predecessors = found),
            Ok(Err(error)) => tracing::debug!(%error, "cannot list the earlier archives"),
            Err(_) => tracing::debug!("listing the earlier archives timed out"),
        }
    }

    async fn list(&self, archive: &Archive, audit: &mut Audit) -> Result<()> {
        self.update(|state| state.progress.begin_listing());
        let mut catalog = archive.catalog().await?;
        audit.run(archive, &mut catalog).await?;
        let interface = self.state.borrow().interface;
        if let Some(interface) = interface.filter(|_| !catalog.histories.is_empty()) {
            // Without the record, no restore would find the objects.
            archive.create(&self.description(interface)).await?;
        }
        let damage =
            |progress: &Progress| progress.unrepaired().cloned().or_else(|| progress.damage());
        let found = self.update(|state| {
            let known = damage(&state.progress);
            state.progress.listed(catalog);
            damage(&state.progress).filter(|error| Some(error) != known.as_ref())
        });
        if let Some(error) = found {
            tracing::error!(reason = error.reason, %error, "a backup cannot be restored");
        }
        Ok(())
    }

    async fn clean(&self, archive: &Archive, audit: &mut Audit) -> Result<()> {
        let policy = self.options.policy();
        let steps = {
            let state = self.state.borrow();
            if state.has_conflict() {
                return Ok(());
            }
            let running = state.progress.running().map(|base| base.id);
            retention::plan(state.progress.catalog(), policy, running, self.clock.now())
        };
        let only_tips = steps.iter().all(|step| matches!(step, Step::DeleteTip(..)));
        archive.clean(steps).await?;
        if only_tips {
            return Ok(());
        }
        self.list(archive, audit).await
    }
}
