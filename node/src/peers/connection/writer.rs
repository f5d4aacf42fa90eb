//! The sending half of a peer connection: the driver's messages, the log stream and snapshots.

use std::time::Duration;

use bytes::Bytes;
use futures::SinkExt;
use standby_core::{Epoch, Index, Message, Position, forward};
use tokio::io::AsyncWrite;
use tokio::sync::mpsc;
use tokio_util::codec::{FramedWrite, LengthDelimitedCodec};

use super::snapshot::{Progress, Snapshot};
use super::{CloseReason, codec, warn};
use crate::limits::COMMIT_NOTICE_MS;
use crate::metrics::meters::HeartbeatTimer;
use crate::peers::PeerContext;
use crate::peers::wire::{self, Extension};
use crate::replication::{Capabilities, Cursor, PeerLink};

/// The progress of a log stream to a follower.
struct Stream {
    epoch: Epoch,
    sent: Position,
    upto: Index,
    commit: Index,
    sent_commit: Index,
}

pub(super) struct Writer<'a, O, W> {
    context: &'a PeerContext<O>,
    sink: FramedWrite<W, LengthDelimitedCodec>,
    heartbeats: &'a HeartbeatTimer,
    stream: Option<Stream>,
    snapshot: Option<Snapshot>,
    /// What the peer supports, once it has sent a `Hello`.
    follower: Option<Capabilities>,
    /// The `attempt` of the last snapshot announcement.
    announced: u64,
    /// The highest format level sent; zero at first.
    sent_level: u32,
}

impl<'a, O, W: AsyncWrite + Unpin> Writer<'a, O, W> {
    pub(super) fn new(
        context: &'a PeerContext<O>,
        write: W,
        heartbeats: &'a HeartbeatTimer,
    ) -> Self {
        let mut sink = FramedWrite::new(write, codec());
        sink.set_backpressure_boundary(256 << 10);
        Self {
            context,
            sink,
            heartbeats,
            stream: None,
            snapshot: None,
            follower: None,
            announced: 0,
            sent_level: 0,
        }
    }

    pub(super) async fn run(
        mut self,
        mut commands: mpsc::UnboundedReceiver<PeerLink>,
    ) -> Result<(), CloseReason> {
        loop {
            // Handle all queued commands, then send as much of the log as possible, then wait.
            while let Ok(command) = commands.try_recv() {
                if !self.execute(command).await? {
                    return Ok(());
                }
            }
            self.enforce_level().await?;
            if self.send_entries().await? {
                continue;
            }
            SinkExt::<Bytes>::flush(&mut self.sink).await?;
            let command = if self.has_unsent_commit() {
                let limit = Duration::from_millis(COMMIT_NOTICE_MS);
                let Ok(command) = tokio::time::timeout(limit, commands.recv()).await else {
                    self.send_commit().await?;
                    continue;
                };
                command
            } else if let Some(snapshot) = &mut self.snapshot {
                tokio::select! {
                    command = commands.recv() => command,
                    progress = snapshot.advance() => {
                        let progress = progress.map_err(|error| warn(&self.context.shared, error))?;
                        self.send_snapshot(progress).await?;
                        continue;
                    }
                }
            } else {
                commands.recv().await
            };
            let Some(command) = command else {
                return Ok(());
            };
            if !self.execute(command).await? {
                return Ok(());
            }
        }
    }

    /// Executes one command. Returns `false` to close the connection.
    async fn execute(&mut self, command: PeerLink) -> Result<bool, CloseReason> {
        match command {
            PeerLink::Send(message) => self.send(&message).await?,
            PeerLink::Stream { epoch, start } => {
                self.snapshot = None;
                let upto = start.index;
                let commit = Index(0);
                let sent_commit = commit;
                self.stream = Some(Stream {
                    epoch,
                    sent: start,
                    upto,
                    commit,
                    sent_commit,
                });
            }
            PeerLink::Limit { upto, commit } => {
                if let Some(stream) = &mut self.stream {
                    stream.upto = stream.upto.max(upto);
                    stream.commit = stream.commit.max(commit);
                }
            }
            PeerLink::StopStream => {
                self.stream = None;
                // Committed state is valid in every epoch, so finish a snapshot that has started.
                self.snapshot = self.snapshot.take().filter(Snapshot::has_begun);
            }
            PeerLink::Snapshot { at_least } => {
                self.stream = None;
                self.snapshot = Some(Snapshot::AwaitingCursor { at_least });
            }
            PeerLink::PeerSupports(capabilities) => self.follower = Some(capabilities),
            PeerLink::SendCursor(cursor) => {
                let encoded = wire::encode_cursor(cursor);
                let encoded = encoded.map_err(|error| warn(&self.context.shared, error))?;
                self.sink.feed(encoded).await?;
            }
            PeerLink::PeerCursor(cursor) => self.open_snapshot_after(cursor)?,
            PeerLink::Close => {
                SinkExt::<Bytes>::flush(&mut self.sink).await?;
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Sends one of the replica's messages, with its extension.
    async fn send(&mut self, message: &Message) -> Result<(), CloseReason> {
        let shared = &self.context.shared;
        self.heartbeats.sent(message);
        let extension = match message {
            Message::Hello(_) => Some(Extension::Supports(shared.setup.capabilities.clone())),
            Message::HeartbeatReply { .. } => Some(Extension::Applied(shared.applied())),
            Message::SnapshotFollows { attempt, .. } => {
                self.announced = *attempt;
                None
            }
            Message::Forward(forward::Message::Commands { .. }) => {
                Some(Extension::Level(shared.level()))
            }
            _ => None,
        };
        let encoded = match extension {
            Some(extension) => wire::encode_extended(message, extension),
            None => wire::encode(message),
        };
        Ok(self.sink.feed(encoded).await?)
    }

    /// Refuses a follower that cannot read this node's format level, and announces a new level to
    /// one that can. Data of a level exists only after the level is stored, so calling this before
    /// sending data is early enough.
    async fn enforce_level(&mut self) -> Result<(), CloseReason> {
        let Some(follower) = &self.follower else {
            return Ok(());
        };
        let level = self.context.shared.level();
        if let Err(unsupported) = follower.check_level(level) {
            let reason = warn(&self.context.shared, format!("a follower: {unsupported}"));
            let refusal = wire::encode_refusal(unsupported.to_string());
            self.sink.send(refusal).await?;
            return Err(reason);
        }
        if level > self.sent_level && (self.stream.is_some() || self.snapshot.is_some()) {
            self.sent_level = level;
            self.sink.feed(wire::encode_level(level)).await?;
        }
        Ok(())
    }

    /// Opens the announced snapshot. A cursor for an earlier announcement is ignored, because the
    /// follower's state may have changed since.
    fn open_snapshot_after(&mut self, cursor: Cursor) -> Result<(), CloseReason> {
        if let Some(Snapshot::AwaitingCursor { at_least }) = self.snapshot
            && cursor.attempt == self.announced
        {
            let jobs = &self.context.apply_jobs;
            self.snapshot = Some(Snapshot::open(jobs, at_least, cursor.bytes)?);
        }
        Ok(())
    }

    async fn send_snapshot(&mut self, progress: Progress) -> Result<(), CloseReason> {
        let encoded = match progress {
            Progress::Opened(..) => return Ok(()),
            Progress::Chunk(chunk) => chunk,
            Progress::End(end, _) => {
                self.snapshot = None;
                end
            }
        };
        // A source may read past the position at which it was opened.
        self.enforce_level().await?;
        Ok(self.sink.send(encoded).await?)
    }

    /// Sends one batch of entries, if the stream's limit allows.
    async fn send_entries(&mut self) -> Result<bool, CloseReason> {
        let Some(stream) = &mut self.stream else {
            return Ok(false);
        };
        if stream.sent.index >= stream.upto {
            return Ok(false);
        }
        let frames = self.context.frames(stream.sent, stream.epoch, stream.upto);
        let Some(frames) = frames.await? else {
            return Ok(false);
        };
        let append = wire::encode_append(stream.epoch, stream.sent, stream.commit, frames.bytes);
        stream.sent = frames.last;
        stream.sent_commit = stream.commit;
        self.sink.feed(append).await?;
        Ok(true)
    }

    fn has_unsent_commit(&self) -> bool {
        self.stream
            .as_ref()
            .is_some_and(|stream| stream.sent_commit < stream.commit)
    }

    async fn send_commit(&mut self) -> Result<(), CloseReason> {
        let Some(stream) = &mut self.stream else {
            return Ok(());
        };
        stream.sent_commit = stream.commit;
        let notice = wire::encode_append(stream.epoch, stream.sent, stream.commit, Bytes::new());
        Ok(self.sink.send(notice).await?)
    }
}
