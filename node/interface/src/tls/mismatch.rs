//! Warns of a client without TLS at a port with it, and the reverse. Such a client only times out or
//! sees a closed connection, so the node's log must name the cause.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use crate::limits::TLS_SILENCE;
use crate::{Stream, rate_limited};

/// The first byte of a TLS connection: the type of a handshake record (RFC 8446 §5.1).
pub const TLS_HANDSHAKE: u8 = 22;

const UNEXPECTED_TLS: &str =
    "a client uses TLS, but this port does not; turn TLS off in the client, or on in the server";
const MISSING_TLS: &str = "a client does not use TLS, but this port requires it; configure TLS in \
    the client, or turn it off in the server";

/// How the clients of a port must begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expected {
    /// Without TLS.
    Plaintext,
    /// With a TLS handshake.
    Tls,
    /// With a TLS handshake, in a protocol whose server speaks first. A client without TLS is silent.
    TlsBeforeGreeting,
}

/// Passes `stream` through unchanged, and warns if it does not begin as `expected`. A probe that only
/// connects and disconnects causes no warning.
pub fn warn_of_mismatch(
    stream: Box<dyn Stream>,
    expected: Expected,
    client: Option<SocketAddr>,
) -> Box<dyn Stream> {
    let undecided = Undecided {
        expected,
        client,
        silence: (expected == Expected::TlsBeforeGreeting).then(|| Box::pin(sleep(TLS_SILENCE))),
    };
    Box::new(Observed {
        stream,
        undecided: Some(undecided),
    })
}

struct Observed {
    stream: Box<dyn Stream>,
    /// `None` once it is known whether the client uses TLS.
    undecided: Option<Undecided>,
}

struct Undecided {
    expected: Expected,
    client: Option<SocketAddr>,
    silence: Option<Pin<Box<Sleep>>>,
}

impl AsyncRead for Observed {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        let Some(undecided) = &mut self.undecided else {
            return read;
        };
        let is_silent = read.is_pending()
            && (undecided.silence.as_mut())
                .is_some_and(|end| end.as_mut().poll(context).is_ready());
        let uses_tls = match buffer.filled().get(before) {
            Some(&first) => first == TLS_HANDSHAKE,
            None if is_silent => false,
            None => return read,
        };
        if uses_tls == (undecided.expected == Expected::Plaintext) {
            let cause = if uses_tls {
                UNEXPECTED_TLS
            } else {
                MISSING_TLS
            };
            let host = undecided.client.as_ref().map(SocketAddr::ip);
            let peer = undecided.client.map(tracing::field::display);
            rate_limited!(per(host, cause), tracing::warn!(peer, "{cause}"));
        }
        self.undecided = None;
        read
    }
}

impl AsyncWrite for Observed {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, buffers)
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
