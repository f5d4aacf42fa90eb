//! A listening socket with its TLS settings, and the steps from an accepted connection to its first
//! HTTP byte.

use std::io::{self, Cursor};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use rustls::server::Acceptor;
use socket2::{SockRef, TcpKeepalive};
use standby_core::route::Route;
use standby_interface::limits::{HANDSHAKE_TIMEOUT, TLS_BUFFER_BYTES};
use standby_interface::tls::{Expected, TLS_HANDSHAKE, Trust};
use standby_interface::{ClientIdentity, Listener, Stream, TlsSource, limit_unsent};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::LazyConfigAcceptor;

use super::Peer;
use super::handshakes::Handshakes;
use super::tls_buffer::GrowingTlsBuffer;
use crate::limits::{CLIENT_KEEPALIVE_INTERVAL_MS, CLIENT_KEEPALIVE_MS, CLIENT_KEEPALIVES_MAX};
use crate::memory::Memory;

/// Tells who has a verified certificate chain.
pub type Identify = Arc<dyn Fn(&[CertificateDer<'_>]) -> ClientIdentity + Send + Sync>;

/// What a port serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// gRPC and HTTP.
    All,
    /// Only gRPC.
    Grpc,
    /// The JSON gateway and the other HTTP endpoints.
    Http,
    /// The HTTP endpoints without the gateway.
    Metrics,
}

/// A client port.
pub struct Endpoint {
    /// Its socket.
    pub listener: Listener,
    /// `None` for plaintext only.
    pub tls: Option<EndpointTls>,
    /// What it serves.
    pub traffic: Traffic,
}

/// The TLS settings of a port. Cheap to clone.
#[derive(Clone)]
pub struct EndpointTls {
    /// The configuration for each new connection.
    pub config: TlsSource,
    /// Identifies clients.
    pub identify: Identify,
    /// Closes connections whose certificate is withdrawn.
    pub trust: Trust,
    /// Whether the port also serves clients that do not start a handshake.
    pub allows_plaintext: bool,
}

impl Endpoint {
    /// How the port's clients must begin, or `None` if it serves them with and without TLS.
    pub(super) fn expected(&self) -> Option<Expected> {
        match &self.tls {
            Some(tls) => (!tls.allows_plaintext).then_some(Expected::Tls),
            None => Some(Expected::Plaintext),
        }
    }

    /// Accepts a connection. A client on a Unix socket has no address.
    pub(super) async fn accept(&self) -> io::Result<(Box<dyn Stream>, Option<SocketAddr>)> {
        match &self.listener {
            Listener::Tcp(listener) => {
                let (stream, address) = listener.accept().await?;
                set_socket_options(&stream);
                Ok((Box::new(stream), Some(address)))
            }
            Listener::Unix(listener) => Ok((Box::new(listener.accept().await?.0), None)),
        }
    }
}

impl EndpointTls {
    /// Performs the handshake as one of `handshakes`.
    pub(super) async fn handshake(
        &self,
        mut stream: Box<dyn Stream>,
        handshakes: &Handshakes,
        memory: &Memory,
    ) -> io::Result<Established> {
        let deadline = Instant::now() + HANDSHAKE_TIMEOUT;
        if self.allows_plaintext {
            let first = timeout_at(deadline, stream.read_u8()).await??;
            let (reader, writer) = tokio::io::split(stream);
            stream = Box::new(tokio::io::join(Cursor::new([first]).chain(reader), writer));
            if first != TLS_HANDSHAKE {
                return Ok(Established::plaintext(stream));
            }
        }
        let limit =
            |tls: &mut rustls::ServerConnection| tls.set_buffer_limit(Some(TLS_BUFFER_BYTES));
        // A connection that sends nothing takes no permit.
        let hello = LazyConfigAcceptor::new(Acceptor::default(), stream);
        let hello = timeout_at(deadline, hello).await??;
        let accept = async {
            let config = (self.config)(&hello.client_hello());
            hello.into_stream_with(config, limit).await
        };
        let stream = timeout_at(deadline, handshakes.run(accept)).await??;
        let (_, session) = stream.get_ref();
        let route = session.server_name().map(Route::parse);
        let chain = session.peer_certificates().map(<[_]>::to_vec);
        let peer = chain
            .as_ref()
            .map(|chain| Peer::from((self.identify)(chain)));
        let stream = GrowingTlsBuffer::new(stream, memory.clone());
        let stream: Box<dyn Stream> = match chain {
            Some(chain) if peer.as_ref().is_some_and(Peer::is_node) => {
                Box::new(self.trust.guard(stream, chain))
            }
            Some(chain) => Box::new(self.trust.guard(stream, chain).with_expiry_warning()),
            None => Box::new(stream),
        };
        Ok(Established {
            stream,
            peer,
            route,
        })
    }
}

/// A connection after its TLS handshake, if it had one.
pub(super) struct Established {
    pub stream: Box<dyn Stream>,
    /// Whom the client's certificate names.
    pub peer: Option<Peer>,
    /// The server name that the client asked for.
    pub route: Option<Route>,
}

impl Established {
    pub(super) fn plaintext(stream: Box<dyn Stream>) -> Self {
        Self {
            stream,
            peer: None,
            route: None,
        }
    }
}

/// Disables Nagle's algorithm, because responses are small and latency matters. Enables TCP
/// keepalive, so that a vanished host frees its slot whatever the protocol.
fn set_socket_options(stream: &TcpStream) {
    let keepalive = TcpKeepalive::new()
        .with_time(Duration::from_millis(CLIENT_KEEPALIVE_MS))
        .with_interval(Duration::from_millis(CLIENT_KEEPALIVE_INTERVAL_MS))
        .with_retries(CLIENT_KEEPALIVES_MAX);
    let set = stream
        .set_nodelay(true)
        .and_then(|()| limit_unsent(stream))
        .and_then(|()| SockRef::from(stream).set_tcp_keepalive(&keepalive));
    if let Err(error) = set {
        // A socket that rejects options is about to close anyway.
        tracing::debug!(%error, "cannot set options on a client socket");
    }
}
