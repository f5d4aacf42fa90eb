//! An outgoing snapshot: waiting for the follower's cursor, opening the snapshot and reading its
//! chunks.

use bytes::Bytes;
use standby_core::{Index, Position};
use standby_interface::{MachineError, SnapshotChunk, SnapshotSource};
use tokio::sync::{mpsc, oneshot};

use super::{CloseReason, SHUTTING_DOWN};
use crate::peers::wire;
use crate::replication::{ApplyJob, SnapshotRequest};

/// A snapshot chunk that was read, and the source of the next one.
type ChunkRead = (
    Result<Option<SnapshotChunk>, MachineError>,
    Box<dyn SnapshotSource>,
);

/// An outgoing snapshot.
pub(crate) enum Snapshot {
    AwaitingCursor {
        at_least: Index,
    },
    Opening(oneshot::Receiver<Box<dyn SnapshotSource>>),
    /// Chunks are read in the background, so that a slow disk does not delay heartbeats.
    Reading {
        chunk: oneshot::Receiver<ChunkRead>,
        /// No chunk has been sent yet.
        first: bool,
    },
}

/// The next step of a snapshot.
pub(crate) enum Progress {
    /// The snapshot's position and mark.
    Opened(Position, Option<u64>),
    /// An encoded chunk to send.
    Chunk(Bytes),
    /// The encoded end of the snapshot, and the number of parts that it named as lost.
    End(Bytes, u64),
}

impl Snapshot {
    /// Asks the apply thread for a snapshot that omits what `cursor` describes.
    pub(crate) fn open<O>(
        apply_jobs: &mpsc::UnboundedSender<ApplyJob<O>>,
        at_least: Index,
        cursor: Bytes,
    ) -> Result<Self, CloseReason> {
        let (reply, source) = oneshot::channel();
        let request = SnapshotRequest {
            at_least,
            cursor,
            reply,
        };
        let sent = apply_jobs.send(ApplyJob::Snapshot(request));
        sent.map_err(|_| SHUTTING_DOWN)?;
        Ok(Self::Opening(source))
    }

    pub(super) fn has_begun(&self) -> bool {
        matches!(self, Self::Reading { first: false, .. })
    }

    /// Waits for the next step, and starts reading the following chunk. Cancel-safe.
    pub(crate) async fn advance(&mut self) -> Result<Progress, CloseReason> {
        match self {
            Self::AwaitingCursor { .. } => std::future::pending().await,
            Self::Opening(source) => {
                let source = source.await.map_err(|_| "cannot open a snapshot")?;
                let opened = Progress::Opened(source.position(), source.mark());
                *self = Self::read(source, true);
                Ok(opened)
            }
            Self::Reading { chunk, first } => {
                let (chunk, source) = chunk.await.map_err(|_| "reading a snapshot panicked")?;
                let Some(chunk) = chunk? else {
                    let end = wire::encode_snapshot_end(source.position());
                    return Ok(Progress::End(end, source.losses()));
                };
                let chunk = wire::encode_chunk(*first, chunk);
                *self = Self::read(source, false);
                Ok(Progress::Chunk(chunk))
            }
        }
    }

    fn read(mut source: Box<dyn SnapshotSource>, first: bool) -> Self {
        let (sender, chunk) = oneshot::channel();
        tokio::task::spawn_blocking(move || {
            let chunk = source.next_chunk();
            // The connection may have closed.
            let _ = sender.send((chunk, source));
        });
        Self::Reading { chunk, first }
    }
}
