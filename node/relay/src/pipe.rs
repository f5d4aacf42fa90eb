//! Copies bytes between two sockets without a buffer per connection: data is peeked, and consumed
//! only as far as the other socket took it. The rest stays in the kernel, which slows the sender.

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
    COPY_BYTES, FLUSH_TIMEOUT, KEEPALIVE, NODE_KEEPALIVE_INTERVAL, SOCKET_BUFFER_BYTES,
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
fn copy(
    from: &TcpStream,
    to: &TcpStream,
    has_data: &AtomicBool,
    mut backlog: Backlog<'_>,
    mut waiter: Waiter<'_>,
) -> impl Future<Output = Result<(), Broken>> {
    poll_fn(move |cx| {
        BUFFER.with_borrow_mut(|buffer| {
            poll_copy(cx, from, to, has_data, buffer, &mut backlog, &mut waiter)
        })
    })
}

/// The loop cannot starve other connections, because each poll spends Tokio's task budget.
fn poll_copy(
    cx: &mut Context<'_>,
    from: &TcpStream,
    to: &TcpStream,
    has_data: &AtomicBool,
    buffer: &mut [u8],
    backlog: &mut Backlog<'_>,
    waiter: &mut Waiter<'_>,
) -> Poll<Result<(), Broken>> {
    loop {
        let writable = to.poll_write_ready(cx);
        // A poll is also pending when the task has used up its budget, which is no backlog.
        if writable.is_pending() && has_budget_remaining() && !backlog.block(cx.waker()) {
            return Poll::Ready(Err(Broken::Backlog));
        }
        ready!(writable).map_err(|_| Broken::Destination)?;
        backlog.unblock();
        ready!(from.poll_read_ready(cx)).map_err(|_| Broken::Source)?;
        ready!(waiter.poll_turn(cx));
        has_data.store(true, Ordering::Relaxed);
        let mut source = Poll::Ready(Ok(Source::Drained));
        // `WouldBlock` makes Tokio wait for data that arrives after this call has begun. That saves a
        // system call for each message, which would only find the socket empty.
        let _ = from.try_io(Interest::READABLE, || {
            source = poll_copy_once(cx, from, to, buffer);
            match source {
                Poll::Ready(Ok(Source::Drained)) => Err(ErrorKind::WouldBlock.into()),
                _ => Ok(()),
            }
        });
        if ready!(source)? == Source::Closed {
            let closed = SockRef::from(to).shutdown(Shutdown::Write);
            return Poll::Ready(closed.map_err(|_| Broken::Destination));
        }
    }
}

/// Copies as much as `to` takes in one write.
fn poll_copy_once(
    cx: &mut Context<'_>,
    from: &TcpStream,
    to: &TcpStream,
    buffer: &mut [u8],
) -> Poll<Result<Source, Broken>> {
    let peeked = ready!(from.poll_peek(cx, &mut ReadBuf::new(buffer)));
    let peeked = peeked.map_err(|_| Broken::Source)?;
    if peeked == 0 {
        return Poll::Ready(Ok(Source::Closed));
    }
    Poll::Ready(match to.try_write(&buffer[..peeked]) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(Source::MayHaveMore),
        Err(_) => Err(Broken::Destination),
        // Consume exactly what was written. Any bytes that stayed would be sent again.
        Ok(written) if discard(from, written).ok() != Some(written) => Err(Broken::Source),
        Ok(written) if written == peeked && peeked < buffer.len() => Ok(Source::Drained),
        Ok(_) => Ok(Source::MayHaveMore),
    })
}

/// Consumes `bytes` that have been peeked.
fn discard(from: &TcpStream, bytes: usize) -> io::Result<usize> {
    DISCARDED.with_borrow_mut(|discarded| {
        SockRef::from(from).recv_with_flags(&mut discarded[..bytes], DISCARD_FLAGS)
    })
}
