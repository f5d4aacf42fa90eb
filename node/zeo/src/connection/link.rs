//! A connection's socket, with its buffers and its encoding.

use std::sync::Arc;

use bytes::{Buf as _, Bytes, BytesMut};
use futures::future::{BoxFuture, OptionFuture};
use standby_interface::budget::Turn;
use standby_interface::{Limit, Stream};
use standby_zeo_protocol::{Decoder, Encode, Encoding, Exception, Message, Value, frame, record};
use standby_zeo_store::Committed;
use tokio::io::AsyncReadExt as _;
use tokio::time::{Instant, timeout_at};

use super::Outcome;
use super::output::{Build, Meter, Metered, Output, Sink, Stopped};
use crate::errors::Failure;
use crate::limits::{MESSAGE_OVERHEAD_BYTES, SUSPENSION_MAX, UNRESERVED_BYTES};
use crate::pools::{Pools, Share};

pub(super) struct Link {
    stream: Box<dyn Stream>,
    pub(super) encoding: Encoding,
    decoder: Decoder,
    awaits_first_message: bool,
    input: BytesMut,
    /// How much of a discarded message is still to come.
    unwanted_bytes: usize,
    memory: Arc<Pools>,
    /// The current request, if it is large enough to need a reservation.
    large_input: Option<LargeInput>,
    pub(super) output: Output,
    /// How many bytes in the output's buffer are invalidations.
    invalidation_bytes: usize,
}

struct LargeInput {
    size: usize,
    state: InputState,
}

enum InputState {
    /// The future is kept, so that a canceled read keeps its place in the queue.
    Waiting(BoxFuture<'static, Share>),
    Reading {
        share: Share,
        progress: Instant,
    },
    /// The sender has paused, and the request has left its pool.
    SetAside {
        share: Share,
        deadline: Instant,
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
            unwanted_bytes: 0,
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

    /// Waits for more input, after [`Link::next_frame`] has found no complete frame. It may return
    /// without any. Cancel safe.
    pub(super) async fn read(&mut self) -> Outcome {
        self.reserve_input().await;
        let unfilled = UNRESERVED_BYTES.saturating_sub(self.input.len());
        self.input.reserve(unfilled.max(UNRESERVED_BYTES / 2));
        let read = self.stream.read_buf(&mut self.input);
        let read = match &mut self.large_input {
            Some(LargeInput {
                size,
                state: InputState::Reading { progress, .. },
            }) => {
                let pool = self.memory.for_request(*size);
                let read = tokio::select! {
                    biased;
                    read = read => read,
                    Some(()) = OptionFuture::from(pool.map(|pool| pool.expire(*progress))) => {
                        return self.set_input_aside();
                    }
                };
                *progress = Instant::now();
                read
            }
            Some(LargeInput {
                state: InputState::SetAside { deadline, .. },
                ..
            }) => timeout_at(*deadline, read)
                .await
                .unwrap_or_else(|elapsed| Err(elapsed.into())),
            _ => read.await,
        };
        self.drop_unwanted_input();
        match read {
            Ok(0) => Err(Failure::Closed("closed by the client".to_owned())),
            Ok(_) => Ok(()),
            Err(error) => Err(Failure::Closed(format!("cannot read: {error}"))),
        }
    }

    /// The size of the next message; zero until its length has arrived.
    pub(super) fn next_size(&self) -> usize {
        let prefix = self.input.first_chunk();
        prefix.map_or(0, |prefix| u32::from_be_bytes(*prefix) as usize)
    }

    /// Names the record in the next message, which must be large. `None` until enough of it has arrived.
    pub(super) fn name_next_record(&self) -> Option<String> {
        let start = self.input.get(size_of::<u32>()..UNRESERVED_BYTES)?;
        let found = self.decoder.peek_record(start);
        Some(found.map_or("a record".to_owned(), |(oid, data)| {
            record::describe(oid, data)
        }))
    }

    /// Discards the next message as it arrives. Its length must have arrived.
    pub(super) fn discard_message(&mut self) {
        self.unwanted_bytes = size_of::<u32>() + self.next_size();
        self.large_input = None;
        self.drop_unwanted_input();
    }

    fn drop_unwanted_input(&mut self) {
        let count = self.unwanted_bytes.min(self.input.len());
        self.input.advance(count);
        self.unwanted_bytes -= count;
    }

    /// Gives the pool's memory to the waiting requests, or fails if there is no other for this one.
    fn set_input_aside(&mut self) -> Outcome {
        if let Some(large) = &mut self.large_input
            && let Some(share) = self.memory.set_aside(large.size)
        {
            let deadline = Instant::now() + SUSPENSION_MAX;
            large.state = InputState::SetAside { share, deadline };
            return Ok(());
        }
        Limit::SlowClient.record(None);
        Err(Failure::Closed("cannot read: timed out".to_owned()))
    }

    /// Frees the memory of a large request that has been handled.
    pub(super) fn release_input(&mut self) {
        if let Some(large) = &self.large_input
            && matches!(large.state, InputState::Complete { .. })
        {
            // What follows the request is copied, so that it does not keep the large buffer alive.
            self.input = BytesMut::from(&self.input[..]);
            self.large_input = None;
        }
    }

    /// Waits for the memory of the next request.
    async fn reserve_input(&mut self) {
        self.release_input();
        let size = self.next_size();
        if self.large_input.is_none()
            && let Some(pool) = self.memory.for_request(size)
        {
            // A request is in memory twice: encoded, and as a record.
            let share = Box::pin(pool.take(2 * size));
            let state = InputState::Waiting(share);
            self.large_input = Some(LargeInput { size, state });
        }
        if let Some(LargeInput { state, .. }) = &mut self.large_input
            && let InputState::Waiting(share) = state
        {
            let share = share.await;
            let progress = Instant::now();
            *state = InputState::Reading { share, progress };
        }
    }

    /// The next buffered frame, if it is complete.
    pub(super) fn next_frame(&mut self, max_bytes: usize) -> Outcome<Option<Bytes>> {
        let frame = frame::split(&mut self.input, max_bytes).map_err(invalid)?;
        if frame.is_some()
            && let Some(LargeInput { state, .. }) = &mut self.large_input
            && let InputState::Reading { share, .. } | InputState::SetAside { share, .. } = state
        {
            *state = InputState::Complete {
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
        self.reply_with_record(id, 0, read);
    }

    /// Like [`Link::reply_with`], for a record that probably has `expected_bytes`.
    pub(super) fn reply_with_record<T: Encode>(
        &mut self,
        id: &Value,
        expected_bytes: usize,
        read: impl Fn(&mut Meter) -> Metered<T> + Send + Sync + 'static,
    ) {
        let id = id.clone();
        let encoding = self.encoding;
        let build: Build = Arc::new(move |meter, out| {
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
        });
        self.output.defer(build, expected_bytes);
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
        let (turn, _memory) = self.output.turn(0).await?;
        Ok(turn)
    }

    pub(super) async fn flush(&mut self) -> Outcome {
        self.invalidation_bytes = 0;
        let is_in_pool = |large: &&LargeInput| !matches!(large.state, InputState::SetAside { .. });
        let large_input = self.large_input.as_ref().filter(is_in_pool);
        let mut sink = Sink {
            stream: &mut self.stream,
            request_pool: large_input.and_then(|large| self.memory.for_request(large.size)),
        };
        self.output.flush(&mut sink, self.encoding).await
    }
}

fn invalid(error: impl std::fmt::Display) -> Failure {
    Failure::Protocol(format!("invalid message: {error}"))
}

#[cfg(test)]
mod tests;
