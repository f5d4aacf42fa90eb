//! A connection's socket, with its buffers and its encoding.

use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::future::{BoxFuture, OptionFuture};
use standby_interface::budget::Turn;
use standby_zeo_protocol::{Decoder, Encode, Encoding, Exception, Message, Value, frame};
use standby_zeo_store::Committed;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::time::Instant;

use super::Outcome;
use super::output::{Meter, Metered, Output, Sink, Stopped};
use crate::errors::Failure;
use crate::limits::{MESSAGE_OVERHEAD_BYTES, UNRESERVED_BYTES};
use crate::pools::{Pools, Share};

/// A socket, with or without TLS.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

pub(super) struct Link {
    stream: Box<dyn Stream>,
    pub(super) encoding: Encoding,
    decoder: Decoder,
    awaits_first_message: bool,
    input: BytesMut,
    memory: Arc<Pools>,
    /// The size and the progress of a request that needs a reservation.
    large_input: Option<(usize, LargeInput)>,
    pub(super) output: Output,
    /// The part of the output's buffer that is invalidations.
    invalidation_bytes: usize,
}

enum LargeInput {
    /// The future is kept, so that a canceled read keeps its place in the queue.
    Waiting(BoxFuture<'static, Share>),
    Reading {
        share: Share,
        progress: Instant,
    },
    Complete {
        _share: Share,
    },
}

impl Link {
    pub(super) fn new(stream: Box<dyn Stream>, encoding: Encoding, memory: &Arc<Pools>) -> Self {
        Self {
            stream,
            encoding,
            decoder: Decoder::new(encoding),
            awaits_first_message: true,
            input: BytesMut::new(),
            memory: Arc::clone(memory),
            large_input: None,
            output: Output::new(memory),
            invalidation_bytes: 0,
        }
    }

    pub(super) fn set_encoding(&mut self, encoding: Encoding) {
        self.encoding = encoding;
        self.decoder = Decoder::new(encoding);
    }

    /// Waits for more input, after [`Link::next_frame`] has found no complete frame. Cancel safe.
    pub(super) async fn read(&mut self) -> Outcome {
        self.reserve_input().await;
        let unfilled = UNRESERVED_BYTES.saturating_sub(self.input.len());
        self.input.reserve(unfilled.max(UNRESERVED_BYTES / 2));
        let read = self.stream.read_buf(&mut self.input);
        let read = match &mut self.large_input {
            Some((size, LargeInput::Reading { progress, .. })) => {
                let pool = self.memory.for_request(*size);
                let read = tokio::select! {
                    biased;
                    read = read => read,
                    Some(()) = OptionFuture::from(pool.map(|it| it.expire(*progress))) => {
                        Err(io::ErrorKind::TimedOut.into())
                    }
                };
                *progress = Instant::now();
                read
            }
            _ => read.await,
        };
        match read {
            Ok(0) => Err(Failure::Closed("closed by the client".to_owned())),
            Ok(_) => Ok(()),
            Err(error) => Err(Failure::Closed(format!("cannot read: {error}"))),
        }
    }

    /// Frees the memory of a large request that has been handled.
    pub(super) fn release_input(&mut self) {
        if matches!(self.large_input, Some((_, LargeInput::Complete { .. }))) {
            (self.input, self.large_input) = (BytesMut::from(&self.input[..]), None);
        }
    }

    /// Waits for the memory of the next request.
    async fn reserve_input(&mut self) {
        self.release_input();
        let prefix = self.input.first_chunk();
        let size = prefix.map_or(0, |prefix| u32::from_be_bytes(*prefix) as usize);
        if let (None, Some(pool)) = (&self.large_input, self.memory.for_request(size)) {
            // A request is in memory twice: encoded, and as a record.
            let share = Box::pin(pool.take(2 * size));
            self.large_input = Some((size, LargeInput::Waiting(share)));
        }
        if let Some((_, state)) = &mut self.large_input
            && let LargeInput::Waiting(share) = state
        {
            let share = share.await;
            let progress = Instant::now();
            *state = LargeInput::Reading { share, progress };
        }
    }

    /// The next buffered frame, if it is complete.
    pub(super) fn next_frame(&mut self, max_bytes: usize) -> Outcome<Option<Bytes>> {
        let frame = frame::split(&mut self.input, max_bytes).map_err(invalid)?;
        if let (Some(_), Some((_, state))) = (&frame, &mut self.large_input)
            && let LargeInput::Reading { share, .. } = state
        {
            *state = LargeInput::Complete {
                _share: std::mem::take(share),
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
        frame::write(&mut self.output.buffer, payload);
    }

    pub(super) fn reply(&mut self, id: &Value, result: impl Encode) {
        self.encoding.reply(&mut self.output.buffer, id, result);
    }

    pub(super) fn error(&mut self, id: &Value, exception: &Exception) {
        self.encoding.error(&mut self.output.buffer, id, exception);
    }

    /// Sends a one-way call.
    pub(super) fn notify(&mut self, method: &str, args: impl Encode) {
        self.encoding.one_way(&mut self.output.buffer, method, args);
    }

    /// Replies with the result of `read`, which runs on a blocking thread once the earlier output is
    /// written. It may run several times, and must return the same each time.
    pub(super) fn reply_with<T: Encode>(
        &mut self,
        id: &Value,
        read: impl Fn(&mut Meter) -> Metered<T> + Send + Sync + 'static,
    ) {
        let id = id.clone();
        let encoding = self.encoding;
        self.output.defer(Arc::new(move |meter, out| {
            match read(meter) {
                Ok(result) => {
                    out.reserve(meter.encoded_bytes());
                    encoding.reply(out, &id, result);
                }
                Err(Stopped::Failed(Failure::Raise(exception))) => {
                    encoding.error(out, &id, &exception);
                }
                Err(stopped) => return Err(stopped),
            }
            Ok(())
        }));
    }

    pub(super) fn invalidate(&mut self, commit: Committed) {
        self.invalidation_bytes += self.output.invalidate(self.encoding, commit);
    }

    /// Whether the output is a few invalidations and nothing else.
    pub(super) fn has_only_invalidations(&mut self) -> bool {
        (1..UNRESERVED_BYTES).contains(&self.invalidation_bytes)
            && self.invalidation_bytes == self.output.buffer.len()
            && !self.is_full()
    }

    /// Whether the output should be written before more is added.
    pub(super) fn is_full(&mut self) -> bool {
        !self.output.has_room(MESSAGE_OVERHEAD_BYTES)
    }

    /// Writes the output, and waits for a turn at reading many records.
    pub(super) async fn turn(&mut self) -> Outcome<Turn> {
        self.flush().await?;
        Ok(self.output.turn(0).await?.0)
    }

    pub(super) async fn flush(&mut self) -> Outcome {
        self.invalidation_bytes = 0;
        let held = self.large_input.as_ref();
        let mut sink = Sink {
            stream: &mut self.stream,
            held: held.and_then(|(size, _)| self.memory.for_request(*size)),
        };
        self.output.flush(&mut sink, self.encoding).await
    }
}

fn invalid(error: impl std::fmt::Display) -> Failure {
    Failure::Protocol(format!("invalid message: {error}"))
}
