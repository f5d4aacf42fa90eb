//! Times out connections that send nothing. Protocol detection waits for the first bytes without a
//! timeout, so a silent client would hold its connection slot forever.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use standby_interface::limits::HANDSHAKE_TIMEOUT;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::Sleep;

use crate::frame_cursor::PREFACE;

/// A reader that fails unless the protocol can be detected in time.
pub(super) struct PrefaceTimeout<IO> {
    io: IO,
    /// `None` once the protocol is known and its own timeouts apply.
    pending: Option<Pending>,
}

struct Pending {
    /// Bytes of the preface received so far.
    received: usize,
    deadline: Pin<Box<Sleep>>,
}

impl Pending {
    /// Consumes `bytes`, and returns whether the protocol is now known.
    fn detect(&mut self, bytes: &[u8]) -> bool {
        let rest = &PREFACE[self.received..];
        let is_partial = bytes.len() < rest.len() && rest.starts_with(bytes);
        self.received += if is_partial { bytes.len() } else { 0 };
        !is_partial
    }
}

impl<IO> PrefaceTimeout<IO> {
    pub(super) fn new(io: IO) -> Self {
        let pending = Pending {
            received: 0,
            deadline: Box::pin(tokio::time::sleep(HANDSHAKE_TIMEOUT)),
        };
        Self {
            io,
            pending: Some(pending),
        }
    }
}

impl<IO: AsyncRead + Unpin> AsyncRead for PrefaceTimeout<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let before = buffer.filled().len();
        let read = Pin::new(&mut this.io).poll_read(context, buffer);
        let Some(pending) = &mut this.pending else {
            return read;
        };
        if read.is_pending() {
            ready!(pending.deadline.as_mut().poll(context));
            let message = "timed out waiting for the client's first bytes";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, message)));
        }
        if pending.detect(&buffer.filled()[before..]) {
            this.pending = None;
        }
        read
    }
}

#[cfg(test)]
mod tests;
