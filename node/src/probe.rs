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
use prometheus::{Registry, TextEncoder};
use standby_interface::{Role, RoleInfo, Slot, probe_port};
use standby_relay::report::PING;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

pub use self::fallback::watch_fallback;
pub use self::role_stream::{ReportSources, RoleStreams};
use crate::limits::{PROBE_CONNECTION_MS, PROBE_CONNECTIONS_MAX};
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
    let serving = probe_port::serve(listener, PROBE_CONNECTIONS_MAX, |stream, slot| {
        let connection = dispatch(stream, slot, router.clone(), Arc::clone(&relays));
        shutdown.clone().run_until_cancelled_owned(connection)
    });
    shutdown.run_until_cancelled(serving).await;
}

/// Tells a relay from an HTTP client by the first byte.
async fn dispatch(stream: TcpStream, slot: Slot, router: Router, relays: Arc<RoleStreams>) {
    let deadline = Instant::now() + Duration::from_millis(PROBE_CONNECTION_MS);
    let mut first = [0];
    if !matches!(
        timeout_at(deadline, stream.peek(&mut first)).await,
        Ok(Ok(1))
    ) {
        return;
    }
    if first != [PING] {
        probe_port::answer(stream, slot, router, deadline).await;
    } else if let Err(error) = relays.serve(stream, slot).await {
        tracing::debug!(%error, "role stream failed");
    }
}

/// The node is ready when clients can use it in its current role, which the response body names.
async fn ready(State(probes): State<Probes>) -> impl IntoResponse {
    let info = probes.role.borrow().clone();
    let never_promoted = probes.shared.feed.never_promoted;
    let respond = |status, role: &str| (status, format!("{role}, epoch {}\n", info.epoch));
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
    let text = TextEncoder::new().encode_to_string(&probes.registry.gather());
    text.map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)
}

#[cfg(test)]
mod tests;
