//! Times out connections that send nothing. Protocol detection waits for the first bytes without a
//! timeout, so a silent client would hold its connection slot forever.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

use crate::limits::CLIENT_FIRST_BYTES_MS;

/// The HTTP/2 connection preface (RFC 9113 §3.4). Anything else is treated as HTTP/1.1.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A connection that fails unless its protocol can be detected in time.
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
        let deadline = Duration::from_millis(CLIENT_FIRST_BYTES_MS);
        let pending = Pending {
            received: 0,
            deadline: Box::pin(tokio::time::sleep(deadline)),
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

impl<IO: AsyncWrite + Unpin> AsyncWrite for PrefaceTimeout<IO> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

    use super::*;

    const LONG: Duration = Duration::from_millis(10 * CLIENT_FIRST_BYTES_MS);

    fn connection() -> (DuplexStream, PrefaceTimeout<DuplexStream>) {
        let (client, server) = duplex(1 << 10);
        (client, PrefaceTimeout::new(server))
    }

    /// Sends `chunks`, stays silent, and returns the result of the server's next read.
    async fn read_after(chunks: &[&[u8]]) -> io::Result<()> {
        let (mut client, mut server) = connection();
        for chunk in chunks {
            client.write_all(chunk).await.expect("write to pipe");
            let mut read = vec![0; chunk.len()];
            server.read_exact(&mut read).await?;
            assert_eq!(&read, chunk);
        }
        let more = tokio::time::timeout(LONG, server.read_u8()).await;
        more.map_or(Ok(()), |result| result.map(drop))
    }

    #[tokio::test(start_paused = true)]
    async fn silent_client_or_partial_preface_times_out() {
        let too_little: [&[&[u8]]; 4] =
            [&[], &[b"P"], &[b"PRI"], &[b"P", b"R", b"I * HTTP/2.0\r\n"]];
        for chunks in too_little {
            let error = read_after(chunks)
                .await
                .expect_err("the protocol is still unknown");
            assert_eq!(error.kind(), io::ErrorKind::TimedOut, "{chunks:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn client_may_idle_once_its_protocol_is_known() {
        let (first, second) = PREFACE.split_at(5);
        let enough: [&[&[u8]]; 4] = [&[PREFACE], &[first, second], &[b"G"], &[b"P", b"OST"]];
        for chunks in enough {
            read_after(chunks)
                .await
                .expect("no timeout once the protocol is known");
        }
    }
}
