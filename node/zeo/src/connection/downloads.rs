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
            let mut blob = open(reader, oid, tid)?.ok_or_else(|| missing_blob(oid, tid))?;
            Ok((blob.next_chunk(bytes)?, blob))
        });
        let (chunk, blob) = opened.await?;
        self.link.notify("receiveBlobStart", (oid, tid));
        self.send_chunk(Download { id, oid, tid, blob }, chunk);
        Ok(None)
    }

    pub(super) async fn continue_download(&mut self) -> Outcome {
        let Some(mut download) = self.downloads.pop_front() else {
            return Ok(());
        };
        let id = download.id.clone();
        let bytes = self.chunk_bytes().await?;
        let read = move |_: &_| Ok((download.blob.next_chunk(bytes)?, download));
        match self.shared.read(read).await {
            Ok((chunk, download)) => self.send_chunk(download, chunk),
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
        if download.blob.is_done() {
            self.link.notify("receiveBlobStop", (oid, tid));
            self.link.reply(&download.id, Value::None);
        } else {
            self.downloads.push_back(download);
        }
    }
}
