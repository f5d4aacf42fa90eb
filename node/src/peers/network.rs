//! The socket operations that peer connections need, as traits, so that tests can substitute a
//! network that delays and drops traffic.

use std::io;
use std::time::Duration;

use socket2::TcpKeepalive;
use standby_interface::detect_dead_peer;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};

use crate::limits::{PEER_DEAD_AFTER_MS, PEER_KEEPALIVE_MS, PEER_KEEPALIVES_MAX};
use crate::pressure::Endpoints;

/// Opens connections to peers.
pub trait Dial: Send + Sync + 'static {
    /// A connection.
    type Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static;

    /// Connects to `address` (host and port). The caller applies the timeout.
    ///
    /// # Errors
    /// [`io::ErrorKind::ConnectionRefused`] only if the host reports that nothing is listening.
    fn dial(&self, address: &str) -> impl Future<Output = io::Result<Self::Stream>> + Send;

    /// What identifies the connection in the kernel, if it is a real one.
    fn endpoints(_stream: &Self::Stream) -> Option<Endpoints> {
        None
    }
}

/// Accepts connections from peers.
pub trait Accept: Send + Sync + 'static {
    /// A connection.
    type Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static;

    /// The next connection.
    fn accept(&self) -> impl Future<Output = io::Result<Self::Stream>> + Send;

    /// What identifies the connection in the kernel, if it is a real one.
    fn endpoints(_stream: &Self::Stream) -> Option<Endpoints> {
        None
    }
}

/// The real TCP network.
#[derive(Clone, Copy, Debug)]
pub struct Tcp;

impl Dial for Tcp {
    type Stream = TcpStream;

    async fn dial(&self, address: &str) -> io::Result<TcpStream> {
        let stream = TcpStream::connect(address).await?;
        prepare(&stream);
        Ok(stream)
    }

    fn endpoints(stream: &TcpStream) -> Option<Endpoints> {
        Endpoints::of(stream)
    }
}

impl Accept for TcpListener {
    type Stream = TcpStream;

    async fn accept(&self) -> io::Result<TcpStream> {
        let (stream, _) = Self::accept(self).await?;
        prepare(&stream);
        Ok(stream)
    }

    fn endpoints(stream: &TcpStream) -> Option<Endpoints> {
        Endpoints::of(stream)
    }
}

/// Sets keepalive and timeout options so that the kernel closes a connection to a vanished peer.
/// With the defaults, data queued for it would grow for many minutes.
fn prepare(stream: &TcpStream) {
    let pause = Duration::from_millis(PEER_KEEPALIVE_MS);
    let keepalive = TcpKeepalive::new()
        .with_time(pause)
        .with_interval(pause)
        .with_retries(PEER_KEEPALIVES_MAX);
    let dead_after = Duration::from_millis(PEER_DEAD_AFTER_MS);
    let set = stream
        .set_nodelay(true)
        .and_then(|()| detect_dead_peer(stream, &keepalive, dead_after));
    if let Err(error) = set {
        // This fails only on a socket that is about to close.
        tracing::debug!(%error, "cannot set peer socket options");
    }
}
