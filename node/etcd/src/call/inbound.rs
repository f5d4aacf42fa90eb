//! Bounds the memory of requests that have arrived but were not handled yet.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::stream;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use parking_lot::Mutex;
use standby_interface::Limit;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use tonic::body::Body;

use crate::codec::MessageCursor;
use crate::error::EtcdError;
use crate::limits::BACKLOG_CHUNK_BYTES;
use crate::memory::{Account, Charge, Purpose};

/// The part of a request stream that has arrived, and that the service has not read.
struct Backlog {
    bytes: BytesMut,
    memory: Charge,
    messages: MessageCursor,
    /// Covers the decoder's buffer, which grows to the largest message and never shrinks.
    decoder: Charge,
    /// How the stream ended, once it has.
    end: Option<Result<(), Status>>,
}

/// Passes the backlog from the task that receives it to the service.
struct Inbox {
    backlog: Mutex<Backlog>,
    changed: Notify,
}

/// Reads `body` as it arrives, and charges it to `account`. The stream fails if it does
/// not fit. A client that sends without reading would otherwise leave a whole HTTP/2 window of
/// uncounted requests on each of its streams.
pub(crate) fn read_ahead(body: Body, account: &Arc<Account>) -> Body {
    let inbox = Arc::new(Inbox {
        backlog: Mutex::new(Backlog {
            bytes: BytesMut::new(),
            memory: account.charge(Purpose::Request, 0),
            messages: MessageCursor::default(),
            decoder: account.charge(Purpose::Stream, 0),
            end: None,
        }),
        changed: Notify::new(),
    });
    // The stream owns the task, so that the task stops when the service drops the body.
    let task = AbortOnDropHandle::new(tokio::spawn(Arc::clone(&inbox).receive(body)));
    let frames = stream::try_unfold((inbox, task), async |(inbox, task)| {
        let chunk = inbox.next_chunk().await?;
        Ok::<_, Status>(chunk.map(|chunk| (Frame::data(chunk), (inbox, task))))
    });
    Body::new(StreamBody::new(frames))
}

impl Inbox {
    async fn receive(self: Arc<Self>, mut body: Body) {
        let end = self.receive_data(&mut body).await;
        self.backlog.lock().end = Some(end);
        self.changed.notify_one();
    }

    async fn receive_data(&self, body: &mut Body) -> Result<(), Status> {
        while let Some(frame) = body.frame().await {
            if let Some(data) = frame?.data_ref() {
                self.backlog.lock().push(data)?;
                self.changed.notify_one();
            }
        }
        Ok(())
    }

    /// Waits for the next chunk. Returns `None` at the end of the stream.
    async fn next_chunk(&self) -> Result<Option<Bytes>, Status> {
        loop {
            {
                let mut backlog = self.backlog.lock();
                if !backlog.bytes.is_empty() {
                    return backlog.take_chunk().map(Some);
                }
                if let Some(end) = &backlog.end {
                    return end.clone().map(|()| None);
                }
            }
            self.changed.notified().await;
        }
    }
}

impl Backlog {
    /// The chunks share one buffer, so its memory is returned only with the last one.
    fn take_chunk(&mut self) -> Result<Bytes, Status> {
        let chunk = if self.bytes.len() > BACKLOG_CHUNK_BYTES {
            self.bytes.split_to(BACKLOG_CHUNK_BYTES)
        } else {
            self.memory.resize(0);
            std::mem::take(&mut self.bytes)
        };
        self.messages.advance(&chunk);
        // Whole chunks are charged, so that ordinary streams are all charged alike.
        let buffered = self.messages.largest_bytes() / BACKLOG_CHUNK_BYTES * BACKLOG_CHUNK_BYTES;
        let more = buffered as u64 - self.decoder.bytes();
        if more > 0 && !self.decoder.grow(more) {
            return Err(EtcdError::TooManyRequests(Limit::RequestMemory).into());
        }
        Ok(chunk.freeze())
    }

    fn push(&mut self, data: &[u8]) -> Result<(), Status> {
        let needed = (self.bytes.len() + data.len()) as u64;
        if !self.memory.grow(needed.saturating_sub(self.memory.bytes())) {
            self.memory.resize(0);
            self.bytes = BytesMut::new();
            return Err(EtcdError::TooManyRequests(Limit::RequestMemory).into());
        }
        self.bytes.extend_from_slice(data);
        Ok(())
    }
}
