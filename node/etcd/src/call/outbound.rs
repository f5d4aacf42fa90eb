//! The response body that a connection polls. The connection cannot give back what it has taken, so
//! it gets two frames at a time, and they shrink as those of all calls add up.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::body::{Body as _, Frame, SizeHint};
use standby_interface::budget::Pace;
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;

use super::sending::{Sending, Step};
use super::{Call, Reload};
use crate::blocking::run_blocking;
use crate::limits::{FRAME_SLACK_BYTES, FRAMES_IN_FLIGHT};
use crate::memory::Counted;

type Polled = Option<Result<Frame<Bytes>, Status>>;

/// A call's response body.
pub(crate) struct Outbound {
    call: Call,
    body: Body,
    size: SizeHint,
    /// HTTP/1.1 clients parse each chunk of a stream by itself.
    keeps_chunks_whole: bool,
    /// What the body yielded early. It follows the message that is being sent.
    polled: Option<Polled>,
    reload: Option<BoxFuture<'static, bool>>,
}

impl Outbound {
    /// Wraps the body of `call`. A response that was read in a turn is encoded in it too.
    pub(crate) async fn new(call: Call, body: Body, keeps_chunks_whole: bool) -> Self {
        let size = body.size_hint();
        let mut outbound = Self {
            keeps_chunks_whole,
            call,
            body,
            size,
            polled: None,
            reload: None,
        };
        if outbound.call.0.sending.lock().turn.is_some() {
            // An error has only headers, which must end the stream.
            if !outbound.body.is_end_stream() {
                poll_fn(|context| outbound.poll_body(context)).await;
            }
            outbound.call.end_turn();
        }
        outbound
    }

    /// Moves the body's next frame to `polled`, or starts it as a message if it is large.
    fn poll_body(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let polled = ready!(Pin::new(&mut self.body).poll_frame(context));
        let frame_bytes = self.call.memory().frame_bytes() + FRAME_SLACK_BYTES;
        let chunk = match polled {
            Some(Ok(frame)) if frame.is_data() => frame.into_data().unwrap_or_default(),
            end => {
                self.polled = Some(end);
                return Poll::Ready(());
            }
        };
        let budget = self.call.client().budget();
        let mut sending = self.call.0.sending.lock();
        let is_large = chunk.len() > frame_bytes;
        let was_reserved = sending.prepared_bytes() > 0;
        if is_large && !self.keeps_chunks_whole {
            sending.start(chunk, budget);
            drop(sending);
        } else {
            sending.finish_building(0);
            if is_large {
                if sending.large_frames.is_none() {
                    sending.pace = Pace::default();
                }
                let memory = sending
                    .large_frames
                    .get_or_insert_with(|| budget.reservation());
                memory.resize(memory.bytes() + chunk.len() as u64);
            }
            drop(sending);
            self.polled = (!chunk.is_empty()).then(|| Some(Ok(Frame::data(chunk))));
        }
        if is_large {
            self.call.register();
            if !was_reserved && self.call.memory().limit().is_some() && budget.is_overdrawn() {
                self.call.0.connection.aborted.cancel();
            }
        }
        Poll::Ready(())
    }

    fn frame(&self, bytes: Bytes, sending: &mut Sending) -> Frame<Bytes> {
        sending.frames += 1;
        sending.pace.advance(bytes.len(), Instant::now());
        let is_reserved = sending.large_frames.is_some() && self.keeps_chunks_whole;
        let counted = if is_reserved { 0 } else { bytes.len() };
        Frame::data(Bytes::from_owner(InFlight {
            _counted: self.call.memory().count_frame(counted),
            call: self.call.clone(),
            bytes,
        }))
    }
}

/// Reads an evicted message again, and returns whether it can be continued.
async fn reload(call: Call, reload: Reload) -> bool {
    let Ok((_turn, memory)) = call.turn(reload.bytes).await else {
        return false;
    };
    run_blocking(|| {
        (reload.read)().is_some_and(|whole| call.0.sending.lock().resume(whole, memory))
    })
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
                    // Within a message no status can be sent, but clients retry a lost connection.
                    this.call.0.connection.aborted.cancel();
                    return Poll::Pending;
                }
            }
            let mut sending = this.call.0.sending.lock();
            if sending.frames >= FRAMES_IN_FLIGHT {
                sending.waker = Some(context.waker().clone());
                return Poll::Pending;
            }
            // A small chunk precedes what the service sent beside it.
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
                        let mut sending = this.call.0.sending.lock();
                        if sending.is_empty() {
                            if sending.large_frames.is_none() {
                                sending.pace = Pace::default();
                            }
                            return Poll::Pending;
                        }
                    }
                }
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.polled.is_none() && self.body.is_end_stream() && self.call.0.sending.lock().is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        self.size
    }
}

/// A frame that the connection has not written yet.
struct InFlight {
    bytes: Bytes,
    call: Call,
    _counted: Counted,
}

impl AsRef<[u8]> for InFlight {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let mut sending = self.call.0.sending.lock();
        sending.frames -= 1;
        if let Some(memory) = &mut sending.large_frames {
            memory.resize(memory.bytes().saturating_sub(self.bytes.len() as u64));
        }
        if sending.frames == 0 {
            sending.large_frames = None;
        }
        if let Some(waker) = sending.waker.take() {
            drop(sending);
            waker.wake();
        }
    }
}
