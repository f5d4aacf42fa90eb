//! Sends blobs. Their chunks alternate with other calls, so that a large download does not delay
//! the loads and commits of the client's other threads.

use bytes::Bytes;
use standby_zeo_protocol::{Oid, Tid, Value};
use standby_zeo_store::{Blob, Reader};

use super::arguments::Arguments;
use super::{Connection, Outcome, Reply};
use crate::errors::missing_blob;
use crate::limits::{MESSAGE_OVERHEAD_BYTES, UNRESERVED_BYTES};

pub(super) struct Download {
    id: Value,
    oid: Oid,
    tid: Tid,
    blob: Blob,
    remaining: u64,
}

impl Download {
    fn next_chunk(mut self, bytes: usize) -> Outcome<(Self, Option<Bytes>)> {
        let chunk = self.blob.next_chunk(bytes)?;
        let size = chunk
            .as_ref()
            .map_or(self.remaining, |chunk| chunk.len() as u64);
        self.remaining = self.remaining.saturating_sub(size);
        Ok((self, chunk))
    }
}

impl Connection {
    pub(super) async fn send_blob(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let id = args.id().clone();
        let oid = args.oid(0)?;
        let tid = args.tid(1)?;
        // An export passes an extra argument, so that a bad file does not stop the node.
        let open = if args.value(2).is_true() {
            Reader::inspect_blob
        } else {
            Reader::open_blob
        };
        let bytes = self.chunk_bytes().await?;
        let opened = self.shared.read(move |reader| {
            let blob = open(reader, oid, tid)?.ok_or_else(|| missing_blob(oid, tid))?;
            let remaining = blob.size();
            Download {
                id,
                oid,
                tid,
                blob,
                remaining,
            }
            .next_chunk(bytes)
        });
        let (download, chunk) = opened.await?;
        self.link.notify("receiveBlobStart", (oid, tid));
        self.send_chunk(download, chunk);
        Ok(None)
    }

    pub(super) async fn continue_download(&mut self) -> Outcome {
        let Some(download) = self.downloads.pop_front() else {
            return Ok(());
        };
        let id = download.id.clone();
        let bytes = self.chunk_bytes().await?;
        match self.shared.read(move |_| download.next_chunk(bytes)).await {
            Ok((download, chunk)) => self.send_chunk(download, chunk),
            // Without `receiveBlobStop` the client never uses the partial file.
            Err(failure) => self.answer(&id, Err(failure))?,
        }
        Ok(())
    }

    /// Reserves the memory for a chunk, which is small while memory is short.
    async fn chunk_bytes(&mut self) -> Outcome<usize> {
        if self.link.output.room() < UNRESERVED_BYTES / 2 || self.link.is_full() {
            self.flush().await?;
        }
        Ok(self.link.output.room() - MESSAGE_OVERHEAD_BYTES)
    }

    fn send_chunk(&mut self, download: Download, chunk: Option<Bytes>) {
        let oid = download.oid;
        let tid = download.tid;
        if let Some(chunk) = chunk {
            self.link.notify("receiveBlobChunk", (oid, tid, chunk));
        }
        if download.remaining > 0 {
            self.downloads.push_back(download);
        } else {
            self.link.notify("receiveBlobStop", (oid, tid));
            self.link.reply(&download.id, Value::None);
        }
    }
}
