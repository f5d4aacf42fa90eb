//! Archives committed entries (B4). While an upload fails, nothing more is read, so memory stays
//! bounded and the source treats the archiver like any subscriber that lags (B1).

use std::time::Duration;

use standby_archive::{Archive, Batch, Break, Cursor, Likeness, Link, Result, Stamp};
use standby_core::feed::limits::DETACHED_AFTER;
use standby_core::feed::{Failure, FailureKind, Reply, Source, SourceState};
use standby_core::{Backoff, Micros};
use tokio::time::{Instant, sleep_until, timeout};

use super::source::{source_error, unexpected};
use super::{Archiver, State, Task};
use crate::feed::Client;
use crate::feed::wire::Packet;
use crate::limits::{ARCHIVE_LAST_HEARTBEAT_MS, ARCHIVE_RETRY_MAX_MS, ARCHIVE_RETRY_MIN_MS};

/// One connection's log.
struct Stream<'a> {
    archiver: &'a Archiver,
    source: Source,
    client: Client,
    batch: Batch,
    /// When the source accepted the archiver.
    accepted_at: Option<Instant>,
    /// Nothing is uploaded before then, except a full batch.
    upload_due: Instant,
    /// When an idle archiver next records that its log is complete.
    tip_due: Instant,
}

fn backoff() -> Backoff {
    Backoff::from_millis(ARCHIVE_RETRY_MIN_MS, ARCHIVE_RETRY_MAX_MS)
}

impl Archiver {
    /// Runs until shutdown.
    pub(super) async fn archive_log(&self) {
        let mut retries = backoff();
        loop {
            let failures = retries.failures();
            let ready = self.wait_for(|state| {
                let (archive, cursor) = state.archive.clone().zip(state.progress.cursor())?;
                Some((archive, cursor, state.source_after(failures)?))
            });
            let ready = self.shutdown.run_until_cancelled(ready).await;
            let Some((archive, cursor, source)) = ready else {
                return self.upload_tip().await;
            };
            let result = self.stream_log(&archive, source, cursor).await;
            if self.update(|state| state.source.take()).is_some() || result.is_ok() {
                retries.reset();
            }
            if let Err(error) = result {
                tracing::debug!(%error, "the feed was interrupted");
                // One source fails at every failover.
                if retries.failures() as usize >= self.state.borrow().sources.len() {
                    self.set_failure(Task::Log, Some(error));
                }
                self.shutdown
                    .run_until_cancelled(self.pause(&mut retries))
                    .await;
            }
        }
    }

    async fn stream_log(&self, archive: &Archive, source: Source, cursor: Cursor) -> Result<()> {
        let resumed = self
            .shutdown
            .run_until_cancelled(self.resume(archive, &source, cursor));
        let Some((client, stamp)) = resumed.await.transpose()?.flatten() else {
            return Ok(());
        };
        let mut stream = Stream {
            archiver: self,
            client,
            source,
            batch: Batch::following(cursor, stamp),
            accepted_at: None,
            upload_due: Instant::now(),
            tip_due: Instant::now(),
        };
        let result = stream.run().await;
        stream.upload().await;
        // The source may never return, as when its cluster is being deleted.
        stream.record_tip();
        self.upload_tip().await;
        result
    }

    /// Subscribes at `cursor` if the source's log is the archived one (B3), and returns the stamp
    /// there too. `None` after a gap.
    async fn resume(
        &self,
        archive: &Archive,
        source: &Source,
        cursor: Cursor,
    ) -> Result<Option<(Client, Option<Stamp>)>> {
        let request = self.subscribe(cursor.position, false);
        let client = self.connect(archive, source, &request).await?;
        let here = self.compare(archive, source, cursor).await?;
        let stamp = self.archived_stamp(archive, cursor).await?;
        let head = self.state.borrow().progress.head();
        let head = match head.filter(|head| head.history == cursor.history && *head != cursor) {
            Some(head) => self.compare(archive, source, head).await?,
            None => here,
        };
        match self.update(|state| state.progress.compared(cursor, here, head)) {
            Likeness::Same => Ok(Some((client, stamp))),
            Likeness::Different => {
                let detail = "its log has other entries than the archive";
                Err(source_error(
                    source,
                    &Failure::new(FailureKind::Diverged, detail),
                ))
            }
            Likeness::Unknown => {
                let why = "no log is left to compare with the source's";
                self.released(source, cursor, why).map(|()| None)
            }
        }
    }

    /// Leaves a gap after `at`, or fails so that the next source is asked first.
    fn released(&self, source: &Source, at: Cursor, why: &str) -> Result<()> {
        let is_gap = self.update(|state| {
            // The next attempt must not start over with the first source.
            state.source = None;
            let (sources, now_ms) = (state.sources.len(), self.clock.now().unix_ms);
            state.progress.released(at, &source.name, sources, now_ms)
        });
        if !is_gap {
            return Err(source_error(source, &Failure::unreachable(why)));
        }
        tracing::warn!(after = %at.position, "{why}, so the archive has a gap");
        Ok(())
    }

    /// Records in the store until when the archive is complete.
    async fn upload_tip(&self) {
        let Some((history, id)) = self.update(|state| state.progress.next_tip()) else {
            return;
        };
        let stored = self.archive().await.put_tip(history, id).await;
        if stored.is_ok() {
            self.update(|state| state.progress.tip_uploaded(history, id));
        }
        self.set_failure(Task::Log, stored.err());
    }

    /// The archive, with the latest credentials.
    pub(super) async fn archive(&self) -> Archive {
        self.wait_for(|state| state.archive.clone()).await
    }
}

impl Stream<'_> {
    /// Returns without an error when the log continues elsewhere.
    async fn run(&mut self) -> Result<()> {
        let archiver = self.archiver;
        let preferred = archiver.state.borrow().source_after(0);
        loop {
            let start = self.batch.start();
            let is_outdated = |state: &State| {
                let moved = state.progress.cursor() != Some(start);
                (moved || state.sources.first() != preferred.as_ref()).then_some(())
            };
            tokio::select! {
                biased;
                () = archiver.shutdown.cancelled() => return self.drain().await,
                () = archiver.wait_for(is_outdated) => return Ok(()),
                () = sleep_until(self.upload_due), if !self.batch.is_empty() => self.upload().await,
                packet = self.client.next() => {
                    let packet = packet.map_err(|failure| self.failed(&failure))?;
                    if !self.receive(packet).await? {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Receives what was committed before the shutdown, unless the source takes too long.
    async fn drain(&mut self) -> Result<()> {
        let began = Instant::now();
        let now_ms = self.archiver.clock.now().unix_ms;
        let limit = Duration::from_millis(ARCHIVE_LAST_HEARTBEAT_MS);
        while self.batch.until_ms() < now_ms
            && let Some(left) = limit.checked_sub(began.elapsed())
            && let Ok(Ok(packet)) = timeout(left, self.client.next()).await
            && self.receive(packet).await?
        {}
        Ok(())
    }

    /// Returns whether everything that was received is archived.
    fn record_tip(&self) -> bool {
        let history = self.batch.start().history;
        let tip = self.batch.tip();
        tip.inspect(|tip| {
            self.archiver
                .update(|state| state.progress.caught_up(history, *tip));
        })
        .is_some()
    }

    fn failed(&self, failure: &Failure) -> standby_archive::Error {
        if failure.kind == FailureKind::Diverged {
            let at = self.batch.start();
            self.archiver.update(|state| state.progress.diverged(at));
        }
        source_error(&self.source, failure)
    }

    /// Returns whether the stream continues.
    async fn receive(&mut self, packet: Packet) -> Result<bool> {
        let Packet::Reply(reply) = packet else {
            return Err(unexpected(&self.source));
        };
        let now_ms = self.archiver.clock.now().unix_ms;
        match reply {
            Reply::Accepted { start: None, .. } | Reply::Released => {
                self.upload().await;
                let why = "the source no longer has the log";
                self.archiver
                    .released(&self.source, self.batch.start(), why)?;
                return Ok(false);
            }
            Reply::Accepted { start, .. } if start == Some(self.batch.start().position) => {
                self.accepted();
            }
            // Until then, the source has not compared the logs.
            Reply::Heartbeat { .. } if self.accepted_at.is_none() => {}
            Reply::Heartbeat { echo, state } => self.heartbeat(echo, &state).await?,
            Reply::Entries { entries, .. } => match self.batch.push(&entries, now_ms) {
                Ok(()) if self.batch.is_full() => self.upload().await,
                Ok(()) => {}
                Err(Break::NewHistory(epoch)) => {
                    self.upload().await;
                    tracing::warn!(history = %epoch, "a forced promotion has begun a new history");
                    self.archiver
                        .update(|state| state.progress.history_began(epoch));
                    return Ok(false);
                }
                Err(Break::OutOfOrder(_)) => return Err(unexpected(&self.source)),
            },
            _ => return Err(unexpected(&self.source)),
        }
        Ok(true)
    }

    fn accepted(&mut self) {
        let source = &self.source.name;
        let after = self.batch.start().position;
        tracing::info!(source, %after, "archiving the log");
        self.accepted_at = Some(Instant::now());
        self.archiver.set_failure(Task::Log, None);
        self.archiver.update(|state| {
            state.progress.accepted();
            state.is_own = Some(true);
            state.source = Some(source.clone());
        });
    }

    async fn heartbeat(&mut self, echo: Micros, source: &SourceState) -> Result<()> {
        if let Some(age) = source.age {
            let now_ms = self.archiver.clock.now().unix_ms;
            self.batch
                .heartbeat(source.commit, echo.since(age).as_millis(), now_ms);
        }
        let last = Cursor {
            position: self.batch.last(),
            ..self.batch.start()
        };
        let follows_base = self.archiver.update(|state| {
            state.received = Some((last, self.batch.until_ms()));
            state.lag_bytes = source.lag_bytes;
            std::mem::take(&mut state.is_tip_due)
        });
        if self.record_tip() && (follows_base || self.tip_due <= Instant::now()) {
            self.tip_due = Instant::now() + self.archiver.options.idle_period();
            self.archiver.upload_tip().await;
        }
        // A source that is cut off from the primary gets no new entries, and another one may.
        let limit = Duration::from_micros(DETACHED_AFTER.0);
        let had_time = self.accepted_at.is_some_and(|at| at.elapsed() > limit);
        let is_drained = self.batch.last().index >= source.commit;
        if had_time && is_drained && source.silent.is_none_or(|silent| silent > DETACHED_AFTER) {
            self.archiver.update(|state| state.source = None);
            return Err(self.failed(&Failure::unreachable("it reaches no serving primary")));
        }
        Ok(())
    }

    /// Uploads the batch, however long that takes.
    async fn upload(&mut self) {
        let archiver = self.archiver;
        let start = self.batch.start();
        let link = Link {
            writer: archiver.run.clone(),
            follows: self.batch.follows(),
        };
        let Some((id, payload)) = self.batch.take() else {
            return;
        };
        archiver.update(|state| state.vet(start.history, id));
        self.upload_due = Instant::now() + Duration::from_millis(archiver.options.interval);
        self.tip_due = self.upload_due;
        let archive = archiver.archive().await;
        let sealed = archive.seal_log(start.history, id, self.client.level(), payload, Some(&link));
        let sealed = match sealed.await {
            Ok(sealed) => sealed,
            // The cursor has not moved, so the entries are fetched again.
            Err(error) => return archiver.set_failure(Task::Log, Some(error)),
        };
        let mut retries = backoff();
        while !archiver.state.borrow().progress.is_forked(start.history) {
            let uploaded = archiver.archive().await.upload(&sealed).await;
            archiver.set_failure(Task::Log, uploaded.as_ref().err().cloned());
            if let Ok(bytes) = uploaded {
                return archiver.update(|state| state.progress.log_uploaded(start, id, bytes));
            }
            archiver.pause(&mut retries).await;
        }
    }
}
