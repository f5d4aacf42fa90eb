//! Lets a [joined write](super::coalesce) pass through TLS in one system call.
//!
//! A TLS connection normally buffers little more than one record, so that stalled clients hold
//! little memory. It would therefore split a large write again. For such a write its limit is
//! raised, and the buffer counts among the node's unwritten frames until it is empty.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use standby_interface::limits::TLS_BUFFER_BYTES;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::server::TlsStream;

use crate::limits::COALESCED_WRITE_BYTES;
use crate::memory::{Charge, Memory};

/// A TLS connection whose send buffer grows for large writes while memory is plentiful.
pub(super) struct GrowingTlsBuffer<IO> {
    stream: TlsStream<IO>,
    memory: Memory,
    /// Exists while the buffer has the larger limit.
    counted: Option<Charge>,
}

impl<IO> GrowingTlsBuffer<IO> {
    pub(super) const fn new(stream: TlsStream<IO>, memory: Memory) -> Self {
        Self {
            stream,
            memory,
            counted: None,
        }
    }

    fn grow_for(&mut self, bytes: usize) {
        if bytes > TLS_BUFFER_BYTES && self.counted.is_none() && self.memory.has_large_frames() {
            self.counted = Some(self.memory.count_frame(COALESCED_WRITE_BYTES));
            let (_, session) = self.stream.get_mut();
            session.set_buffer_limit(Some(COALESCED_WRITE_BYTES));
        }
    }

    fn shrink_if_empty(&mut self) {
        let (_, session) = self.stream.get_mut();
        if self.counted.take_if(|_| !session.wants_write()).is_some() {
            session.set_buffer_limit(Some(TLS_BUFFER_BYTES));
        }
    }
}

impl<IO: AsyncRead + AsyncWrite + Unpin> AsyncRead for GrowingTlsBuffer<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<IO: AsyncRead + AsyncWrite + Unpin> AsyncWrite for GrowingTlsBuffer<IO> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.grow_for(bytes.len());
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.shrink_if_empty();
        written
    }

    /// A joined write is always one slice, so the buffer need not grow here.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        self.shrink_if_empty();
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests;
