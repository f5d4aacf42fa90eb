//! Serves `/healthz`, `/readyz` and `/metrics`. No handler calls the Kubernetes API, because an API
//! server outage must not get the operator restarted.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};
use standby_slots::probe_port;
use tokio::net::TcpListener;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::limits::{HTTP_BACKLOG, HTTP_CONNECTION_MS, HTTP_CONNECTIONS_MAX, ms};
use crate::metrics::Metrics;

/// The reasons why this replica is not ready, by topic.
#[derive(Debug, Default)]
pub struct Readiness(Mutex<BTreeMap<&'static str, String>>);

impl Readiness {
    /// Marks a topic as not ready.
    pub fn wait(&self, topic: &'static str, why: impl Into<String>) {
        self.0.lock().insert(topic, why.into());
    }

    /// Marks a topic as ready.
    pub fn ready(&self, topic: &'static str) {
        self.0.lock().remove(topic);
    }

    /// The reasons why this replica is not ready. Empty if it is ready.
    #[must_use]
    pub fn missing(&self) -> Vec<String> {
        self.0
            .lock()
            .iter()
            .map(|(topic, why)| format!("{topic}: {why}"))
            .collect()
    }
}

/// Serves requests until `stop` is canceled.
pub async fn serve(
    listen: SocketAddr,
    readiness: Arc<Readiness>,
    metrics: Arc<Metrics>,
    stop: CancellationToken,
) -> std::io::Result<()> {
    let listener = bind(listen).await?;
    let accepting = accept(listener, router(readiness, metrics));
    // Requests in flight finish on their own, within their timeout.
    stop.run_until_cancelled(accepting).await;
    Ok(())
}

/// Binds `address`. The wildcard of either family stands for both, if the kernel has IPv6, because
/// the kubelet probes whichever address the pod has first.
async fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    let both = || {
        let socket = Socket::new(Domain::IPV6, Type::STREAM, None)?;
        socket.set_only_v6(false)?;
        socket.set_reuse_address(true)?;
        socket.set_nonblocking(true)?;
        socket.bind(&SocketAddr::from((Ipv6Addr::UNSPECIFIED, address.port())).into())?;
        socket.listen(HTTP_BACKLOG)?;
        TcpListener::from_std(socket.into())
    };
    if address.ip().is_unspecified()
        && let Ok(listener) = both()
    {
        return Ok(listener);
    }
    TcpListener::bind(address).await
}

async fn accept(listener: TcpListener, router: Router) -> Infallible {
    probe_port::serve(listener, HTTP_CONNECTIONS_MAX, move |stream, slot| {
        let deadline = Instant::now() + ms(HTTP_CONNECTION_MS);
        probe_port::answer(stream, slot, router.clone(), deadline)
    })
    .await
}

fn router(readiness: Arc<Readiness>, metrics: Arc<Metrics>) -> Router {
    Router::new()
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(ready).with_state(readiness))
        .route("/metrics", get(text).with_state(metrics))
}

async fn ready(State(readiness): State<Arc<Readiness>>) -> (StatusCode, String) {
    let missing = readiness.missing();
    if missing.is_empty() {
        return (StatusCode::OK, "ok\n".to_owned());
    }
    (StatusCode::SERVICE_UNAVAILABLE, missing.join("\n") + "\n")
}

async fn text(State(metrics): State<Arc<Metrics>>) -> impl IntoResponse {
    match metrics.text() {
        Ok(text) => {
            let kind = [(header::CONTENT_TYPE, "text/plain; version=0.0.4")];
            (StatusCode::OK, kind, text)
        }
        Err(error) => {
            let kind = [(header::CONTENT_TYPE, "text/plain")];
            (StatusCode::INTERNAL_SERVER_ERROR, kind, error.to_string())
        }
    }
}

#[cfg(test)]
mod tests;
