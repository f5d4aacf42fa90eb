//! Streams the state as an etcd snapshot: the file in blobs, and then its checksum.

use std::io::{self, BufWriter, Write};
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use standby_bbolt::Checksum;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::error::EtcdError;
use crate::limits::{SNAPSHOT_BLOB_BYTES, SNAPSHOT_BLOBS_READY, SNAPSHOT_STALL_MS};
use crate::pb::etcdserverpb::SnapshotResponse;
use crate::state::{Export, STORAGE_VERSION};

pub(super) type Blobs = Pin<Box<dyn Stream<Item = Result<SnapshotResponse, Status>> + Send>>;

/// Streams `export`. It and `permit` are released when the client is done, gone or stalled.
pub(super) fn stream(export: Export, permit: OwnedSemaphorePermit) -> Blobs {
    let (sender, written) = mpsc::channel(SNAPSHOT_BLOBS_READY);
    let writer = spawn_blocking(move || {
        let _permit = permit;
        let mut blobs = BlobWriter {
            sender,
            remaining_bytes: export.bytes(),
            checksum: Checksum::default(),
        };
        export.write_to(BufWriter::with_capacity(SNAPSHOT_BLOB_BYTES, &mut blobs))?;
        let checksum = std::mem::take(&mut blobs.checksum).finish();
        blobs.send(&checksum)
    });
    let (client, blobs) = mpsc::channel(SNAPSHOT_BLOBS_READY);
    let relayed = tokio::spawn(relay(written, client, writer));
    let failure = futures::stream::once(relayed).filter_map(async |relayed| {
        let relayed = relayed.unwrap_or_else(|_| Err(EtcdError::Stopped.into()));
        relayed.err().map(Err)
    });
    Box::pin(ReceiverStream::new(blobs).map(Ok).chain(failure))
}

/// Passes the blobs on with a timeout, which the blocking writer cannot have.
async fn relay(
    mut written: mpsc::Receiver<SnapshotResponse>,
    client: mpsc::Sender<SnapshotResponse>,
    writer: JoinHandle<io::Result<()>>,
) -> Result<(), Status> {
    let limit = Duration::from_millis(SNAPSHOT_STALL_MS);
    while let Some(blob) = written.recv().await {
        client.send_timeout(blob, limit).await.map_err(|_| {
            Status::deadline_exceeded(format!(
                "standby: the client read no part of the snapshot for {SNAPSHOT_STALL_MS} ms"
            ))
        })?;
    }
    let result = writer.await.map_err(|_| EtcdError::Stopped)?;
    Ok(result.map_err(|error| EtcdError::Storage(error.to_string()))?)
}

/// Sends each write as one message.
struct BlobWriter {
    sender: mpsc::Sender<SnapshotResponse>,
    remaining_bytes: u64,
    checksum: Checksum,
}

impl BlobWriter {
    fn send(&self, blob: &[u8]) -> io::Result<()> {
        let response = SnapshotResponse {
            header: None,
            remaining_bytes: self.remaining_bytes,
            blob: Bytes::copy_from_slice(blob),
            version: STORAGE_VERSION.to_owned(),
        };
        let sent = self.sender.blocking_send(response);
        sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for BlobWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let blob = &bytes[..bytes.len().min(SNAPSHOT_BLOB_BYTES)];
        self.checksum.update(blob);
        self.remaining_bytes = self.remaining_bytes.saturating_sub(blob.len() as u64);
        self.send(blob)?;
        Ok(blob.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
