//! A client's TCP socket, which gives up on a silent peer sooner while that has an open transaction.
//!
//! A vanished client that holds the commit lock stops the whole site, and only `TCP_USER_TIMEOUT`
//! detects it quickly while a reply is unacknowledged. But Linux also applies that timeout to a live
//! client whose receive buffer is full, such as a suspended process. So it is set only during a
//! transaction. At other times keepalive probes and the kernel's retransmission limit apply.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use standby_interface::limit_unsent;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::limits::{CLIENT_DEAD_AFTER_MS, KEEPALIVE_MS, KEEPALIVES_MAX};
use crate::shares::ZeoShares;

/// What a socket learns from the layers above it.
#[derive(Clone, Default)]
pub(super) struct SocketFlags {
    /// Whether the client has an open transaction.
    pub in_transaction: Arc<AtomicBool>,
    /// Whether the input ends as soon as the client has none, so that the client reconnects.
    pub must_reconnect: Arc<AtomicBool>,
}

pub(super) struct ClientSocket {
    stream: TcpStream,
    flags: SocketFlags,
    has_timeout: bool,
}

impl ClientSocket {
    pub(super) fn new(stream: TcpStream, shares: &ZeoShares, flags: SocketFlags) -> Self {
        if let Err(error) = configure(&stream, shares) {
            // A socket that rejects options is about to close anyway.
            tracing::debug!(%error, "cannot set options on a client socket");
        }
        Self {
            stream,
            flags,
            has_timeout: false,
        }
    }

    fn update_timeout(&mut self) -> io::Result<()> {
        let needs_timeout = self.flags.in_transaction.load(Ordering::Relaxed);
        if std::mem::replace(&mut self.has_timeout, needs_timeout) == needs_timeout {
            return Ok(());
        }
        let timeout = needs_timeout.then_some(Duration::from_millis(CLIENT_DEAD_AFTER_MS));
        standby_interface::limit_unacknowledged(&self.stream, timeout)
    }
}

fn configure(stream: &TcpStream, shares: &ZeoShares) -> io::Result<()> {
    let socket = SockRef::from(stream);
    // Clients' heartbeats are too rare to detect a vanished host, and some clients send none.
    let pause = Duration::from_millis(KEEPALIVE_MS);
    let keepalive = TcpKeepalive::new().with_time(pause).with_interval(pause);
    socket.set_tcp_keepalive(&keepalive.with_retries(KEEPALIVES_MAX))?;
    // The server slows an upload down by not reading, and the kernel would buffer megabytes of it.
    if shares.is_limited {
        socket.set_recv_buffer_size(shares.receive_buffer.try_into().unwrap_or(usize::MAX))?;
    }
    limit_unsent(stream)?;
    stream.set_nodelay(true)
}

impl AsyncRead for ClientSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.update_timeout()?;
        let flags = &self.flags;
        if flags.must_reconnect.load(Ordering::Relaxed)
            && !flags.in_transaction.load(Ordering::Relaxed)
        {
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for ClientSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.update_timeout()?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.update_timeout()?;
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
