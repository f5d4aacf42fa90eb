//! Copies bytes between two sockets through one buffer that all connections share.
//!
//! A copy reads its first [`READ_BYTES`], so that a small message takes only two system calls. It
//! peeks at any further data, and consumes that only as far as the other socket took it. The rest stays
//! in the kernel, which slows the sender. A connection therefore keeps data of its own only while its
//! destination is full, and the backlogs limit the number of such connections.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::select;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::coop::has_budget_remaining;
use tokio::time::timeout;

use crate::backlog::Backlog;
use crate::flows::Flow;
use crate::limits::{
    COPY_BYTES, FLUSH_TIMEOUT, KEEPALIVE, NODE_KEEPALIVE_INTERVAL, READ_BYTES, SOCKET_BUFFER_BYTES,
    UNANSWERED_MAX,
};
use crate::state::State;
use crate::turns::Waiter;

/// With `MSG_TRUNC`, Linux consumes TCP data without copying it again; see tcp(7).
const DISCARD_FLAGS: i32 = if cfg!(target_os = "linux") { 0x20 } else { 0 };

thread_local! {
    /// Linux never writes to this, so it takes no memory there.
    static DISCARDED: RefCell<Box<[MaybeUninit<u8>]>> = RefCell::new(Box::new_uninit_slice(COPY_BYTES));
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; COPY_BYTES]);
}

/// Why a copy failed.
enum Broken {
    Source,
    Destination,
    /// Memory is short, and this destination has been blocked longest.
    Backlog,
}

/// What is left in a socket after one copy.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    MayHaveMore,
    Drained,
    Closed,
}

/// How a relayed connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// Both sides closed it.
    Closed,
    /// One side failed.
    Broken,
    /// One side stopped reading, and the memory for its buffers was needed.
    Evicted,
    /// The node acknowledges nothing on it.
    Lost,
}

/// Sets the options of a relayed socket.
pub fn configure(stream: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(stream);
    socket.set_tcp_nodelay(true)?;
    socket.set_recv_buffer_size(SOCKET_BUFFER_BYTES)?;
    socket.set_send_buffer_size(SOCKET_BUFFER_BYTES)?;
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE);
    socket.set_tcp_keepalive(&keepalive.with_interval(KEEPALIVE))
}

/// Sets the options of a socket to a node, whose loss an idle client must notice soon.
pub fn configure_upstream(stream: &TcpStream) -> io::Result<()> {
    configure(stream)?;
    let probes = TcpKeepalive::new().with_interval(NODE_KEEPALIVE_INTERVAL);
    SockRef::from(stream).set_tcp_keepalive(&probes.with_retries(u32::from(UNANSWERED_MAX) + 1))
}

/// Makes closing the socket send a reset and discard unsent data.
pub fn reset(stream: &TcpStream) {
    // If this fails, the socket is closed normally.
    let _ = SockRef::from(stream).set_linger(Some(Duration::ZERO));
}

/// Copies in both directions, until both have ended or one has failed.
pub async fn run(client: &TcpStream, server: &TcpStream, flow: &Flow, state: &State) -> End {
    let up = pin!(copy(
        client,
        server,
        &flow.has_sent,
        state.backlogs.add(),
        state.request_turns.waiter()
    ));
    let down = pin!(copy(
        server,
        client,
        &flow.has_received,
        state.backlogs.add(),
        state.response_turns.waiter()
    ));
    let result = match select(up, down).await.factor_first() {
        (Ok(()), other) => other.await,
        (Err(Broken::Destination), other) => {
            // The side that closed may have sent its reason first, such as a TLS alert.
            let _ = Box::pin(timeout(FLUSH_TIMEOUT, other)).await;
            Err(Broken::Destination)
        }
        (failed, _) => failed,
    };
    match result {
        Ok(()) => End::Closed,
        Err(Broken::Source | Broken::Destination) => End::Broken,
        Err(Broken::Backlog) => End::Evicted,
    }
}

/// Copies until the end of `from`, and passes that on as a half-close. Any data sets `has_data`.
fn copy<'a>(
    from: &'a TcpStream,
    to: &'a TcpStream,
    has_data: &'a AtomicBool,
    backlog: Backlog<'a>,
    waiter: Waiter<'a>,
) -> impl Future<Output = Result<(), Broken>> {
    let mut direction = Direction {
        from,
        to,
        has_data,
        backlog,
        waiter,
        unsent: Box::default(),
    };
    poll_fn(move |cx| BUFFER.with_borrow_mut(|buffer| direction.poll_copy(cx, buffer)))
}

/// One direction of a connection.
struct Direction<'a> {
    from: &'a TcpStream,
    to: &'a TcpStream,
    has_data: &'a AtomicBool,
    backlog: Backlog<'a>,
    waiter: Waiter<'a>,
    /// The bytes that were read from `from`, and that `to` has not taken yet.
    unsent: Box<[u8]>,
}

impl Direction<'_> {
    /// The loop cannot starve other connections, because each poll spends Tokio's task budget.
    fn poll_copy(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<Result<(), Broken>> {
        loop {
            let writable = self.to.poll_write_ready(cx);
            // A poll is also pending when the task has used up its budget, which is no backlog.
            if writable.is_pending() && has_budget_remaining() && !self.backlog.block(cx.waker()) {
                return Poll::Ready(Err(Broken::Backlog));
            }
            ready!(writable).map_err(|_| Broken::Destination)?;
            self.backlog.unblock();
            // This needs no turn, because nothing bounds the memory of connections that wait for one.
            if !self.unsent.is_empty() {
                let written = write(self.to, &self.unsent)?;
                self.has_data.store(true, Ordering::Relaxed);
                self.unsent = self.unsent[written..].into();
                continue;
            }
            ready!(self.from.poll_read_ready(cx)).map_err(|_| Broken::Source)?;
            ready!(self.waiter.poll_turn(cx));
            self.has_data.store(true, Ordering::Relaxed);
            let mut source = Ok(Source::Drained);
            // `WouldBlock` makes Tokio wait for data that arrives after this call has begun. That saves a
            // system call for each message, which would only find the socket empty.
            let _ = self.from.try_io(Interest::READABLE, || {
                source = self.copy_once(cx, buffer);
                match source {
                    Ok(Source::Drained) => Err(ErrorKind::WouldBlock.into()),
                    _ => Ok(()),
                }
            });
            if source? == Source::Closed {
                let closed = SockRef::from(self.to).shutdown(Shutdown::Write);
                return Poll::Ready(closed.map_err(|_| Broken::Destination));
            }
        }
    }

    /// Copies as much as `to` takes in one write.
    fn copy_once(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Result<Source, Broken> {
        let (head, tail) = buffer.split_at_mut(READ_BYTES);
        let read = match self.from.try_read(head) {
            Ok(0) => return Ok(Source::Closed),
            Ok(read) => read,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(Source::Drained),
            Err(_) => return Err(Broken::Source),
        };
        let mut peeked = ReadBuf::new(tail);
        let peek = (read == READ_BYTES).then(|| self.from.poll_peek(cx, &mut peeked));
        let length = read + peeked.filled().len();
        let written = write(self.to, &buffer[..length])?;
        if written < read {
            self.unsent = buffer[written..read].into();
        }
        // Consume exactly what was written. Any bytes that stayed would be sent again.
        if written > read && discard(self.from, written - read).ok() != Some(written - read) {
            return Err(Broken::Source);
        }
        match peek {
            Some(Poll::Ready(Err(_))) => Err(Broken::Source),
            // The task may only have used up its budget.
            Some(Poll::Pending) => Ok(Source::MayHaveMore),
            _ if written == length && length < buffer.len() => Ok(Source::Drained),
            _ => Ok(Source::MayHaveMore),
        }
    }
}

/// Returns how many bytes `to` took, which is none if it is full.
fn write(to: &TcpStream, bytes: &[u8]) -> Result<usize, Broken> {
    match to.try_write(bytes) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(0),
        written => written.map_err(|_| Broken::Destination),
    }
}

/// Consumes `bytes` that have been peeked.
fn discard(from: &TcpStream, bytes: usize) -> io::Result<usize> {
    DISCARDED.with_borrow_mut(|discarded| {
        SockRef::from(from).recv_with_flags(&mut discarded[..bytes], DISCARD_FLAGS)
    })
}

#[cfg(test)]
mod tests;
