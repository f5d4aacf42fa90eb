//! Takes base backups, each over a connection of its own. A snapshot is uploaded in parts as it
//! arrives, and counts only once its manifest exists.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use standby_archive::format::payload;
use standby_archive::format::record::Manifest;
use standby_archive::limits::OBJECT_BYTES;
use standby_archive::{Archive, Base, Cause, Error, Result, rfc3339};
use standby_control::archive::{ARCHIVE_CONFLICT, SOURCE_UNREACHABLE, STORE_UNREACHABLE};
use standby_core::Backoff;
use standby_core::feed::{Reply, Request, Source};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::source::{source_error, unexpected};
use super::{Archiver, NAME, State, Task};
use crate::feed::Client;
use crate::feed::wire::Packet;
use crate::limits::{
    ARCHIVE_BASE_RETRY_MAX_MS, ARCHIVE_PART_ATTEMPTS_MAX, ARCHIVE_PARTS_IN_FLIGHT_MAX,
    ARCHIVE_RETRY_MAX_MS, ARCHIVE_RETRY_MIN_MS,
};
use crate::peers::wire as peer;

/// The parts of one base backup.
struct Parts<'a> {
    archiver: &'a Archiver,
    archive: &'a Archive,
    base: Base,
    payload: Vec<u8>,
    uploads: VecDeque<AbortOnDropHandle<Result<u64>>>,
}

impl Archiver {
    pub(super) async fn take_bases(&self) -> Infallible {
        let mut sources = Backoff::from_millis(ARCHIVE_RETRY_MIN_MS, ARCHIVE_RETRY_MAX_MS);
        // Repeating a whole upload costs more than dialing again.
        let mut uploads = Backoff::from_millis(ARCHIVE_RETRY_MIN_MS, ARCHIVE_BASE_RETRY_MAX_MS);
        // A store that keeps losing objects must not cause one base backup after another.
        let mut replacements =
            Backoff::from_millis(ARCHIVE_RETRY_MIN_MS, ARCHIVE_BASE_RETRY_MAX_MS);
        // The wall clock only gives the age at the start, so no step stops the schedule (B7).
        let age = |state: &State| {
            let progress = &state.progress;
            let now_ms = self.clock.now().unix_ms;
            let age_ms = now_ms.saturating_sub(progress.base_covers_ms(0, now_ms));
            progress
                .is_listed()
                .then(|| (Duration::from_millis(age_ms), Instant::now()))
        };
        let (mut age, mut since) = self.wait_for(age).await;
        let interval = self.options.base_interval_ms().map(Duration::from_millis);
        loop {
            let due = |state: &State| {
                let is_old = interval.is_some_and(|interval| age + since.elapsed() >= interval);
                let cause = state
                    .progress
                    .base_due(state.base_after_ms, self.clock.now().unix_ms);
                cause.or(is_old.then_some(Cause::Requested))
            };
            if due(&self.state.borrow()).is_none() {
                self.set_failure(Task::Base, None);
                sources.reset();
                uploads.reset();
            }
            let ready = |state: &State| due(state).zip(state.source_after(sources.failures()));
            let (cause, source) = self.wait_for(ready).await;
            tracing::debug!(?cause, source = source.name, "a base backup is due");
            match cause {
                Cause::Damaged | Cause::Unencrypted => self.pause(&mut replacements).await,
                _ => replacements.reset(),
            }
            let began = Instant::now();
            let Err(error) = self.take_base(&source).await else {
                self.set_failure(Task::Base, None);
                (age, since) = (Duration::ZERO, began);
                self.update(|state| state.is_tip_due = true);
                self.list_now.notify_one();
                continue;
            };
            tracing::info!(%error, ?cause, "a base backup failed");
            let is_source = error.reason == SOURCE_UNREACHABLE;
            // The next source may have the history that this one lacks.
            if error.reason == ARCHIVE_CONFLICT {
                let _ = sources.next_delay();
            }
            if !is_source || sources.failures() as usize >= self.state.borrow().sources.len() {
                self.set_failure(Task::Base, Some(error));
            }
            self.pause(if is_source {
                &mut sources
            } else {
                &mut uploads
            })
            .await;
        }
    }

    async fn take_base(&self, source: &Source) -> Result<()> {
        let archive = self.archive().await;
        let (head, requested_unix_ms) = {
            let state = self.state.borrow();
            (state.progress.head(), state.base_after_ms)
        };
        let cluster_id = self.cluster_id();
        let name = NAME.to_owned();
        let request = Request::Base { cluster_id, name };
        let mut client = self.connect(&archive, source, &request).await?;
        let Packet::BaseInfo(info, stamp) = next(&mut client, source).await? else {
            return Err(unexpected(source));
        };
        let manifest = Manifest {
            requested_unix_ms,
            archiver_unix_ms: Some(self.clock.now().unix_ms),
            stamp,
            ..Manifest::default()
        };
        archive
            .create(&self.description(self.interface(source).await?))
            .await?;
        let before = match head.filter(|head| head.history == info.history) {
            Some(head) => Some((head, self.compare(&archive, source, head).await?)),
            None => None,
        };
        let attempt = uuid::Uuid::new_v4().as_fields().0;
        let base =
            self.update(|state| state.progress.begin_base(info, before, attempt, manifest))?;
        self.update(|state| state.is_own = Some(true));
        archive.renew(|record| self.amend(record)).await;
        if base.unix_ms() != info.unix_ms {
            let theirs = rfc3339(info.unix_ms);
            let own = rfc3339(base.unix_ms());
            tracing::warn!(
                theirs,
                own,
                "the source's clock and the archiver's disagree"
            );
        }
        tracing::info!(base = %base.id, source = source.name, "taking a base backup");
        let mut parts = Parts {
            archiver: self,
            archive: &archive,
            base,
            payload: Vec::new(),
            uploads: VecDeque::new(),
        };
        let uploaded = parts.upload_all(client, source).await;
        let fork = self.state.borrow().progress.fork();
        let result = match fork.map_or(uploaded, Err) {
            Ok(base) => archive.complete(&base).await.map(|()| base),
            Err(error) => {
                parts.end_uploads().await;
                // Retention removes what this leaves.
                let _ = archive.delete_base(base.history, base.id).await;
                Err(error)
            }
        };
        self.update(|state| state.progress.end_base(result.as_ref().ok().copied()));
        let Manifest { bytes, losses, .. } = result?.manifest;
        tracing::info!(base = %base.id, bytes, losses, "completed a base backup");
        Ok(())
    }
}

/// The next message that is no heartbeat.
async fn next(client: &mut Client, source: &Source) -> Result<Packet> {
    loop {
        match client.next().await {
            Ok(Packet::Reply(Reply::Heartbeat { .. })) => {}
            packet => return packet.map_err(|failure| source_error(source, &failure)),
        }
    }
}

impl Parts<'_> {
    /// Returns the base backup with its finished manifest.
    async fn upload_all(&mut self, mut client: Client, source: &Source) -> Result<Base> {
        loop {
            match next(&mut client, source).await? {
                Packet::Peer(peer::Packet::SnapshotChunk { chunk, .. }) => {
                    let bytes = self.payload.len() + payload::chunk_bytes(&chunk);
                    if bytes >= OBJECT_BYTES && !self.payload.is_empty() {
                        self.begin_upload(client.level(), false).await?;
                    }
                    self.payload
                        .reserve_exact(OBJECT_BYTES.saturating_sub(self.payload.len()));
                    payload::put_chunk(&mut self.payload, &chunk);
                }
                Packet::Losses(count) => self.base.manifest.losses = count,
                Packet::Peer(peer::Packet::SnapshotEnd(end)) if end == self.base.id.position() => {
                    self.begin_upload(client.level(), true).await?;
                    self.wait_for_uploads(0).await?;
                    return Ok(self.base);
                }
                _ => return Err(unexpected(source)),
            }
        }
    }

    async fn begin_upload(&mut self, level: u32, is_last: bool) -> Result<()> {
        self.wait_for_uploads(ARCHIVE_PARTS_IN_FLIGHT_MAX - 1)
            .await?;
        let mut part = std::mem::take(&mut self.payload);
        payload::end_part(&mut part, is_last);
        let archive = self.archive.clone();
        let base = self.base;
        self.base.manifest.parts += 1;
        self.uploads
            .push_back(AbortOnDropHandle::new(tokio::spawn(async move {
                let sealed = archive
                    .seal_part(&base, base.manifest.parts, level, part)
                    .await?;
                for _ in 1..ARCHIVE_PART_ATTEMPTS_MAX {
                    match archive.upload(&sealed).await {
                        Err(error) if error.reason == STORE_UNREACHABLE => {
                            tracing::debug!(%error, "retrying");
                        }
                        done => return done,
                    }
                    tokio::time::sleep(Duration::from_millis(ARCHIVE_RETRY_MAX_MS)).await;
                }
                archive.upload(&sealed).await
            })));
        Ok(())
    }

    /// Waits briefly for the uploads in flight. An aborted upload could still create its object after the
    /// incomplete backup has been deleted.
    async fn end_uploads(self) {
        let limit = Duration::from_millis(ARCHIVE_RETRY_MAX_MS);
        let _ = tokio::time::timeout(limit, futures::future::join_all(self.uploads)).await;
    }

    /// Waits until at most `remaining` uploads are in flight.
    async fn wait_for_uploads(&mut self, remaining: usize) -> Result<()> {
        while self.uploads.len() > remaining
            && let Some(upload) = self.uploads.pop_front()
        {
            let uploaded = upload
                .await
                .map_err(|error| Error::new(STORE_UNREACHABLE, error))?;
            self.base.manifest.bytes += uploaded?;
            let bytes = self.base.manifest.bytes;
            self.archiver
                .update(|state| state.progress.base_advanced(bytes));
        }
        Ok(())
    }
}
