//! Delays HTTP/2 ping ACKs so that they share a packet with a response.
//!
//! grpc-go clients estimate bandwidth by sending a ping on each response, unless one is
//! outstanding. With immediate ACKs, every request costs two extra packets, about as much CPU on
//! both sides as the request itself. So an ACK is held for [`PING_ACK_MIN_DELAY_MS`] and then sent
//! with the next write, or alone after [`PING_ACK_MAX_DELAY_MS`]. Under heavy traffic
//! ([`PING_ACK_FLUSH_BYTES`]) it is sent with the next write, because the client needs the
//! measurement. No other frame is delayed.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::AsyncWrite;
use tokio::time::{Instant, Sleep};

use crate::frame_cursor::FrameCursor;
use crate::limits::{PING_ACK_FLUSH_BYTES, PING_ACK_MAX_DELAY_MS, PING_ACK_MIN_DELAY_MS};

/// A ping ACK: length 8, type 6, flag ACK, stream 0, then the ping's eight bytes (RFC 9113 §6.7).
const PING_ACK_BYTES: usize = 17;
const PING_ACK_HEADER: [u8; 9] = [0, 0, 8, 6, 1, 0, 0, 0, 0];

/// A connection's writer that delays its ping ACKs.
pub(super) struct DelayedPingAcks<IO> {
    io: IO,
    /// The delayed ACK, or the rest of one that is partly sent.
    held: Vec<u8>,
    since: Instant,
    /// Bytes sent since the ACK was delayed.
    sent_since: usize,
    /// Position in the outgoing frames. An ACK may be inserted only between two frames.
    cursor: FrameCursor,
    timer: Pin<Box<Sleep>>,
    /// Whether the timer is running. It is not canceled when an ACK is sent early.
    armed: bool,
}

fn is_ping_ack(bytes: &[u8]) -> bool {
    bytes.len() == PING_ACK_BYTES && bytes.starts_with(&PING_ACK_HEADER)
}

impl<IO: AsyncWrite + Unpin> DelayedPingAcks<IO> {
    pub(super) fn new(io: IO) -> Self {
        Self {
            io,
            held: Vec::with_capacity(PING_ACK_BYTES),
            since: Instant::now(),
            sent_since: 0,
            cursor: FrameCursor::default(),
            timer: Box::pin(tokio::time::sleep(Duration::ZERO)),
            armed: false,
        }
    }

    /// Holds back `bytes` if they are exactly one ping ACK. Returns whether it did.
    fn hold(&mut self, bytes: &[u8]) -> bool {
        let keep = is_ping_ack(bytes) && self.held.is_empty() && self.cursor.between_frames();
        if keep {
            self.held.extend_from_slice(bytes);
            self.since = Instant::now();
            self.sent_since = 0;
            if !self.armed {
                let due_at = self.due_at();
                self.timer.as_mut().reset(due_at);
                self.armed = true;
            }
        }
        keep
    }

    fn due_at(&self) -> Instant {
        self.since + Duration::from_millis(PING_ACK_MAX_DELAY_MS)
    }

    /// Whether the held ACK should be sent together with `slices`.
    fn should_piggyback(&self, slices: &[IoSlice<'_>]) -> bool {
        let partly_sent = self.held.len() < PING_ACK_BYTES;
        partly_sent
            // Keep ACKs in order.
            || matches!(slices, [only] if is_ping_ack(only))
            || self.sent_since >= PING_ACK_FLUSH_BYTES
            || self.since.elapsed() >= Duration::from_millis(PING_ACK_MIN_DELAY_MS)
    }

    /// Whether the held ACK must now be sent alone. Otherwise schedules a wake-up for that time.
    fn is_due(&mut self, context: &mut Context<'_>) -> bool {
        while self.armed && self.timer.as_mut().poll(context).is_ready() {
            // The timer may have been set for an earlier ACK.
            self.armed = !self.held.is_empty() && Instant::now() < self.due_at();
            if self.armed {
                let due_at = self.due_at();
                self.timer.as_mut().reset(due_at);
            }
        }
        !self.held.is_empty() && Instant::now() >= self.due_at()
    }

    /// Sends the held ACK, if the stream is at a frame boundary.
    fn send_held(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.held.is_empty() && self.cursor.between_frames() {
            let sent = ready!(Pin::new(&mut self.io).poll_write(context, &self.held))?;
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.held.drain(..sent);
        }
        Poll::Ready(Ok(()))
    }

    /// Sends the held ACK and `slices` in one write. Returns the bytes of `slices` sent.
    fn send_with_held(
        &mut self,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut all = Vec::with_capacity(slices.len() + 1);
        all.push(IoSlice::new(&self.held));
        all.extend(slices.iter().map(|slice| IoSlice::new(slice)));
        let sent = ready!(Pin::new(&mut self.io).poll_write_vectored(context, &all))?;
        let of_held = sent.min(self.held.len());
        self.held.drain(..of_held);
        if sent > of_held {
            return self.record_sent(slices, sent - of_held);
        }
        // None of `slices` was sent. Finish the ACK first, then write them.
        ready!(self.send_held(context))?;
        let sent = ready!(Pin::new(&mut self.io).poll_write_vectored(context, slices))?;
        self.record_sent(slices, sent)
    }

    /// Advances the cursor over the first `sent` bytes of `slices`.
    fn record_sent(&mut self, slices: &[IoSlice<'_>], sent: usize) -> Poll<io::Result<usize>> {
        let mut left = sent;
        for slice in slices {
            let taken = slice.len().min(left);
            self.cursor.advance(&slice[..taken]);
            left -= taken;
        }
        Poll::Ready(Ok(sent))
    }
}

impl<IO: AsyncWrite + Unpin> AsyncWrite for DelayedPingAcks<IO> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        if let [only] = slices
            && this.hold(only)
        {
            return Poll::Ready(Ok(only.len()));
        }
        if !this.held.is_empty() && this.cursor.between_frames() && this.should_piggyback(slices) {
            return this.send_with_held(context, slices);
        }
        let io = Pin::new(&mut this.io);
        let sent = ready!(match slices {
            [only] => io.poll_write(context, only),
            several => io.poll_write_vectored(context, several),
        })?;
        this.sent_since = this.sent_since.saturating_add(sent);
        this.record_sent(slices, sent)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_due(context) {
            ready!(self.send_held(context))?;
        }
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.send_held(context))?;
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests;
