//! Accepts connections, performs TLS handshakes, and runs one task per connection.
//!
//! Bounds the number of connections, the handshake, the wait for a client's first bytes, and the
//! grace period on close.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use rustls::CertificateError;
use socket2::{SockRef, TcpKeepalive};
use standby_interface::{ConnectionLimits, ConnectionSlots, TlsSource};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tower::Service;

use super::authority::LenientAuthority;
use super::connections::{CloseSignals, Generation};
use super::not_primary;
use super::ping_acks::DelayedPingAcks;
use super::preface::PrefaceTimeout;
use crate::limits::{
    ACCEPT_RETRY_MS, CLIENT_CONNECTIONS_MAX, CLIENT_HANDSHAKE_MS, CLIENT_KEEPALIVE_INTERVAL_MS,
    CLIENT_KEEPALIVE_MS, CLIENT_KEEPALIVES_MAX, CLOSE_GRACE_MS, H2_CONNECTION_WINDOW_BYTES,
    H2_KEEPALIVE_INTERVAL_MS, H2_KEEPALIVE_TIMEOUT_MS, H2_RESETS_PENDING_MAX,
    H2_STREAM_WINDOW_BYTES,
};

/// The ALPN protocols that the TLS configuration must offer for gRPC and HTTP/1.1 clients.
pub const ALPN_PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// Manages the client port's connections. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ClientServer {
    close_signals: CloseSignals,
    slots: ConnectionSlots,
}

impl ClientServer {
    /// Creates a server whose connections and streams close on `close_signals`. `memory_limit` is
    /// the process's, in bytes.
    #[must_use]
    pub fn new(close_signals: CloseSignals, memory_limit: Option<u64>) -> Self {
        let slots = ConnectionSlots::new(ConnectionLimits {
            max: CLIENT_CONNECTIONS_MAX,
            files_each: 1,
            memory_limit,
        });
        Self {
            close_signals,
            slots,
        }
    }

    /// Serves `service` on `listener` until `shutdown`, then closes all connections gracefully and
    /// returns. It may run on several listeners at once; the first shutdown closes the connections
    /// of all.
    pub async fn serve<S>(
        &self,
        listener: TcpListener,
        tls: Option<TlsSource>,
        service: S,
        shutdown: CancellationToken,
    ) where
        S: Service<Request<Incoming>, Response = Response<Body>, Error = Infallible>
            + Clone
            + Send
            + 'static,
        S::Future: Send,
    {
        loop {
            let accepted = tokio::select! {
                () = shutdown.cancelled() => break,
                accepted = self.accept(&listener) => accepted,
            };
            let Some((stream, slot)) = accepted else {
                continue;
            };
            let connection = Connection {
                service: service.clone(),
                slot,
            };
            let generation = self.close_signals.current();
            let tracker = generation.connections.clone();
            tracker.spawn(connection.run(stream, tls.clone(), generation));
        }
        drop(listener);
        self.close_all().await;
    }

    async fn accept(&self, listener: &TcpListener) -> Option<(TcpStream, OwnedSemaphorePermit)> {
        let slot = self.slots.acquire().await?;
        match listener.accept().await {
            Ok((stream, _)) => {
                set_socket_options(&stream);
                Some((stream, slot))
            }
            Err(error) => {
                tracing::warn!(%error, "accepting a client connection failed");
                tokio::time::sleep(Duration::from_millis(ACCEPT_RETRY_MS)).await;
                None
            }
        }
    }

    /// Closes all current connections: sends GOAWAY, waits a grace period for in-flight requests,
    /// and then closes the sockets. New connections are served meanwhile.
    pub async fn close_all(&self) {
        let generation = self.close_signals.next();
        generation.connections.close();
        generation.closing.cancel();
        let limit = Duration::from_millis(CLOSE_GRACE_MS);
        // Connections still open after the grace period are closed forcibly.
        let _ = tokio::time::timeout(limit, generation.connections.wait()).await;
        generation.closed.cancel();
        generation.connections.wait().await;
    }
}

struct Connection<S> {
    service: S,
    slot: OwnedSemaphorePermit,
}

impl<S> Connection<S>
where
    S: Service<Request<Incoming>, Response = Response<Body>, Error = Infallible>
        + Clone
        + Send
        + 'static,
    S::Future: Send,
{
    async fn run(self, stream: TcpStream, tls: Option<TlsSource>, generation: Generation) {
        let Some(tls) = tls else {
            return self.serve_http(stream, generation).await;
        };
        let peer = stream.peer_addr().ok();
        let handshake = TlsAcceptor::from(tls()).accept(stream);
        let limit = Duration::from_millis(CLIENT_HANDSHAKE_MS);
        let handshake = tokio::select! {
            () = generation.closing.cancelled() => return,
            handshake = tokio::time::timeout(limit, handshake) => handshake,
        };
        match handshake {
            Ok(Ok(stream)) => self.serve_http(stream, generation).await,
            Ok(Err(error)) if has_expired(&error) => {
                tracing::warn!(
                    ?peer,
                    "rejected a client whose certificate has expired; it must reload the Secret"
                );
            }
            Ok(Err(error)) => tracing::debug!(%error, "a client's TLS handshake failed"),
            Err(_) => tracing::debug!("a client's TLS handshake timed out"),
        }
    }

    async fn serve_http<IO>(self, io: IO, generation: Generation)
    where
        IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let Self { service, slot } = self;
        let rejected = Arc::new(Notify::new());
        let on_reject = Arc::clone(&rejected);
        let handler = hyper::service::service_fn(move |request| {
            let (response, on_reject) = (service.clone().call(request), Arc::clone(&on_reject));
            async move {
                let response = response.await;
                if response.as_ref().is_ok_and(not_primary::is_not_primary) {
                    on_reject.notify_one();
                }
                response
            }
        });
        let io = crate::metrics::count_traffic(io);
        let builder = http_settings();
        let connection = builder.serve_connection(
            TokioIo::new(DelayedPingAcks::new(LenientAuthority::new(
                PrefaceTimeout::new(io),
            ))),
            handler,
        );
        tokio::pin!(connection);
        let result = tokio::select! {
            biased;
            end = connection.as_mut() => Some(end),
            () = generation.closing.cancelled() => None,
            () = not_primary::reconnect_delay(&rejected) => None,
        };
        // A forced close is always preceded by a graceful one.
        let result = if result.is_none() {
            connection.as_mut().graceful_shutdown();
            tokio::select! {
                end = connection.as_mut() => Some(end),
                () = generation.closed.cancelled() => None,
            }
        } else {
            result
        };
        if let Some(Err(error)) = result {
            tracing::debug!(%error, "a client connection failed");
        }
        drop(slot);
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
        .and_then(|()| SockRef::from(stream).set_tcp_keepalive(&keepalive));
    if let Err(error) = set {
        // A socket that rejects options is about to close anyway.
        tracing::debug!(%error, "cannot set options on a client socket");
    }
}

/// HTTP settings: windows large enough for a thousand small requests or a large range, and pings
/// that detect a vanished client.
fn http_settings() -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http2()
        .timer(TokioTimer::new())
        // Like etcd, send no Date header with gRPC.
        .auto_date_header(false)
        .initial_stream_window_size(H2_STREAM_WINDOW_BYTES)
        .initial_connection_window_size(H2_CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(None)
        .max_pending_accept_reset_streams(Some(H2_RESETS_PENDING_MAX))
        // h2 counts these over a connection's whole life, which may be months.
        .max_local_error_reset_streams(None)
        .keep_alive_interval(Some(Duration::from_millis(H2_KEEPALIVE_INTERVAL_MS)))
        .keep_alive_timeout(Duration::from_millis(H2_KEEPALIVE_TIMEOUT_MS));
    builder.http1().timer(TokioTimer::new());
    builder
}

/// Whether the handshake failed because the client's certificate has expired.
fn has_expired(error: &std::io::Error) -> bool {
    let error = error.get_ref().and_then(|error| error.downcast_ref());
    matches!(
        error,
        Some(rustls::Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. }
        ))
    )
}
