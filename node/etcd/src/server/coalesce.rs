//! Joins the frames of large responses into fewer writes.
//!
//! gRPC clients take frames of at most 16 KiB, and the HTTP/2 library writes and flushes each by
//! itself. That costs a system call for every frame, and with TLS a second record for its last nine
//! bytes. So a flush that directly follows a full frame is put off until the next one. The task is
//! woken to make sure that it comes, and so no data waits for anything but the CPU.
//!
//! The buffer exists only while it holds data, and counts among the node's unwritten frames. Once
//! those fill half of their share, all writes pass straight through.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::AsyncWrite;

use crate::limits::{COALESCED_WRITE_BYTES, FULL_FRAME_BYTES};
use crate::memory::{Charge, Memory};

/// A connection's writer that joins large writes.
pub(super) struct Coalescing<W> {
    writer: W,
    memory: Memory,
    buffer: Option<Buffer>,
    /// The last call was the write of a full frame.
    expects_more: bool,
}

struct Buffer {
    bytes: Vec<u8>,
    /// How many of them the writer has taken.
    written: usize,
    _counted: Charge,
}

impl<W: AsyncWrite + Unpin> Coalescing<W> {
    pub(super) const fn new(writer: W, memory: Memory) -> Self {
        Self {
            writer,
            memory,
            buffer: None,
            expects_more: false,
        }
    }

    fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(buffer) = &mut self.buffer {
            let rest = &buffer.bytes[buffer.written..];
            let written = ready!(Pin::new(&mut self.writer).poll_write(context, rest))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            buffer.written += written;
            self.buffer
                .take_if(|buffer| buffer.written == buffer.bytes.len());
        }
        Poll::Ready(Ok(()))
    }
}

impl<W: AsyncWrite + Unpin> AsyncWrite for Coalescing<W> {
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
        let is_full = |buffer: &Buffer| buffer.bytes.len() == COALESCED_WRITE_BYTES;
        if this.buffer.as_ref().is_some_and(is_full) {
            ready!(this.poll_drain(context))?;
        }
        let bytes: usize = slices.iter().map(|slice| slice.len()).sum();
        let is_full_frame = (FULL_FRAME_BYTES..COALESCED_WRITE_BYTES).contains(&bytes);
        // The rest of a frame that did not fit the last buffer is followed by more as well.
        this.expects_more =
            is_full_frame || (this.expects_more && this.buffer.is_none() && bytes > 0);
        if this.buffer.is_none() && !(this.expects_more && this.memory.has_large_frames()) {
            this.expects_more = false;
            let writer = Pin::new(&mut this.writer);
            return match slices {
                [only] => writer.poll_write(context, only),
                several => writer.poll_write_vectored(context, several),
            };
        }
        let buffer = this.buffer.get_or_insert_with(|| Buffer {
            bytes: Vec::with_capacity(COALESCED_WRITE_BYTES),
            written: 0,
            _counted: this.memory.count_frame(COALESCED_WRITE_BYTES),
        });
        let before = buffer.bytes.len();
        for slice in slices {
            let free = COALESCED_WRITE_BYTES - buffer.bytes.len();
            buffer
                .bytes
                .extend_from_slice(&slice[..slice.len().min(free)]);
        }
        Poll::Ready(Ok(buffer.bytes.len() - before))
    }

    fn is_write_vectored(&self) -> bool {
        self.writer.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if std::mem::take(&mut self.expects_more) {
            context.waker().wake_by_ref();
            return Poll::Ready(Ok(()));
        }
        ready!(self.poll_drain(context))?;
        Pin::new(&mut self.writer).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(context))?;
        Pin::new(&mut self.writer).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests;
