//! Reloads the store's credentials, lists the archive, and deletes what has expired (B5).

use std::convert::Infallible;
use std::time::Duration;

use standby_archive::retention::{self, Policy};
use standby_archive::{Archive, Result, Store};
use standby_control::archive::ARCHIVE_DAMAGED;
use standby_core::Backoff;
use tokio::time::{Instant, timeout};

use super::{Archiver, Task};
use crate::limits::{
    ARCHIVE_IDLE_INTERVALS, ARCHIVE_LIST_EVERY_MS, ARCHIVE_RETRY_MAX_MS, ARCHIVE_RETRY_MIN_MS,
};
use crate::replication::unix_ms;

impl Archiver {
    pub(super) async fn keep_up(&self) -> Infallible {
        let options = &self.options;
        let pause = Duration::from_millis(options.interval) * ARCHIVE_IDLE_INTERVALS;
        let list_every = Duration::from_millis(ARCHIVE_LIST_EVERY_MS.min(options.deletion_delay));
        let mut retries = Backoff::from_millis(ARCHIVE_RETRY_MIN_MS, ARCHIVE_RETRY_MAX_MS);
        let mut listed_at: Option<Instant> = None;
        loop {
            // A listing takes a request per thousand objects, so most rounds go without.
            let lists = listed_at.is_none_or(|at| at.elapsed() >= list_every);
            let result = self.keep_up_once(lists).await;
            if lists && result.is_ok() {
                listed_at = Some(Instant::now());
            }
            self.set_failure(Task::Upkeep, result.err());
            if !self.state.borrow().progress.is_listed() {
                self.pause(&mut retries).await;
            } else if timeout(pause, self.base_added.notified()).await.is_ok() {
                listed_at = None;
            }
        }
    }

    async fn keep_up_once(&self, lists: bool) -> Result<()> {
        let archive = self.reopen().await?;
        if lists {
            self.list(&archive).await?;
            return self.clean(&archive).await;
        }
        let newest = self.state.borrow().progress.ranges().last().copied();
        let history = newest.map(|range| range.history).unwrap_or_default();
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
        let archive = match known {
            Some(known) => Archive::new(known.store().reopen(options)?, known.cluster_id()),
            None => Archive::new(
                Store::open(options)?,
                &self.archive_id(source.as_ref()).await?,
            ),
        };
        self.update(|state| state.archive = Some(archive.clone()));
        Ok(archive)
    }

    async fn list(&self, archive: &Archive) -> Result<()> {
        self.update(|state| state.progress.begin_listing());
        let catalog = archive.catalog().await?;
        match archive.cluster().await {
            Ok(Some(it)) => archive.check_interface(&it, &self.options.interface.to_string())?,
            Err(error) if error.reason != ARCHIVE_DAMAGED => return Err(error),
            // No restore would find the objects.
            _ if !catalog.histories.is_empty() => archive.create(&self.description()).await?,
            _ => {}
        }
        self.update(|state| state.progress.listed(catalog));
        Ok(())
    }

    async fn clean(&self, archive: &Archive) -> Result<()> {
        let policy = Policy {
            window_ms: self.options.retention,
            delay_ms: self.options.deletion_delay,
            keep_verified: self.options.keep_verified,
        };
        let steps = {
            let state = self.state.borrow();
            let running = state.progress.running().map(|base| base.id);
            retention::plan(state.progress.catalog(), policy, running, unix_ms())
        };
        if steps.is_empty() {
            return Ok(());
        }
        archive.clean(steps).await?;
        self.list(archive).await
    }
}
