//! A connection's socket, with its buffers and its encoding.

use std::io;

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use standby_zeo_protocol::{Decoder, Encode, Encoding, Exception, Message, Oid, Tid, Value, frame};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{Instant, timeout, timeout_at};

use super::Outcome;
use crate::budget::{Budget, Reservation};
use crate::errors::Failure;
use crate::limits::{
    BATCH_BYTES, LARGE_MESSAGE_BYTES, LARGE_MESSAGE_PAUSE, READ_BYTES, WRITE_TIMEOUT,
};

/// A socket, with or without TLS.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

pub(super) struct Link {
    stream: Box<dyn Stream>,
    pub(super) encoding: Encoding,
    decoder: Decoder,
    awaits_first_message: bool,
    input: BytesMut,
    large_input: LargeInput,
    output: BytesMut,
    /// The part of the output that is invalidations.
    invalidation_bytes: usize,
    /// Held until the output is written.
    large_output: Option<Reservation>,
}

/// The progress of a large request.
enum LargeInput {
    None,
    /// The future is kept, so that a canceled read keeps its place in the queue.
    Waiting(BoxFuture<'static, Option<Reservation>>),
    Reading {
        memory: Option<Reservation>,
        deadline: Instant,
    },
    Complete {
        _memory: Option<Reservation>,
    },
}

impl Link {
    pub(super) fn new(stream: Box<dyn Stream>, encoding: Encoding) -> Self {
        Self {
            stream,
            encoding,
            decoder: Decoder::new(encoding),
            awaits_first_message: true,
            input: BytesMut::new(),
            large_input: LargeInput::None,
            output: BytesMut::new(),
            invalidation_bytes: 0,
            large_output: None,
        }
    }

    pub(super) fn set_encoding(&mut self, encoding: Encoding) {
        self.encoding = encoding;
        self.decoder = Decoder::new(encoding);
    }

    /// Waits for more input, after [`Link::next_frame`] has found no complete frame. Cancel safe.
    pub(super) async fn read(&mut self, budget: &Budget) -> Outcome {
        self.reserve_input(budget).await;
        self.input.reserve(READ_BYTES);
        let read = self.stream.read_buf(&mut self.input);
        let read = match &mut self.large_input {
            LargeInput::Reading { deadline, .. } => {
                let read = timeout_at(*deadline, read).await;
                *deadline = Instant::now() + LARGE_MESSAGE_PAUSE;
                read.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            }
            _ => read.await,
        };
        match read {
            Ok(0) => Err(Failure::Closed("closed by the client".to_owned())),
            Ok(_) => Ok(()),
            Err(error) => Err(Failure::Closed(format!("cannot read: {error}"))),
        }
    }

    /// Frees the memory of a large request that has been handled, and waits for that of the next.
    async fn reserve_input(&mut self, budget: &Budget) {
        if matches!(self.large_input, LargeInput::Complete { .. }) {
            (self.input, self.large_input) = (BytesMut::from(&self.input[..]), LargeInput::None);
        }
        let size = self
            .input
            .first_chunk()
            .map_or(0, |prefix| u32::from_be_bytes(*prefix) as usize);
        if size > LARGE_MESSAGE_BYTES && matches!(self.large_input, LargeInput::None) {
            self.large_input = LargeInput::Waiting(Box::pin(budget.clone().reserve(size)));
        }
        if let LargeInput::Waiting(reservation) = &mut self.large_input {
            let memory = reservation.await;
            let deadline = Instant::now() + LARGE_MESSAGE_PAUSE;
            self.large_input = LargeInput::Reading { memory, deadline };
        }
    }

    /// Returns whether `bytes` may be added to the output without waiting for memory.
    pub(super) fn try_reserve_output(&mut self, budget: &Budget, bytes: usize) -> bool {
        if bytes > LARGE_MESSAGE_BYTES && self.large_output.is_none() {
            self.large_output = budget.try_reserve(bytes);
            return self.large_output.is_some();
        }
        true
    }

    pub(super) async fn reserve_output(&mut self, budget: &Budget, bytes: usize) {
        self.large_output = budget.clone().reserve(bytes).await;
    }

    /// The next buffered frame, if it is complete.
    pub(super) fn next_frame(&mut self, max_bytes: usize) -> Outcome<Option<Bytes>> {
        let frame = frame::split(&mut self.input, max_bytes).map_err(invalid)?;
        if let (Some(_), LargeInput::Reading { memory, .. }) = (&frame, &mut self.large_input) {
            self.large_input = LargeInput::Complete {
                _memory: memory.take(),
            };
        }
        Ok(frame)
    }

    pub(super) fn next_message(&mut self, max_bytes: usize) -> Outcome<Option<Message>> {
        let frame = self.next_frame(max_bytes)?;
        if let Some(frame) = &frame
            && std::mem::take(&mut self.awaits_first_message)
        {
            self.encoding = self.encoding.for_sender(frame);
        }
        frame
            .map(|frame| self.decoder.decode(&frame).map_err(invalid))
            .transpose()
    }

    pub(super) fn send_frame(&mut self, payload: &[u8]) {
        frame::write(&mut self.output, payload);
    }

    pub(super) fn reply(&mut self, id: &Value, result: impl Encode) {
        self.encoding.reply(&mut self.output, id, result);
    }

    pub(super) fn error(&mut self, id: &Value, exception: &Exception) {
        self.encoding.error(&mut self.output, id, exception);
    }

    /// Sends a one-way call.
    pub(super) fn notify(&mut self, method: &str, args: impl Encode) {
        self.encoding.one_way(&mut self.output, method, args);
    }

    pub(super) fn invalidate(&mut self, tid: Tid, oids: &[Oid]) {
        let before = self.output.len();
        self.notify("invalidateTransaction", (tid, oids));
        self.invalidation_bytes += self.output.len() - before;
    }

    /// Whether the output is a few invalidations and nothing else.
    pub(super) fn has_only_invalidations(&self) -> bool {
        self.invalidation_bytes > 0
            && self.invalidation_bytes == self.output.len()
            && !self.is_full()
    }

    /// Whether the output should be written before more is added.
    pub(super) fn is_full(&self) -> bool {
        self.output.len() >= BATCH_BYTES
    }

    pub(super) async fn flush(&mut self) -> Outcome {
        if self.output.is_empty() {
            return Ok(());
        }
        // In parts, so that the timeout measures progress.
        for part in self.output.chunks(LARGE_MESSAGE_BYTES) {
            let stream = &mut self.stream;
            let written = timeout(WRITE_TIMEOUT, async {
                stream.write_all(part).await?;
                stream.flush().await
            });
            let written = written
                .await
                .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            written.map_err(|error| Failure::Closed(format!("cannot write: {error}")))?;
        }
        self.output.clear();
        self.invalidation_bytes = 0;
        self.large_output = None;
        if self.output.capacity() > LARGE_MESSAGE_BYTES {
            self.output = BytesMut::new();
        }
        Ok(())
    }
}

fn invalid(error: impl std::fmt::Display) -> Failure {
    Failure::Protocol(format!("invalid message: {error}"))
}
