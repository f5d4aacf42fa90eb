//! The response body that a connection polls.
//!
//! Memory that the connection has taken cannot be evicted. So it gets only two frames of a call at
//! a time, and the frames get smaller as the unwritten frames of all calls add up.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::body::{Body as _, Frame, SizeHint};
use standby_interface::budget::Reservation;
use tonic::Status;
use tonic::body::Body;

use super::sending::{Sending, Step};
use super::{Call, Reload};
use crate::blocking::run_blocking;
use crate::limits::FRAME_SLACK_BYTES;
use crate::memory::{Charge, Purpose};

/// What a body yields: a frame, an error, or `None` at its end.
type Polled = Option<Result<Frame<Bytes>, Status>>;

/// A call's response body.
pub(crate) struct Outbound {
    call: Call,
    body: Body,
    size: SizeHint,
    /// Set for a stream over HTTP/1.1, whose clients parse each chunk by itself.
    keeps_chunks_whole: bool,
    /// What the body has yielded and the connection has not taken yet.
    polled: Option<Polled>,
    /// The reload of an evicted message, while one is in progress.
    reload: Option<BoxFuture<'static, bool>>,
}

impl Outbound {
    /// Wraps the body of `call`. If its first message has `memory`, that is encoded now and not when
    /// the connection asks for it, because only an encoded message can be evicted.
    pub(crate) async fn new(
        call: Call,
        body: Body,
        memory: Option<Reservation>,
        keeps_chunks_whole: bool,
    ) -> Self {
        let size = body.size_hint();
        let mut outbound = Self {
            keeps_chunks_whole,
            call,
            body,
            size,
            polled: None,
            reload: None,
        };
        // An error response has only headers. Polling its body would keep them from ending the stream.
        if let Some(memory) = memory
            && !outbound.body.is_end_stream()
        {
            outbound.call.hold_for_next_message(memory);
            poll_fn(|context| outbound.poll_body(context)).await;
        }
        outbound
    }

    /// Polls the service's body once. A large chunk becomes the current message, which is sent in
    /// several frames. Anything else is left in `polled`.
    fn poll_body(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let polled = ready!(Pin::new(&mut self.body).poll_frame(context));
        let chunk = match polled {
            Some(Ok(frame)) if frame.is_data() => frame.into_data().unwrap_or_default(),
            end => {
                self.polled = Some(end);
                return Poll::Ready(());
            }
        };
        if chunk.len() > self.call.memory().frame_bytes() + FRAME_SLACK_BYTES {
            self.accept_large_chunk(chunk);
        } else {
            self.call.sending().release_prepared();
            self.polled = (!chunk.is_empty()).then(|| Some(Ok(Frame::data(chunk))));
        }
        Poll::Ready(())
    }

    /// Charges the budget for a chunk that exceeds a frame, and makes it subject to eviction.
    fn accept_large_chunk(&mut self, chunk: Bytes) {
        let budget = self.call.client().budget();
        let mut sending = self.call.sending();
        let was_reserved = sending.prepared_bytes() > 0;
        if self.keeps_chunks_whole {
            sending.release_prepared();
            sending.reserve_large_frame(chunk.len(), budget);
            self.polled = Some(Some(Ok(Frame::data(chunk))));
        } else {
            sending.start(chunk, budget);
        }
        drop(sending);
        self.call.register();
        // A chunk that was built without a reservation could not be made to wait. If such chunks
        // overdraw the budget, only closing the connection frees their memory.
        if !was_reserved && self.call.memory().limit().is_some() && budget.is_overdrawn() {
            self.call.close_connection();
        }
    }

    /// Wraps `bytes` in a frame that counts as in flight until the connection drops it.
    fn frame(&self, bytes: Bytes, sending: &mut Sending) -> Frame<Bytes> {
        sending.frame_taken(bytes.len());
        // Large frames are charged to the budget, and must not also count toward the frames' share.
        let is_reserved = sending.has_large_frames() && self.keeps_chunks_whole;
        let counted = if is_reserved { 0 } else { bytes.len() };
        Frame::data(Bytes::from_owner(InFlight {
            _charge: self.call.account().charge(Purpose::Frame, counted as u64),
            call: self.call.clone(),
            bytes,
        }))
    }
}

/// Builds an evicted message again, and returns whether sending can continue.
async fn reload(call: Call, reload: Reload) -> bool {
    let Ok((_turn, memory)) = call.turn(reload.bytes).await else {
        return false;
    };
    run_blocking(|| (reload.read)().is_some_and(|whole| call.sending().resume(whole, memory)))
}

impl hyper::body::Body for Outbound {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Polled> {
        let this = &mut *self;
        loop {
            if let Some(reload) = &mut this.reload {
                let is_resumed = ready!(reload.poll_unpin(context));
                this.reload = None;
                if !is_resumed {
                    // No status can be sent in the middle of a message, but clients retry after a
                    // lost connection.
                    this.call.close_connection();
                    return Poll::Pending;
                }
            }
            let mut sending = this.call.sending();
            ready!(sending.poll_capacity(context.waker()));
            // A chunk that the body has yielded precedes the message that the service queued during
            // the same poll. Trailers and errors follow that message.
            let is_data =
                |polled: &mut Polled| matches!(polled, Some(Ok(frame)) if frame.is_data());
            if let Some(Some(Ok(frame))) = this.polled.take_if(is_data) {
                let chunk = frame.into_data().unwrap_or_default();
                return Poll::Ready(Some(Ok(this.frame(chunk, &mut sending))));
            }
            match sending.step(this.call.memory().frame_bytes()) {
                Step::Send(bytes) => return Poll::Ready(Some(Ok(this.frame(bytes, &mut sending)))),
                Step::Reload(part) => this.reload = Some(reload(this.call.clone(), part).boxed()),
                Step::PollBody => {
                    drop(sending);
                    if let Some(end) = this.polled.take() {
                        return Poll::Ready(end);
                    }
                    if this.poll_body(context).is_pending() {
                        // The service may have queued a message although its body is pending.
                        let mut sending = this.call.sending();
                        if sending.is_empty() {
                            sending.note_idle();
                            return Poll::Pending;
                        }
                    }
                }
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.polled.is_none() && self.body.is_end_stream() && self.call.sending().is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        self.size
    }
}

/// A frame that the connection has not written yet.
struct InFlight {
    bytes: Bytes,
    call: Call,
    _charge: Charge,
}

impl AsRef<[u8]> for InFlight {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let waker = self.call.sending().frame_written(self.bytes.len());
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}
