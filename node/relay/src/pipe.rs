//! Copies bytes between two sockets without a buffer per connection: data is peeked, and consumed
//! only as far as the other socket took it. The rest stays in the kernel, which slows the sender.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::Shutdown;
use std::pin::pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::select;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::ReadBuf;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::limits::{COPY_BYTES, FLUSH_TIMEOUT, KEEPALIVE, SOCKET_BUFFER_BYTES};

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; COPY_BYTES]);
}

/// The side of a copy that failed.
enum Broken {
    Source,
    Destination,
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

/// Makes closing the socket send a reset and discard unsent data.
pub fn reset(stream: &TcpStream) {
    // If this fails, the socket is closed normally.
    let _ = SockRef::from(stream).set_linger(Some(Duration::ZERO));
}

/// Copies in both directions. Returns whether both ended with a regular close.
pub async fn run(client: &TcpStream, server: &TcpStream) -> bool {
    let (up, down) = (pin!(copy(client, server)), pin!(copy(server, client)));
    match select(up, down).await.factor_first() {
        (Ok(()), other) => other.await.is_ok(),
        (Err(Broken::Source), _) => false,
        (Err(Broken::Destination), other) => {
            // What it sent last may say why it closed, as a TLS alert does.
            let _ = Box::pin(timeout(FLUSH_TIMEOUT, other)).await;
            false
        }
    }
}

/// Copies until the end of `from`, and passes that on as a half-close.
fn copy(from: &TcpStream, to: &TcpStream) -> impl Future<Output = Result<(), Broken>> {
    poll_fn(|cx| BUFFER.with_borrow_mut(|buffer| poll_copy(cx, from, to, buffer)))
}

/// The loop cannot starve other connections, because each poll spends Tokio's task budget.
fn poll_copy(
    cx: &mut Context<'_>,
    from: &TcpStream,
    to: &TcpStream,
    buffer: &mut [u8],
) -> Poll<Result<(), Broken>> {
    loop {
        ready!(to.poll_write_ready(cx)).map_err(|_| Broken::Destination)?;
        let peeked = ready!(from.poll_peek(cx, &mut ReadBuf::new(buffer)));
        let peeked = peeked.map_err(|_| Broken::Source)?;
        if peeked == 0 {
            let closed = SockRef::from(to).shutdown(Shutdown::Write);
            return Poll::Ready(closed.map_err(|_| Broken::Destination));
        }
        let written = match to.try_write(&buffer[..peeked]) {
            Ok(written) => written,
            Err(error) if error.kind() == ErrorKind::WouldBlock => continue,
            Err(_) => return Poll::Ready(Err(Broken::Destination)),
        };
        // Anything less would send bytes twice.
        if from.try_read(&mut buffer[..written]).ok() != Some(written) {
            return Poll::Ready(Err(Broken::Source));
        }
    }
}
