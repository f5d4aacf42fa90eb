//! Makes calls wait in their sockets, so that a node which is close to its limits need not refuse them.
//!
//! The HTTP/2 library reads all that has arrived before it starts a call, so bursts on many
//! connections would be in memory at once. While the node is congested, a connection therefore reads a
//! few bytes at a time, and none while it has a few calls in progress. Every connection advances.
//! A large request is read in larger steps, or the keep-alives behind it would wait for many seconds.
//!
//! Those calls may themselves need further bytes, or wait for a lock. So a connection that has waited
//! for [`CONGESTION_WAIT`] reads on until the congestion ends, and its calls may then be refused.
//!
//! A refusal, like any other error, takes an entry in the table of streams until it is written, and that
//! table never shrinks. So under pressure, a connection answers before it reads more. Yielding is not enough
//! for that, because the library reads again for each call that it starts.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use standby_interface::Limit;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

use super::Connection;
use crate::frame_cursor::FrameCursor;
use crate::memory::{CALLS_PER_CONNECTION_MIN, Pressure};

/// How long a connection waits for its calls to end, before it reads further ones. It is well below the 5
/// s after which `etcdctl` times out.
const CONGESTION_WAIT: Duration = Duration::from_secs(2);
/// The size of such a connection's reads: about two of the smallest calls.
const CONGESTION_READ_BYTES: usize = 128;
/// The size of its reads within a large request, where no further call can begin.
const CONGESTION_UPLOAD_BYTES: usize = 8 << 10;
/// Under a memory limit, a connection reads this much before its new calls and requests are charged. That
/// is as much as the connection itself is charged.
const UNCHARGED_READ_BYTES: usize = 32 << 10;
/// Interval between a waiting connection's checks for memory. Samples come at most twice as often.
const CONGESTION_POLL: Duration = Duration::from_millis(20);

/// A connection's socket.
pub(crate) struct Throttled<R> {
    socket: R,
    connection: Arc<Connection>,
    state: State,
    /// It is meaningless for HTTP/1.1, which has no bursts of calls.
    cursor: FrameCursor,
    /// Set after a read from a backlog. Its calls are counted only once the task has yielded, and never
    /// if the next read finds the connection closed.
    has_uncounted_calls: bool,
    /// What was read since the task last yielded.
    uncharged_bytes: usize,
    /// The connection's unflushed errors when the socket last took data. Waiting for a flush instead could
    /// delay a slow client's keep-alives for a whole download.
    errors_at_last_write: u64,
}

enum State {
    Free,
    /// The socket may have a backlog from a congestion.
    Slowed,
    Waiting {
        until: Instant,
        next_check: Pin<Box<Sleep>>,
    },
    TimedOut,
}

impl<R> Throttled<R> {
    pub(crate) fn new(socket: R, connection: &Arc<Connection>) -> Self {
        Self {
            socket,
            connection: Arc::clone(connection),
            state: State::Free,
            cursor: FrameCursor::before_preface(),
            has_uncounted_calls: false,
            uncharged_bytes: 0,
            errors_at_last_write: 0,
        }
    }

    fn has_unwritten_errors(&self) -> bool {
        self.connection.unflushed_errors() > self.errors_at_last_write
    }

    /// Waits until the connection has answered the calls that were refused, or have failed under pressure.
    fn poll_answered(&self, context: &Context<'_>) -> Poll<()> {
        let connection = &self.connection;
        let must_wait = || {
            connection.has_open_refusals()
                || (self.has_unwritten_errors() && connection.memory.pressure() > Pressure::None)
        };
        if must_wait() {
            connection.blocked_read.register(context.waker());
            // The last refusal may have ended on another thread before the waker was there.
            if must_wait() {
                return Poll::Pending;
            }
        }
        Poll::Ready(())
    }

    fn note_write(&mut self) {
        if self.has_unwritten_errors() {
            self.errors_at_last_write = self.connection.unflushed_errors();
            self.connection.blocked_read.wake();
        }
    }

    /// Waits until the connection may read from a congested node's socket, and returns how much.
    fn poll_allowance(&mut self, context: &mut Context<'_>) -> Poll<usize> {
        let connection = &self.connection;
        if matches!(self.state, State::Free) {
            let source = connection.source.get();
            Limit::Throttle.record(source.and_then(|source| source.peer().parse().ok()));
        }
        let pressure = connection.memory.pressure();
        let calls_max = if pressure < Pressure::Full {
            CALLS_PER_CONNECTION_MIN
        } else {
            CALLS_PER_CONNECTION_MIN / 2
        };
        loop {
            match &mut self.state {
                // Many connections can time out together, each with a burst that it has not shown yet.
                State::TimedOut if connection.memory.has_too_many_queued_calls() => {
                    return yield_task(context);
                }
                // A burst that was read at once would enlarge the table of streams, although it is refused.
                State::TimedOut if pressure >= Pressure::Short => {
                    return Poll::Ready(4 * CONGESTION_READ_BYTES);
                }
                State::TimedOut => return Poll::Ready(usize::MAX),
                _ if connection.account.passing_calls() < calls_max => {
                    self.state = State::Slowed;
                    return Poll::Ready(CONGESTION_READ_BYTES);
                }
                State::Free | State::Slowed => {
                    self.state = State::Waiting {
                        until: Instant::now() + CONGESTION_WAIT,
                        next_check: Box::pin(sleep(CONGESTION_POLL)),
                    };
                }
                State::Waiting { until, .. } if Instant::now() >= *until => {
                    self.state = State::TimedOut;
                }
                State::Waiting { next_check, .. } => {
                    // The bytes that its calls wait for may be in the socket.
                    connection.account.reset_stall();
                    ready!(next_check.as_mut().poll(context));
                    next_check.as_mut().reset(Instant::now() + CONGESTION_POLL);
                }
            }
        }
    }
}

fn yield_task<T>(context: &Context<'_>) -> Poll<T> {
    context.waker().wake_by_ref();
    Poll::Pending
}

impl<R: AsyncRead + Unpin> AsyncRead for Throttled<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_answered(context));
        let must_yield = self.connection.must_yield();
        if must_yield {
            self.connection.account.reset_stall();
        }
        if std::mem::take(&mut self.has_uncounted_calls) || must_yield {
            self.uncharged_bytes = 0;
            return yield_task(context);
        }
        if self.connection.memory.is_congested() {
            let upload = self
                .cursor
                .left_of_full_frame()
                .min(CONGESTION_UPLOAD_BYTES);
            let allowed = ready!(self.poll_allowance(context)).saturating_add(upload);
            let allowed = allowed.min(buffer.remaining());
            let mut part = ReadBuf::new(buffer.initialize_unfilled_to(allowed));
            ready!(Pin::new(&mut self.socket).poll_read(context, &mut part))?;
            self.cursor.advance(part.filled());
            let count = part.filled().len();
            buffer.advance(count);
            self.has_uncounted_calls = true;
            return Poll::Ready(Ok(()));
        }
        let filled = buffer.filled().len();
        let read = Pin::new(&mut self.socket).poll_read(context, buffer);
        self.cursor.advance(&buffer.filled()[filled..]);
        self.has_uncounted_calls = read.is_ready() && !matches!(self.state, State::Free);
        self.state = if self.has_uncounted_calls {
            State::Slowed
        } else {
            State::Free
        };
        if read.is_pending() {
            self.uncharged_bytes = 0;
        } else if self.connection.memory.limit().is_some() {
            self.uncharged_bytes += buffer.filled().len() - filled;
            self.has_uncounted_calls |= self.uncharged_bytes >= UNCHARGED_READ_BYTES;
        }
        read
    }
}

impl<W: AsyncWrite + Unpin> AsyncWrite for Throttled<W> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.socket).poll_write(context, data));
        self.note_write();
        Poll::Ready(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.socket).poll_write_vectored(context, data));
        self.note_write();
        Poll::Ready(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.socket).poll_flush(context))?;
        self.note_write();
        self.connection.flushed();
        self.errors_at_last_write = 0;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests;
