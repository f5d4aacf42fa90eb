//! Counts the requests that a stream has not handled yet. A client that sends without reading would
//! otherwise leave a whole HTTP/2 window of them in memory, on each of its streams.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::BytesMut;
use futures::stream;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use tonic::body::Body;

use super::Connection;
use crate::error::EtcdError;
use crate::limits::BACKLOG_CHUNK_BYTES;
use crate::memory::{Memory, RequestMemory};

/// A socket that yields to refused calls. Otherwise a burst on many connections would be in memory
/// all at once, because reading comes before answering.
pub(crate) struct Throttled<R> {
    socket: R,
    connection: Arc<Connection>,
}

impl<R> Throttled<R> {
    pub(crate) fn new(socket: R, connection: &Arc<Connection>) -> Self {
        let connection = Arc::clone(connection);
        Self { socket, connection }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for Throttled<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        if self.connection.must_yield() {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        Pin::new(&mut self.socket).poll_read(context, buffer)
    }
}

struct Backlog {
    bytes: BytesMut,
    memory: RequestMemory,
    end: Option<Result<(), Status>>,
}

/// Reads `body` as it arrives, within the memory for requests. Beyond that the stream fails.
pub(crate) fn read_ahead(body: Body, memory: &Memory) -> Body {
    let Some(memory) = memory.request() else {
        return body;
    };
    let backlog = Backlog {
        bytes: BytesMut::new(),
        memory,
        end: None,
    };
    let shared = Arc::new((Mutex::new(backlog), Notify::new()));
    let receiver = AbortOnDropHandle::new(tokio::spawn(receive(body, Arc::clone(&shared))));
    let chunks = stream::try_unfold((shared, receiver), async |(shared, receiver)| {
        loop {
            let next = shared.0.lock().take();
            match next {
                Some(next) => {
                    return Ok::<_, Status>(
                        next?.map(|chunk| (Frame::data(chunk), (shared, receiver))),
                    );
                }
                None => shared.1.notified().await,
            }
        }
    });
    Body::new(StreamBody::new(chunks))
}

impl Backlog {
    /// The next chunk or the end, if either has arrived.
    fn take(&mut self) -> Option<Result<Option<bytes::Bytes>, Status>> {
        if self.bytes.is_empty() {
            return self.end.clone().map(|end| end.map(|()| None));
        }
        let chunk = if self.bytes.len() > BACKLOG_CHUNK_BYTES {
            self.bytes.split_to(BACKLOG_CHUNK_BYTES)
        } else {
            self.memory.clear();
            std::mem::take(&mut self.bytes)
        };
        Some(Ok(Some(chunk.freeze())))
    }

    fn push(&mut self, data: &[u8]) -> Result<(), Status> {
        let needed = (self.bytes.len() + data.len()) as u64;
        if !self.memory.grow(needed.saturating_sub(self.memory.bytes())) {
            self.memory.clear();
            self.bytes = BytesMut::new();
            return Err(EtcdError::TooManyRequests.into());
        }
        self.bytes.extend_from_slice(data);
        Ok(())
    }
}

async fn receive(mut body: Body, shared: Arc<(Mutex<Backlog>, Notify)>) {
    let end = async {
        while let Some(frame) = body.frame().await {
            if let Some(data) = frame?.data_ref() {
                shared.0.lock().push(data)?;
                shared.1.notify_one();
            }
        }
        Ok(())
    };
    let end = end.await;
    shared.0.lock().end = Some(end);
    shared.1.notify_one();
}
