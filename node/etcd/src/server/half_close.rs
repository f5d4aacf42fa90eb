//! Answers a probe that closes its side of the connection after its request, as `nc` does.
//!
//! The HTTP library takes the end of the input to mean that the client is gone. That must stay so for
//! watches and locks, which would otherwise outlive their clients. So the end is held back only for a
//! connection that begins with `GET` or `HEAD`, and only until the response begins.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const END_OF_HEADERS: [u8; 2] = *b"\n\n";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    New,
    /// A probe's request is arriving. These are its last bytes, without carriage returns.
    Request([u8; 2]),
    Other,
}

pub(super) struct HalfClose<S> {
    stream: S,
    stage: Stage,
}

impl<S> HalfClose<S> {
    pub fn new(stream: S) -> Self {
        Self {
            stream,
            stage: Stage::New,
        }
    }

    fn begin_response(&mut self, context: &Context<'_>) {
        if matches!(self.stage, Stage::Request(_)) {
            self.stage = Stage::Other;
            context.waker().wake_by_ref();
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for HalfClose<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        let read = &buffer.filled()[before..];
        if self.stage == Stage::New {
            let is_probe = [&b"GET /"[..], b"HEAD /"]
                .iter()
                .any(|start| read.starts_with(start));
            self.stage = if is_probe {
                Stage::Request([0; 2])
            } else {
                Stage::Other
            };
        }
        if let Stage::Request(last) = &mut self.stage {
            // TLS reports an end without its own closing message as an error.
            let has_ended = match &result {
                Ok(()) => read.is_empty(),
                Err(error) => error.kind() == io::ErrorKind::UnexpectedEof,
            };
            if has_ended && *last == END_OF_HEADERS {
                return Poll::Pending;
            }
            for byte in read.iter().filter(|byte| **byte != b'\r') {
                *last = [last[1], *byte];
            }
        }
        Poll::Ready(result)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HalfClose<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.begin_response(context);
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.begin_response(context);
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
