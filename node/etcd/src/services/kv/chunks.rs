//! Streams a range in chunks. Each is read only once the client has taken the one before.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, stream};
use prost::Message as _;
use tonic::Status;

use crate::call::{Call, Effort, Pieces, Reload};
use crate::error::{AuthError, EtcdError};
use crate::limits::{MAX_REQUEST_BYTES, RANGE_STREAM_FIRST_KEYS};
use crate::memory::Allowance;
use crate::pb::etcdserverpb::{RangeRequest, RangeResponse, RangeStreamResponse, ResponseHeader};
use crate::state::ReadView;

pub(super) type Chunks = Pin<Box<dyn Stream<Item = Result<RangeStreamResponse, Status>> + Send>>;

/// Streams the range. `recheck` checks the client's permission again, once the first chunk has
/// fixed the revision.
pub(super) fn stream(
    call: Call,
    view: ReadView,
    request: RangeRequest,
    header: ResponseHeader,
    recheck: impl FnOnce() -> Result<(), AuthError> + Send + 'static,
) -> Chunks {
    let stream = ChunkStream {
        reader: ChunkReader::new(view, request, header),
        call,
        recheck: Some(recheck),
    };
    Box::pin(stream::try_unfold(stream, |mut stream| async move {
        let chunk = stream.next().await?;
        Ok(chunk.map(|chunk| (chunk, stream)))
    }))
}

struct ChunkStream<F> {
    reader: ChunkReader,
    call: Call,
    /// `None` once the first chunk was read.
    recheck: Option<F>,
}

impl<F: FnOnce() -> Result<(), AuthError>> ChunkStream<F> {
    /// Returns the next chunk for the gRPC encoder, or `None` at the end of the range.
    ///
    /// The encoder would keep a buffer of a chunk's size until the stream ends. So a direct call
    /// bypasses it: all its chunks are passed to [`Call::send`], and only the end is returned.
    async fn next(&mut self) -> Result<Option<RangeStreamResponse>, EtcdError> {
        while !self.reader.done {
            let is_first = self.recheck.is_some();
            if !is_first {
                // The connection must take the previous chunk first. Otherwise this read could
                // hold its turn while it waits for the client.
                tokio::task::yield_now().await;
            }
            let before = self.reader.clone();
            let max_bytes = self.reader.view.memory().response_max();
            let read = |memory: &mut Allowance| self.reader.next(memory);
            let chunk = self.call.read(Effort::Range, max_bytes, read).await;
            if let Some(recheck) = self.recheck.take() {
                recheck()?;
            }
            let chunk = message(chunk?);
            if !self.call.is_direct() {
                return Ok(Some(chunk));
            }
            let reload = self.reload(before, &chunk);
            self.call.send(Pieces::of(&chunk), Some(reload));
        }
        // The connection must take the last chunk before the stream ends.
        tokio::task::yield_now().await;
        Ok(None)
    }

    /// How to build `chunk` again, given the reader as it was `before` that chunk.
    fn reload(&self, mut before: ChunkReader, chunk: &RangeStreamResponse) -> Reload {
        // Before the first chunk, the reader has not fixed its revision yet.
        before.newest = self.reader.newest;
        before.request.revision = self.reader.request.revision;
        Reload {
            bytes: 2 * chunk.encoded_len() as u64,
            read: Arc::new(move || {
                let chunk = before.clone().next(&mut Allowance::up_to(u64::MAX));
                Some(Pieces::of(&message(chunk.ok()?)))
            }),
        }
    }
}

const fn message(chunk: RangeResponse) -> RangeStreamResponse {
    RangeStreamResponse {
        range_response: Some(chunk),
    }
}

/// Reads a range in chunks, all at one revision.
#[derive(Clone)]
struct ChunkReader {
    view: ReadView,
    request: RangeRequest,
    /// The limit for the whole stream; 0 for none.
    limit: i64,
    sent: i64,
    header: ResponseHeader,
    /// The revision for the header, set by the first chunk.
    newest: Option<i64>,
    done: bool,
}

impl ChunkReader {
    fn new(view: ReadView, mut request: RangeRequest, header: ResponseHeader) -> Self {
        let limit = request.limit.max(0);
        if !request.count_only {
            request.limit = if limit == 0 {
                RANGE_STREAM_FIRST_KEYS
            } else {
                RANGE_STREAM_FIRST_KEYS.min(limit)
            };
        }
        Self {
            view,
            request,
            limit,
            header,
            sent: 0,
            newest: None,
            done: false,
        }
    }

    /// Reads the next chunk. The last one has the header, `more` and the total count.
    fn next(&mut self, memory: &mut Allowance) -> Result<RangeResponse, EtcdError> {
        let mut chunk = self.view.range_within(&self.request, memory)?;
        let revision = chunk.header.take().map_or(0, |header| header.revision);
        let newest = *self.newest.get_or_insert(revision);
        if self.request.revision <= 0 {
            self.request.revision = newest;
        }
        let keys = i64::try_from(chunk.kvs.len()).expect("the key count fits in i64");
        // A chunk's count covers all keys from its first one to the end of the range.
        let count = self.sent + chunk.count;
        self.sent += keys;
        self.done =
            self.request.count_only || !chunk.more || (self.limit > 0 && self.sent >= self.limit);
        if self.done {
            chunk.header = Some(ResponseHeader {
                revision: newest,
                ..self.header
            });
            chunk.count = count;
            return Ok(chunk);
        }
        self.advance_past(&chunk);
        chunk.count = 0;
        chunk.more = false;
        Ok(chunk)
    }

    fn advance_past(&mut self, chunk: &RangeResponse) {
        let last = chunk
            .kvs
            .last()
            .expect("a chunk with `more` set is not empty");
        let mut next = Vec::with_capacity(last.key.len() + 1);
        next.extend_from_slice(&last.key);
        next.push(0);
        self.request.key = Bytes::from(next);
        // Aim for chunks near the request size limit, balancing round trips against memory.
        let bytes = chunk.encoded_len();
        if bytes < MAX_REQUEST_BYTES / 2 {
            self.request.limit = self.request.limit.saturating_mul(2);
        } else if bytes > MAX_REQUEST_BYTES * 2 {
            self.request.limit = (self.request.limit / 2).max(1);
        }
        if self.limit > 0 {
            self.request.limit = self.request.limit.min(self.limit - self.sent);
        }
    }
}
