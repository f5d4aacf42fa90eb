//! Accepts client connections and performs their TLS handshakes.
//!
//! Only a primary listens on the read-write port. A client with several addresses retries one that
//! refused its connection, but abandons one that accepted it and then failed.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustls::ServerConnection;
use standby_core::route::{Route, RouteKind};
use standby_interface::limits::{HANDSHAKE_TIMEOUT, TLS_BUFFER_BYTES};
use standby_interface::tls::{Expected, Trust, log_failed_handshake, warn_of_mismatch};
use standby_interface::{
    Bypasses, ConnectionSlots, Listener, Lockdown, Port, Role, RoleInfo, Slot, Stream, TlsSource,
    rate_limited,
};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_rustls::LazyConfigAcceptor;

use super::limits::{ACCEPT_RETRY_MS, HOLD_MS, REDIRECT_DELAY_MS, REDIRECT_MS};
use super::socket::{ClientSocket, SocketFlags};
use crate::{Access, Server, ZeoShares};

/// The TLS settings of both ports.
#[derive(Clone)]
pub(super) struct PortTls {
    pub config: TlsSource,
    pub trust: Trust,
}

/// Hands the connections of one port to the server.
pub(super) struct Acceptor {
    pub server: Server,
    pub access: Access,
    pub tls: Option<PortTls>,
    /// Shared by both ports. A client counts as identified after a certificate, or once it has
    /// answered the greeting.
    pub connections: ConnectionSlots,
    pub shares: ZeoShares,
    /// See [`standby_interface::ServeParts::service_delay`].
    pub service_delay: Duration,
    pub bypasses: Bypasses,
    pub lockdown: Lockdown,
}

/// A connection that the server does not count yet.
struct Accepted {
    stream: Box<dyn Stream>,
    tls: Option<PortTls>,
    /// `None` on a Unix socket.
    address: Option<SocketAddr>,
    flags: SocketFlags,
}

/// A connection after its TLS handshake, if it had one.
struct Established {
    stream: Box<dyn Stream>,
    /// According to the server name that the client asked for.
    route: Option<RouteKind>,
}

impl Acceptor {
    /// Serves connections until the future is dropped.
    pub(super) async fn serve(&self, listener: &Listener) {
        loop {
            let (accepted, slot) = self.accept(listener).await;
            let server = self.server.clone();
            let access = self.access;
            let bypasses = self.bypasses.clone();
            let lockdown = self.lockdown.clone();
            tokio::spawn(async move {
                if lockdown.refuses_connection().await {
                    return;
                }
                let address = accepted.address;
                let peer = address.map_or("unix".to_owned(), |address| address.to_string());
                let source = address.as_ref().map(SocketAddr::ip);
                let flags = accepted.flags.clone();
                let Some(Established { stream, route }) = accepted.handshake(&slot).await else {
                    return;
                };
                let relay_returns = bypasses.must_reconnect(|| route, source);
                let connection =
                    server.serve_connection(stream, access, peer, &slot, flags.in_transaction);
                let mut connection = pin!(connection);
                tokio::select! {
                    biased;
                    () = &mut connection => return,
                    () = relay_returns => {}
                    () = lockdown.begins() => {}
                }
                flags.must_reconnect.store(true, Ordering::Relaxed);
                connection.await;
            });
        }
    }

    /// Listens on `port` whenever this node is primary, and publishes that in `listening`. Returns
    /// when the driver stops.
    pub(super) async fn serve_while_primary(
        &self,
        port: &Port,
        mut role: watch::Receiver<RoleInfo>,
        listening: &AtomicBool,
    ) -> io::Result<()> {
        while until(&mut role, leads).await {
            let listener = port.listen()?;
            listening.store(true, Ordering::Relaxed);
            while self.serve_term(&listener, &mut role).await {}
            listening.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Serves until this node loses its role, and then redirects clients for a while. Returns
    /// whether it regained the role meanwhile.
    async fn serve_term(&self, listener: &Listener, role: &mut watch::Receiver<RoleInfo>) -> bool {
        tokio::select! {
            biased;
            _ = until(role, |role| !leads(role)) => {}
            () = self.serve(listener) => {}
        }
        let settled = until(role, |role| role != Role::SteppedDown);
        // New connections wait in the accept queue until the outcome of a switchover is known.
        let _ = timeout(Duration::from_millis(HOLD_MS), settled).await;
        tokio::select! {
            biased;
            regained = until(role, leads) => regained,
            () = sleep(Duration::from_millis(REDIRECT_MS) + self.service_delay) => false,
            () = self.redirect(listener) => false,
        }
    }

    /// Closes each connection before the greeting, while a Service may still route clients here. A
    /// client with one address then dials again at once, whereas a refusal or a failed TLS handshake
    /// makes it wait for more than a second.
    async fn redirect(&self, listener: &Listener) {
        loop {
            let (accepted, slot) = self.accept(listener).await;
            tokio::spawn(async move {
                sleep(Duration::from_millis(REDIRECT_DELAY_MS)).await;
                if let Some(Established { mut stream, .. }) = accepted.handshake(&slot).await {
                    // The connection closes either way.
                    let limit = Duration::from_millis(REDIRECT_DELAY_MS);
                    let _ = timeout(limit, stream.shutdown()).await;
                }
            });
        }
    }

    async fn accept_stream(
        &self,
        listener: &Listener,
        flags: &SocketFlags,
    ) -> io::Result<(Box<dyn Stream>, Option<SocketAddr>)> {
        match listener {
            Listener::Tcp(listener) => {
                let (stream, peer) = listener.accept().await?;
                let socket = ClientSocket::new(stream, &self.shares, flags.clone());
                Ok((Box::new(socket), Some(peer)))
            }
            Listener::Unix(listener) => Ok((Box::new(listener.accept().await?.0), None)),
        }
    }

    /// Also returns the slot to hold until the connection closes.
    async fn accept(&self, listener: &Listener) -> (Accepted, Slot) {
        loop {
            let flags = SocketFlags::default();
            match self.accept_stream(listener, &flags).await {
                Ok((stream, address)) => {
                    let source = address.as_ref().map(SocketAddr::ip);
                    let expected = match self.tls {
                        Some(_) => Expected::TlsBeforeGreeting,
                        None => Expected::Plaintext,
                    };
                    let accepted = Accepted {
                        stream: warn_of_mismatch(stream, expected, address),
                        tls: self.tls.clone(),
                        address,
                        flags,
                    };
                    return (accepted, self.connections.acquire(source).await);
                }
                Err(error) => {
                    rate_limited!(tracing::warn!(%error, "cannot accept a client connection"));
                    sleep(Duration::from_millis(ACCEPT_RETRY_MS)).await;
                }
            }
        }
    }
}

impl Accepted {
    /// Completes the TLS handshake, if the port uses TLS.
    async fn handshake(self, slot: &Slot) -> Option<Established> {
        let Some(tls) = self.tls else {
            return Some(Established {
                stream: self.stream,
                route: None,
            });
        };
        let limit = |tls: &mut ServerConnection| tls.set_buffer_limit(Some(TLS_BUFFER_BYTES));
        let handshake = async {
            let hello =
                LazyConfigAcceptor::new(rustls::server::Acceptor::default(), self.stream).await?;
            let config = (tls.config)(&hello.client_hello());
            hello.into_stream_with(config, limit).await
        };
        let handshake = timeout(HANDSHAKE_TIMEOUT, handshake);
        match slot.eviction().run_until_cancelled(handshake).await? {
            Ok(Ok(stream)) => {
                let (_, session) = stream.get_ref();
                let route = session.server_name().map(|name| Route::parse(name).kind());
                let stream: Box<dyn Stream> = match session.peer_certificates().map(<[_]>::to_vec) {
                    Some(chain) => {
                        slot.identify();
                        Box::new(tls.trust.guard(stream, chain).with_expiry_warning())
                    }
                    None => Box::new(stream),
                };
                return Some(Established { stream, route });
            }
            Ok(Err(error)) => log_failed_handshake(self.address, &error),
            Err(elapsed) => log_failed_handshake(self.address, &elapsed.into()),
        }
        None
    }
}

fn leads(role: Role) -> bool {
    matches!(role, Role::Primary | Role::PrimaryWaiting)
}

/// Waits for a role that satisfies `wanted`. Returns `false` if the driver has stopped.
async fn until(role: &mut watch::Receiver<RoleInfo>, wanted: impl Fn(Role) -> bool) -> bool {
    role.wait_for(|info| wanted(info.role)).await.is_ok()
}
