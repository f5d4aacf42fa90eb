//! The probe port: plain HTTP for the kubelet and Prometheus, and role streams for relays. Liveness
//! never depends on other machines, and readiness reflects the node's role.

mod fallback;
mod read_delay;
mod role_stream;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::routing::get;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use prometheus::{Encoder as _, Registry, TextEncoder};
use standby_core::compat::ROLE_STREAM_HEADER;
use standby_interface::{Role, RoleInfo, Slot, Slots, rate_limited};
use standby_relay::report::PING;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

pub use self::fallback::watch_fallback;
pub use self::role_stream::{ReportSources, RoleStreams};
use crate::limits::{ACCEPT_RETRY_MS, PROBE_CONNECTION_MS, PROBE_CONNECTIONS_MAX};
use crate::replication::Shared;

#[derive(Clone)]
struct Probes {
    shared: Arc<Shared>,
    role: watch::Receiver<RoleInfo>,
    registry: Registry,
}

/// Serves `/livez`, `/readyz`, `/metrics` and role streams until `shutdown`.
pub async fn serve(
    listener: TcpListener,
    shared: Arc<Shared>,
    relays: RoleStreams,
    registry: Registry,
    shutdown: CancellationToken,
) {
    let role = relays.sources.role.clone();
    let relays = Arc::new(relays);
    let router = Router::new()
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics_text))
        .with_state(Probes {
            shared,
            role,
            registry,
        });
    let slots = Slots::new(PROBE_CONNECTIONS_MAX);
    loop {
        let accepted = tokio::select! {
            () = shutdown.cancelled() => return,
            accepted = accept(&listener, &slots) => accepted,
        };
        let Some((stream, slot)) = accepted else {
            continue;
        };
        let router = router.clone();
        let relays = Arc::clone(&relays);
        let shutdown = shutdown.clone();
        // No client authenticates here and requests are short, so any connection may be evicted.
        let eviction = slot.eviction();
        tokio::spawn(async move {
            tokio::select! {
                () = shutdown.cancelled() => {}
                () = eviction.cancelled() => {}
                () = dispatch(stream, slot, router, &relays) => {}
            }
        });
    }
}

async fn accept(listener: &TcpListener, slots: &Slots) -> Option<(TcpStream, Slot)> {
    match listener.accept().await {
        Ok((stream, address)) => Some((stream, slots.acquire(Some(address.ip())).await)),
        Err(error) => {
            rate_limited!(tracing::warn!(%error, "cannot accept a probe connection"));
            tokio::time::sleep(Duration::from_millis(ACCEPT_RETRY_MS)).await;
            None
        }
    }
}

/// Tells a relay from an HTTP client by the first byte.
async fn dispatch(stream: TcpStream, slot: Slot, router: Router, relays: &RoleStreams) {
    let deadline = Instant::now() + Duration::from_millis(PROBE_CONNECTION_MS);
    let mut first = [0];
    if !matches!(
        timeout_at(deadline, stream.peek(&mut first)).await,
        Ok(Ok(1))
    ) {
        return;
    }
    if first != [PING] {
        answer(stream, router, deadline).await;
    } else if let Err(error) = relays.serve(stream, slot).await {
        tracing::debug!(%error, "role stream failed");
    }
}

/// Serves one request. Without keep-alive, a single timeout covers the whole connection.
async fn answer(stream: TcpStream, router: Router, deadline: Instant) {
    let service = TowerToHyperService::new(router);
    let mut builder = http1::Builder::new();
    builder.keep_alive(false).half_close(true);
    let connection = builder.serve_connection(TokioIo::new(stream), service);
    match timeout_at(deadline, connection).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::debug!(%error, "probe connection failed"),
        Err(_) => tracing::debug!(limit_ms = PROBE_CONNECTION_MS, "probe connection timed out"),
    }
}

/// The node is ready when clients can use it in its current role, which the response body names.
async fn ready(State(probes): State<Probes>) -> impl IntoResponse {
    let info = probes.role.borrow().clone();
    let never_promoted = probes.shared.feed.never_promoted;
    let respond = |status, role: &str| {
        let body = format!("{role}, epoch {}\n", info.epoch);
        (status, [ROLE_STREAM_HEADER], body)
    };
    let ready = |role: &str| respond(StatusCode::OK, role);
    let not_ready = |role: &str| respond(StatusCode::SERVICE_UNAVAILABLE, role);
    match info.role {
        // Such a node exists to answer reads during a partition (V12).
        _ if never_promoted && probes.shared.is_readable() => ready("read-only copy"),
        _ if never_promoted => not_ready("read-only copy that has no data yet"),
        Role::Primary => ready("primary"),
        Role::Follower if info.primary_alive && probes.shared.applied().0 == 0 => {
            not_ready("follower that has no data yet")
        }
        Role::Follower if info.primary_alive => ready("follower"),
        Role::Follower => not_ready("follower without a connection to its primary"),
        Role::PrimaryWaiting => not_ready(
            "primary that cannot serve yet: no synchronous standby is recorded, or its lease has \
             not begun",
        ),
        Role::SteppedDown => not_ready("primary that has stepped down: waiting for the next view"),
        Role::Unassigned => not_ready("no role yet: waiting for the operator's view"),
    }
}

async fn metrics_text(State(probes): State<Probes>) -> Result<String, StatusCode> {
    let mut text = Vec::new();
    let encoded = TextEncoder::new().encode(&probes.registry.gather(), &mut text);
    encoded.map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)?;
    String::from_utf8(text).map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)
}

#[cfg(test)]
mod tests;
