//! Accepts connections, performs TLS handshakes, and runs one task per connection.
//!
//! Bounds the number of connections, the handshake, the wait for a client's first bytes, and the
//! grace period on close.

use std::convert::Infallible;
use std::future::{pending, ready};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{Either, lazy};
use http::{Request, Response, Version};
use hyper::body::{Body as _, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::{Builder, Connection as HttpConnection};
use standby_diagnosis::top::Top;
use standby_interface::tls::{log_failed_handshake, warn_of_mismatch};
use standby_interface::{ConnectionLimits, ConnectionSlots, Limit, Slot, Stream, rate_limited};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;

use super::authority::LenientAuthority;
use super::closing::{Closing, PortSignals};
use super::coalesce::Coalescing;
use super::connections::{CloseSignals, Generation};
use super::dialed::requested_route;
use super::dispatch::is_grpc;
use super::endpoint::Established;
use super::fallback::{FallbackRoute, SharedFallback};
use super::half_close::HalfClose;
use super::handshakes::Handshakes;
use super::hold::{self, SharedSocket};
use super::ping_acks::DelayedPingAcks;
use super::preface::PrefaceTimeout;
use super::{Dialed, Endpoint, EndpointTls, Handler, Peer, not_primary};
use crate::call::{self, Call, CallKind, Outbound, Reserved};
use crate::error::EtcdError;
use crate::gateway;
use crate::limits::{
    ACCEPT_RETRY_MS, CLOSE_GRACE_MS, FRAME_BYTES, H2_CONNECTION_WINDOW_BYTES, H2_HEADERS_BYTES_MAX,
    H2_KEEPALIVE_INTERVAL_MS, H2_KEEPALIVE_TIMEOUT_MS, H2_RESETS_PENDING_MAX,
    H2_STREAM_WINDOW_BYTES,
};
use crate::listing::ListingBody;
use crate::memory::{Account, Admission, Memory, Stage, TRIAL_REVIEW, Verdict};
use crate::state::ReadView;

const WAIT_POLL: Duration = Duration::from_millis(10);
/// Paces the clients that redial as soon as their connection is closed. It ends at Tokio's next millisecond.
const CLOSE_PAUSE: Duration = Duration::from_micros(100);

/// The ALPN protocols that the TLS configuration must offer for gRPC and HTTP/1.1 clients.
pub const ALPN_PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// Manages the client port's connections. Cheap to clone.
#[derive(Clone)]
pub struct ClientServer {
    close_signals: CloseSignals,
    slots: ConnectionSlots,
    handshakes: Handshakes,
    memory: Memory,
    /// The limit on the concurrent streams of an HTTP/2 connection.
    streams_max: Option<u32>,
    pub(super) signals: PortSignals,
    pub(super) top: Top,
    /// The state with the users that certificates name.
    pub(super) view: Option<ReadView>,
}

impl ClientServer {
    /// Creates a server whose connections and streams close on `close_signals`.
    #[must_use]
    pub fn new(close_signals: CloseSignals, memory: Memory, streams_max: Option<u32>) -> Self {
        let slots = ConnectionSlots::new(ConnectionLimits {
            max: usize::MAX,
            files_each: 1,
            // The pool decides how many fit.
            memory_limit: None,
        });
        memory.set_connections_max(slots.capacity() as u64);
        let calls_max = memory.calls_per_connection_max();
        Self {
            close_signals,
            slots,
            handshakes: Handshakes::default(),
            memory,
            streams_max: streams_max.into_iter().chain(calls_max).min(),
            signals: PortSignals::default(),
            top: Top::default(),
            view: None,
        }
    }

    /// A server within the same limit on connections, whose connections close independently.
    pub(super) fn sibling(&self, close_signals: CloseSignals) -> Self {
        Self {
            close_signals,
            signals: PortSignals {
                rebalance: watch::Sender::default(),
                ..self.signals.clone()
            },
            ..self.clone()
        }
    }

    /// Serves `service` on `endpoint` until `shutdown`, then closes all connections gracefully and
    /// returns. It may run on several endpoints at once; the first shutdown closes the connections
    /// of all.
    pub async fn serve(
        &self,
        endpoint: Endpoint,
        service: impl Handler,
        shutdown: CancellationToken,
    ) {
        self.serve_with_fallback(endpoint, service, SharedFallback::default(), shutdown)
            .await;
    }

    /// Like [`Self::serve`], with another service for the clients that bypass their relay.
    pub(super) async fn serve_with_fallback<S: Handler>(
        &self,
        endpoint: Endpoint,
        service: S,
        fallback: SharedFallback<S>,
        shutdown: CancellationToken,
    ) {
        while let Some(accepted) = shutdown.run_until_cancelled(self.accept(&endpoint)).await {
            let Some((stream, address)) = accepted else {
                continue;
            };
            let Some(admitted) = shutdown.run_until_cancelled(self.admit(address)).await else {
                break;
            };
            let (shared, slot) = match admitted {
                (Admission::Serve, shared, slot) => (shared, slot),
                (Admission::Hold, _, slot) => {
                    tokio::spawn(hold::unanswered(self.memory.clone(), stream, slot));
                    continue;
                }
                _ => continue,
            };
            let connection = Connection {
                shared,
                server: self.clone(),
                service: service.clone(),
                fallback: Arc::clone(&fallback),
                address,
                slot,
            };
            let generation = self.close_signals.current();
            let tracker = generation.connections.clone();
            let tls = endpoint.tls.clone();
            if connection.shared.account.is_on_trial() {
                tracker.spawn(connection.run_on_trial(stream, tls, generation));
            } else {
                tracker.spawn(connection.run(stream, tls, generation));
            }
        }
        drop(endpoint);
        self.close_all().await;
    }

    async fn accept(&self, endpoint: &Endpoint) -> Option<(Box<dyn Stream>, Option<SocketAddr>)> {
        match endpoint.accept().await {
            Ok((mut stream, address)) => {
                if let Some(expected) = endpoint.expected() {
                    stream = warn_of_mismatch(stream, expected, address);
                }
                Some((stream, address))
            }
            Err(error) => {
                rate_limited!(tracing::warn!(%error, "accepting a client connection failed"));
                tokio::time::sleep(Duration::from_millis(ACCEPT_RETRY_MS)).await;
                None
            }
        }
    }

    /// Waits for the decision on an accepted connection. Further ones wait in the kernel's accept queue.
    async fn admit(&self, address: Option<SocketAddr>) -> (Admission, Arc<call::Connection>, Slot) {
        let connection = call::Connection::of_client(&self.memory);
        let source = address.as_ref().map(SocketAddr::ip);
        if let Some(source) = source {
            connection.account.address.get_or_init(|| source);
        }
        let mut admission = connection.account.admit(Stage::Accepted(Duration::ZERO));
        if admission != Admission::Serve {
            Limit::Connections.record(address);
        }
        let lacks_token = admission == Admission::Hold;
        if lacks_token {
            admission = connection.account.admit_on_trial(Duration::ZERO);
        }
        let start = Instant::now();
        while admission == Admission::Wait {
            tokio::time::sleep(WAIT_POLL).await;
            admission = if lacks_token {
                connection.account.admit_on_trial(start.elapsed())
            } else {
                connection.account.admit(Stage::Accepted(start.elapsed()))
            };
        }
        if admission == Admission::Close {
            tokio::time::sleep(CLOSE_PAUSE).await;
        }
        (admission, connection, self.slots.acquire(source).await)
    }

    /// Closes all current connections: sends GOAWAY, waits a grace period for in-flight requests,
    /// and then closes the sockets. New connections are served meanwhile.
    pub async fn close_all(&self) {
        let generation = self.close_signals.next();
        generation.connections.close();
        generation.closing.cancel();
        let limit = Duration::from_millis(CLOSE_GRACE_MS);
        // Connections still open after the grace period are closed forcibly.
        let _ = timeout(limit, generation.connections.wait()).await;
        generation.closed.cancel();
        generation.connections.wait().await;
    }
}

struct Connection<S> {
    server: ClientServer,
    shared: Arc<call::Connection>,
    service: S,
    fallback: SharedFallback<S>,
    address: Option<SocketAddr>,
    /// The client counts as identified after a certificate or a request.
    slot: Slot,
}

impl<S: Handler> Connection<S> {
    async fn run(self, stream: Box<dyn Stream>, tls: Option<EndpointTls>, generation: Generation) {
        if Box::pin(self.server.signals.lockdown.refuses_connection()).await {
            return;
        }
        let Some(tls) = tls else {
            return self
                .serve_http(Established::plaintext(stream), generation)
                .await;
        };
        let eviction = self.slot.eviction();
        let handshake = tokio::select! {
            () = eviction.cancelled() => return,
            &limit = self.shared.account.reconnect.wait() => return limit.record(self.address),
            () = generation.closing.cancelled() => return,
            // Boxed, so that an established connection does not keep the memory for its handshake.
            handshake = Box::pin(tls.handshake(stream, &self.server.handshakes, &self.server.memory)) => handshake,
        };
        match handshake {
            Ok(established) if self.admit_user(established.peer.as_ref()) => {
                self.serve_http(established, generation).await;
            }
            // gRPC clients back off, because the connection closes before the server's first frame.
            Ok(_) => Limit::TenantShare.record(self.address),
            Err(error) => log_failed_handshake(self.address, &error),
        }
    }

    /// Like [`Self::run`], but may end with only the socket, which is then held.
    async fn run_on_trial(
        self,
        stream: Box<dyn Stream>,
        tls: Option<EndpointTls>,
        generation: Generation,
    ) {
        let (memory, slots) = (self.server.memory.clone(), self.server.slots.clone());
        let account = Arc::clone(&self.shared.account);
        let source = self.address.map(|address| address.ip());
        let closing = generation.closing.clone();
        let socket = SharedSocket::new(stream);
        tokio::select! {
            () = Box::pin(self.run(Box::new(socket.clone()), tls, generation)) => return,
            () = must_be_held(&account) => {}
        }
        // A task of its own frees the memory of this one.
        tokio::spawn(closing.run_until_cancelled_owned(async move {
            let slot = slots.acquire(source).await;
            if hold::after_trial(&memory, Box::new(socket), slot).await {
                memory.expect_retrial(source);
            }
        }));
    }

    /// Returns whether the user that the certificate of `peer` names may have this connection. A name that
    /// is no user's may be shared by clients that log in with passwords.
    fn admit_user(&self, peer: Option<&Peer>) -> bool {
        if let Some(name) = peer.and_then(Peer::common_name)
            && let Some(auth) = self.server.view.as_ref().map(|view| view.auth().get())
            && auth.users.contains_key(name)
        {
            self.shared.identify(&auth, name);
        }
        !self.shared.account.is_leaving()
    }

    async fn serve_http(self, established: Established, generation: Generation) {
        let peer = established.peer.as_ref();
        let service = self.service;
        let peer_ip = self.address.map(|address| address.ip());
        let fallback = FallbackRoute::new(self.fallback, peer_ip);
        let route = &established.route.map_or_else(OnceLock::new, OnceLock::from);
        let slot = Arc::new(self.slot);
        if peer.is_some() {
            slot.identify();
        }
        let slot = &slot;
        let version = &OnceLock::new();
        let rejected = Arc::new(Notify::new());
        let on_reject = Arc::clone(&rejected);
        let shared = self.shared;
        let calls = Arc::clone(&shared);
        let address = self
            .address
            .map_or("unix".to_owned(), |address| address.to_string());
        let source = || self.server.top.source(address);
        let io = shared.source.get_or_init(source).meter(established.stream);
        let handler = hyper::service::service_fn(move |request: Request<Incoming>| {
            version.get_or_init(|| {
                slot.identify();
                // Java's TLS sends no name that lacks a dot.
                if let Some(requested) = requested_route(&request) {
                    route.get_or_init(|| requested);
                }
                if request.version() < Version::HTTP_2 {
                    calls.evictable_slot.get_or_init(|| Arc::downgrade(slot));
                }
                request.version()
            });
            let mut request = request.map(Body::new);
            if let Some(peer) = peer {
                peer.attach(&mut request);
            }
            Dialed::attach(&mut request);
            let service = fallback.service(route.get()).unwrap_or(&service);
            respond(service, &calls, request, Arc::clone(&on_reject))
        });
        let io = call::Throttled::new(crate::metrics::count_traffic(HalfClose::new(io)), &shared);
        let (reader, writer) = tokio::io::split(io);
        let reader = LenientAuthority::new(PrefaceTimeout::new(reader));
        let writer = Coalescing::new(writer, self.server.memory.clone());
        let io = tokio::io::join(reader, DelayedPingAcks::new(writer));
        let builder = http_settings(self.server.streams_max);
        let connection = builder.serve_connection(TokioIo::new(io), handler);
        tokio::pin!(connection);
        let closing = Closing {
            port: &self.server.signals,
            generation: &generation,
            connection: &shared,
            address: self.address,
            peer,
            eviction: slot.eviction(),
            route,
            version,
            rejected: &rejected,
        };
        if let Err(error) = closing
            .serve(connection, HttpConnection::graceful_shutdown)
            .await
        {
            tracing::debug!(%error, "a client connection failed");
        }
    }
}

/// Reviews the trial of a connection, and resolves if it must be held.
async fn must_be_held(account: &Account) {
    loop {
        tokio::time::sleep(TRIAL_REVIEW).await;
        match account.review_trial() {
            Some(Verdict::Hold) => return,
            Some(Verdict::Continue | Verdict::Dismiss) => {}
            None => pending().await,
        }
    }
}

/// Handles one request of `connection`. Notifies `on_reject` if the request is rejected because
/// this node is not the primary.
fn respond<S: Handler>(
    service: &S,
    connection: &Arc<call::Connection>,
    mut request: Request<Body>,
    on_reject: Arc<Notify>,
) -> impl Future<Output = Result<Response<Outbound>, Infallible>> + use<S> {
    let kind = call_kind(request.uri().path());
    let call = Call::new(connection, kind);
    let is_http1 = request.version() < Version::HTTP_2;
    let queued = connection.memory.count_queued_call();
    let response = if kind != CallKind::Passing && connection.account.defers_lasting_call() {
        Either::Right(Either::Left(pending()))
    } else if call.admit() {
        request.extensions_mut().insert(call.clone());
        Either::Left(service.clone().call(request))
    } else {
        let mut refusal = Status::from(EtcdError::TooManyRequests(kind.limit())).into_http();
        if !is_grpc(&request) {
            *refusal.status_mut() = http::StatusCode::TOO_MANY_REQUESTS;
        }
        Either::Right(Either::Right(ready(Ok(refusal))))
    };
    let started = lazy(move |_| {
        drop(queued);
        response
    });
    // An async block around `response` would hold that future twice, and every request would copy both.
    started.flatten().then(move |Ok(response)| async move {
        if not_primary::is_not_primary(&response) {
            on_reject.notify_one();
        }
        let (mut head, mut body) = response.into_parts();
        let mut keeps_chunks_whole = is_http1 && body.size_hint().exact().is_none();
        if let Some(listing) = head.extensions.remove::<ListingBody>() {
            body = listing.into_body(call.clone());
            keeps_chunks_whole = false;
        }
        if body.is_end_stream() {
            call.connection().count_error();
        }
        let memory = Reserved::take(&mut head.extensions);
        let body = Outbound::new(call, body, memory, keeps_chunks_whole).await;
        Ok(Response::from_parts(head, body))
    })
}

fn call_kind(path: &str) -> CallKind {
    match gateway::without_version(path).unwrap_or(path) {
        "/etcdserverpb.Watch/Watch" | "watch" => CallKind::WatchStream,
        "/etcdserverpb.Lease/LeaseKeepAlive"
        | "lease/keepalive"
        | "/v3lockpb.Lock/Lock"
        | "lock/lock"
        | "/v3electionpb.Election/Campaign"
        | "election/campaign"
        | "/v3electionpb.Election/Observe"
        | "election/observe"
        | "/grpc.health.v1.Health/Watch" => CallKind::Lasting,
        _ => CallKind::Passing,
    }
}

/// HTTP settings: windows large enough for a thousand small requests or a large range, and pings
/// that detect a vanished client.
fn http_settings(streams_max: Option<u32>) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http2()
        .timer(TokioTimer::new())
        // Like etcd, send no Date header with gRPC.
        .auto_date_header(false)
        .initial_stream_window_size(H2_STREAM_WINDOW_BYTES)
        .initial_connection_window_size(H2_CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(streams_max)
        .max_header_list_size(H2_HEADERS_BYTES_MAX)
        .max_pending_accept_reset_streams(Some(H2_RESETS_PENDING_MAX))
        // h2 counts these over a connection's whole life, which may be months.
        .max_local_error_reset_streams(None)
        .keep_alive_interval(Some(Duration::from_millis(H2_KEEPALIVE_INTERVAL_MS)))
        .keep_alive_timeout(Duration::from_millis(H2_KEEPALIVE_TIMEOUT_MS));
    // As in etcd, an idle connection has no timeout. It keeps its buffer, so that must be small.
    builder
        .http1()
        .header_read_timeout(None)
        .max_buf_size(FRAME_BYTES[0]);
    builder
}

#[cfg(test)]
mod tests;
