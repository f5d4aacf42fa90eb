//! Keeps the records that a survey reads: the cluster's origin, and whether an archiver runs.

use std::convert::Infallible;

use standby_archive::{Cluster, Result};
use standby_core::Backoff;

use super::{Archiver, State, Task};
use crate::config::InterfaceName;
use crate::limits::{ARCHIVE_BASE_RETRY_MAX_MS, ARCHIVE_RETRY_MIN_MS};

fn backoff() -> Backoff {
    Backoff::from_millis(ARCHIVE_RETRY_MIN_MS, ARCHIVE_BASE_RETRY_MAX_MS)
}

impl State {
    /// Whether the report withholds the catalog, which tells the operator that the origin is stored.
    /// It does not wait for sources that fail, because the catalog matters most then.
    pub(super) fn awaits_origin(&self) -> bool {
        let is_failing = |task| self.failures[task as usize].is_some();
        let is_stuck = [Task::Log, Task::Base].into_iter().any(is_failing) || self.has_conflict();
        self.is_origin_due && (self.sources.is_empty() || !is_stuck)
    }
}

impl Archiver {
    /// The record of a new archive.
    pub(super) fn description(&self, interface: InterfaceName) -> Cluster {
        self.amend(Cluster {
            interface: interface.to_string(),
            created_unix_ms: self.clock.now().unix_ms,
            restored_from: self.options.restored_from.clone(),
            ..Cluster::default()
        })
    }

    /// `record` with what this archiver was started with.
    pub(super) fn amend(&self, record: Cluster) -> Cluster {
        let mut origin = self.options.origin.clone();
        if let (Some(origin), Some(stored)) = (&mut origin, &record.origin) {
            // An old copy of the volumes does not know which archives the cluster has replaced since.
            for (id, end) in &stored.replaces {
                origin.replaces.entry(id.clone()).or_insert(*end);
            }
        }
        Cluster {
            interval_ms: Some(self.options.interval),
            origin: origin.or(record.origin),
            ..record
        }
    }

    /// Whether the archiver runs only to record why the backups stop.
    fn is_suspending(&self) -> bool {
        let origin = self.options.origin.as_ref();
        origin.is_some_and(|origin| origin.is_demoted || origin.is_hibernated)
    }

    pub(super) async fn keep_records(&self) -> Infallible {
        // The operator may stop the archiver as soon as the origin is stored, so that comes second.
        let is_open = self.open_run().await;
        let opened = async {
            let mut retries = backoff();
            while !is_open && !self.open_run().await {
                self.pause(&mut retries).await;
            }
        };
        tokio::join!(opened, self.keep_origin());
        std::future::pending().await
    }

    /// Voids the closing mark of an earlier run. A failure is only logged, because the next object voids
    /// the mark too.
    async fn open_run(&self) -> bool {
        let opened = self.archive().await.open_run().await;
        let opened = opened.inspect_err(|error| tracing::debug!(%error, "cannot record the start"));
        self.update(|state| state.opened = opened.as_ref().ok().copied());
        opened.is_ok()
    }

    async fn keep_origin(&self) {
        let mut retries = backoff();
        while let Err(error) = self.store_origin().await {
            // A bucket may forbid overwriting. Only a suspension is worth failing for, because a
            // restore that misses it starts a second writer.
            if self.is_suspending() {
                self.set_failure(Task::Record, Some(error));
            } else if self.state.borrow().progress.is_listed()
                && self.update(|state| std::mem::take(&mut state.is_origin_due))
            {
                tracing::warn!(%error, "cannot store the cluster's origin");
            }
            self.pause(&mut retries).await;
        }
        self.set_failure(Task::Record, None);
        self.update(|state| state.is_origin_due = false);
    }

    /// Brings the archive's record up to date, once it is known that this cluster is no clone (B3).
    async fn store_origin(&self) -> Result<()> {
        let stored = match self.archive().await.cluster().await {
            Err(error) if error.is_unreadable() => None,
            stored => stored?,
        };
        let record = match stored {
            Some(stored) if self.amend(stored.clone()) == stored => return Ok(()),
            Some(stored) => self.amend(stored),
            None if self.is_suspending() && self.has_objects().await => {
                self.description(self.options.interface)
            }
            // The record is created once a source has confirmed the interface.
            None => return Ok(()),
        };
        self.wait_for(|state| {
            let has_no_source =
                state.sources.is_empty() && (state.is_configured || self.is_suspending());
            (has_no_source || state.is_own == Some(true) && !state.has_conflict()).then_some(())
        })
        .await;
        self.archive().await.put_cluster(&record).await
    }

    async fn has_objects(&self) -> bool {
        self.wait_for(|state| {
            let progress = &state.progress;
            (progress.is_listed()).then(|| !progress.catalog().histories.is_empty())
        })
        .await
    }

    /// Leaves the closing mark, which spares the next cluster the wait for a living writer. The archiver
    /// of a clone leaves none, because the original may still run.
    pub(super) async fn close(&self) {
        let closing = {
            let state = self.state.borrow();
            let is_own = state.is_own != Some(false) && !state.has_conflict();
            let run = state
                .opened
                .filter(|_| is_own && state.progress.is_listed());
            run.map(|run| (run, state.progress.catalog().end()))
        };
        if let Some((run, end)) = closing
            && let Err(error) = self.archive().await.close_run(run, end).await
        {
            tracing::warn!(%error, "cannot mark the archive as closed");
        }
    }
}
