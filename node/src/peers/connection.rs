//! One peer connection, inbound or outbound. Passes received messages to the driver, sends the
//! driver's messages, and streams the log as fast as the socket allows.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use standby_core::replica::{Input, SessionId};
use standby_core::{Epoch, Index, Message, Position};
use standby_interface::{MachineError, SnapshotChunk, SnapshotSource};
use standby_store::log::LogError;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, oneshot};
use tokio_util::codec::{FramedRead, FramedWrite, LengthDelimitedCodec};
use tokio_util::io::InspectReader;

use super::PeerContext;
use super::wire::{self, Packet};
use crate::limits::{
    APPEND_BYTES, COMMIT_NOTICE_MS, LOG_BACKLOG_BYTES, PEER_MESSAGE_BYTES, PRIMARY_SILENT_MS,
    RESTORE_BACKLOG_BYTES,
};
use crate::replication::{ApplyJob, Command, Fatal, Notification, PeerLink, exit_fatally};

/// Why a connection closed. Only logged.
type CloseReason = Box<dyn std::error::Error + Send + Sync>;

const SHUTTING_DOWN: &str = "the process is shutting down";

/// The framing of peer messages.
pub(super) fn codec() -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder()
        .max_frame_length(PEER_MESSAGE_BYTES)
        .new_codec()
}

/// Runs the connection until it closes, and notifies the driver when it opens and closes.
/// `certified` holds the names in the peer's certificate, if it presented one.
pub async fn run<O, S>(
    context: Arc<PeerContext<O>>,
    stream: S,
    dialed: bool,
    certified: Option<Vec<String>>,
) where
    O: Send + 'static,
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    let session = context.next_session();
    let (link, commands) = mpsc::unbounded_channel();
    let guard = context.driver.send(Command::Peer {
        session,
        link,
        dialed,
    });
    if guard.is_err() {
        return;
    }
    let (read, write) = tokio::io::split(stream);
    // A guard, because the dialer may drop this future before it returns.
    let _guard = NotifyOnDrop {
        context: &context,
        end: Some(Command::Input(Input::Closed(session))),
    };
    let timeout = dialed.then(|| Duration::from_millis(PRIMARY_SILENT_MS));
    let reader = read_all(&context, session, (read, timeout), certified);
    let writer = Writer::new(&context, write).run(commands);
    let end = tokio::select! {
        end = reader => end,
        end = writer => end,
    };
    if let Err(error) = end {
        tracing::debug!(session = session.0, %error, "peer connection closed");
    }
}

/// Sends a command to the driver when dropped.
struct NotifyOnDrop<'a, O> {
    context: &'a PeerContext<O>,
    end: Option<Command>,
}

impl<O> Drop for NotifyOnDrop<'_, O> {
    fn drop(&mut self) {
        if let Some(end) = self.end.take() {
            // The driver stops only when the process exits.
            let _ = self.context.driver.send(end);
        }
    }
}

/// Asks the driver whether to accept the snapshot that starts on this connection. If the returned
/// guard is dropped before the snapshot is complete, the process exits.
async fn begin_snapshot<O: Send + 'static>(
    context: &PeerContext<O>,
    session: SessionId,
) -> Result<NotifyOnDrop<'_, O>, CloseReason> {
    let (reply, answer) = oneshot::channel();
    let command = Command::SnapshotBegins { session, reply };
    context.driver.send(command).map_err(|_| SHUTTING_DOWN)?;
    let mut guard = NotifyOnDrop {
        context,
        end: Some(Command::Notification(Notification::SnapshotInterrupted)),
    };
    if answer.await? {
        return Ok(guard);
    }
    guard.end = None;
    Err("received a snapshot that the primary did not announce".into())
}

async fn read_all<O, R>(
    context: &PeerContext<O>,
    session: SessionId,
    (read, timeout): (R, Option<Duration>),
    certified: Option<Vec<String>>,
) -> Result<(), CloseReason>
where
    R: AsyncRead,
    O: Send + 'static,
{
    let received = &context.shared.from_primary_bytes;
    let read = InspectReader::new(read, |bytes: &[u8]| {
        if timeout.is_some() {
            received.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        }
    });
    let frames = FramedRead::with_capacity(read, codec(), 64 << 10);
    tokio::pin!(frames);
    let mut snapshot = None;
    loop {
        let before = received.load(Ordering::Relaxed);
        let next = match timeout {
            Some(limit) => match tokio::time::timeout(limit, frames.next()).await {
                // A large message is still arriving over a slow link.
                Err(_) if received.load(Ordering::Relaxed) != before => continue,
                next => next?,
            },
            None => frames.next().await,
        };
        let Some(frame) = next else { return Ok(()) };
        let packet = wire::decode(frame?.freeze())?;
        match packet {
            Packet::Core(message) => {
                check_name(&message, certified.as_deref())?;
                let appends = matches!(message, Message::Append { .. });
                context
                    .driver
                    .send(Command::Input(Input::Message(session, message)))
                    .map_err(|_| SHUTTING_DOWN)?;
                if appends {
                    context.backlog().below(LOG_BACKLOG_BYTES).await;
                }
            }
            Packet::SnapshotChunk { first, chunk } => {
                if first {
                    if snapshot.is_some() {
                        return Err("a snapshot started during another one".into());
                    }
                    snapshot = Some(begin_snapshot(context, session).await?);
                } else if snapshot.is_none() {
                    return Err("received a snapshot chunk before the first one".into());
                }
                let backlog = &context.shared.restore_backlog;
                backlog.grow(chunk.len() as u64);
                let job = ApplyJob::Restore { first, chunk };
                context.apply_jobs.send(job).map_err(|_| SHUTTING_DOWN)?;
                backlog.below(RESTORE_BACKLOG_BYTES).await;
            }
            Packet::SnapshotEnd(position) => {
                let Some(mut guard) = snapshot.take() else {
                    return Err("received the end of a snapshot that never started".into());
                };
                guard.end = None;
                let job = ApplyJob::FinishRestore(position);
                context.apply_jobs.send(job).map_err(|_| SHUTTING_DOWN)?;
            }
        }
    }
}

/// Rejects a `Hello` for any node other than the one that the peer's certificate names.
fn check_name(message: &Message, certified: Option<&[String]>) -> Result<(), CloseReason> {
    if let (Message::Hello(hello), Some(names)) = (message, certified)
        && !names.contains(&hello.node.name)
    {
        let name = &hello.node.name;
        return Err(
            format!("peer identifies as {name:?}, but its certificate is for {names:?}").into(),
        );
    }
    Ok(())
}

/// Exits if the log is unreadable; recovery at the next start determines what is left. A released
/// entry only ends the stream, and the follower then gets a snapshot.
fn exit_if_log_unreadable(error: LogError) -> LogError {
    if error.is_fatal() {
        exit_fatally(&Fatal {
            what: "reading the log for a follower",
            error: error.to_string(),
        });
    }
    error
}

/// The progress of a log stream to a follower.
struct Stream {
    epoch: Epoch,
    sent: Position,
    upto: Index,
    commit: Index,
    sent_commit: Index,
}

/// A snapshot chunk that was read, and the source of the next one.
type ChunkRead = (
    Result<Option<SnapshotChunk>, MachineError>,
    Box<dyn SnapshotSource>,
);

/// An outgoing snapshot. `first` is true until a chunk has been sent.
enum Snapshot {
    Awaited(oneshot::Receiver<Box<dyn SnapshotSource>>),
    Open {
        source: Box<dyn SnapshotSource>,
        first: bool,
    },
    /// Read in the background, so that a slow disk does not delay heartbeats.
    Reading {
        chunk_read: oneshot::Receiver<ChunkRead>,
        first: bool,
    },
    Read {
        chunk_read: ChunkRead,
        first: bool,
    },
}

impl Snapshot {
    fn has_begun(&self) -> bool {
        match self {
            Self::Awaited(_) => false,
            Self::Open { first, .. } | Self::Reading { first, .. } | Self::Read { first, .. } => {
                !first
            }
        }
    }
}

struct Writer<'a, O, W> {
    context: &'a PeerContext<O>,
    sink: FramedWrite<W, LengthDelimitedCodec>,
    stream: Option<Stream>,
    snapshot: Option<Snapshot>,
}

impl<'a, O, W: AsyncWrite + Unpin> Writer<'a, O, W> {
    fn new(context: &'a PeerContext<O>, write: W) -> Self {
        let mut sink = FramedWrite::new(write, codec());
        sink.set_backpressure_boundary(256 << 10);
        Self {
            context,
            sink,
            stream: None,
            snapshot: None,
        }
    }

    async fn run(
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
            if self.send_entries().await? || self.send_snapshot_chunk().await? {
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
            } else {
                self.wait(&mut commands).await
            };
            let Some(command) = command else {
                return Ok(());
            };
            if !self.execute(command).await? {
                return Ok(());
            }
        }
    }

    /// Waits for the next command, or for the snapshot to open or deliver a chunk.
    async fn wait(&mut self, commands: &mut mpsc::UnboundedReceiver<PeerLink>) -> Option<PeerLink> {
        match &mut self.snapshot {
            Some(Snapshot::Awaited(opening)) => {
                tokio::select! {
                    command = commands.recv() => return command,
                    opened = opening => {
                        self.snapshot = opened.ok().map(|source| Snapshot::Open { source, first: true });
                    }
                }
            }
            Some(Snapshot::Reading { chunk_read, first }) => {
                let first = *first;
                tokio::select! {
                    command = commands.recv() => return command,
                    read = chunk_read => match read {
                        Ok(chunk_read) => self.snapshot = Some(Snapshot::Read { chunk_read, first }),
                        // The read task died. Close the connection so that the follower retries.
                        Err(_) => return Some(PeerLink::Close),
                    }
                }
            }
            _ => return commands.recv().await,
        }
        // The snapshot made progress. Return a no-op so that the loop runs again.
        Some(PeerLink::Limit {
            upto: Index(0),
            commit: Index(0),
        })
    }

    /// Executes one command. Returns `false` to close the connection.
    async fn execute(&mut self, command: PeerLink) -> Result<bool, CloseReason> {
        match command {
            PeerLink::Send(message) => self.sink.feed(wire::encode(&message)).await?,
            PeerLink::Stream { epoch, start } => {
                self.snapshot = None;
                let (upto, commit) = (start.index, Index(0));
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
            PeerLink::Snapshot(opening) => {
                self.stream = None;
                self.snapshot = Some(Snapshot::Awaited(opening));
            }
            PeerLink::Close => {
                SinkExt::<Bytes>::flush(&mut self.sink).await?;
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Sends one batch of entries, if the stream's limit allows.
    async fn send_entries(&mut self) -> Result<bool, CloseReason> {
        let Some(stream) = &mut self.stream else {
            return Ok(false);
        };
        if stream.sent.index >= stream.upto {
            return Ok(false);
        }
        let Stream {
            epoch, sent, upto, ..
        } = *stream;
        let frames = self.context.tail.frames(sent, epoch, upto, APPEND_BYTES);
        let Some(frames) = frames.await.map_err(exit_if_log_unreadable)? else {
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
        let Stream {
            epoch,
            sent,
            commit,
            ..
        } = *stream;
        stream.sent_commit = commit;
        self.sink
            .send(wire::encode_append(epoch, sent, commit, Bytes::new()))
            .await?;
        Ok(())
    }

    /// Advances the snapshot: starts reading the next chunk, or sends one that was read.
    async fn send_snapshot_chunk(&mut self) -> Result<bool, CloseReason> {
        match self.snapshot.take() {
            Some(Snapshot::Open { mut source, first }) => {
                let (sender, chunk_read) = oneshot::channel();
                tokio::task::spawn_blocking(move || {
                    let chunk = source.next_chunk();
                    // The connection may have closed.
                    let _ = sender.send((chunk, source));
                });
                self.snapshot = Some(Snapshot::Reading { chunk_read, first });
                Ok(false)
            }
            Some(Snapshot::Read { chunk_read, first }) => {
                let (chunk, source) = chunk_read;
                let bytes = if let Some(chunk) = chunk? {
                    self.snapshot = Some(Snapshot::Open {
                        source,
                        first: false,
                    });
                    wire::encode_chunk(first, chunk)
                } else {
                    wire::encode_snapshot_end(source.position())
                };
                self.sink.send(bytes).await?;
                Ok(true)
            }
            other => {
                self.snapshot = other;
                Ok(false)
            }
        }
    }
}
