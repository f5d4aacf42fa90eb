//! The probe port: plain HTTP for the kubelet and Prometheus, and role streams for relays. Liveness
//! never depends on other machines, and readiness reflects the node's role.

mod feed;
mod role_stream;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::routing::get;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{Encoder as _, IntGauge, Registry, TextEncoder};
use standby_interface::{Role, RoleInfo};
use standby_relay::report::{FEATURE_HEADER, PING};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use self::feed::FeedMetrics;
pub use self::role_stream::RoleStreams;
use crate::limits::{ACCEPT_RETRY_MS, PROBE_CONNECTION_MS, PROBE_CONNECTIONS_MAX};
use crate::replication::Shared;

/// The node's own metrics. They are sampled at scrape time, so they are current on every port that
/// serves them.
#[derive(Clone, Debug)]
pub struct NodeMetrics {
    shared: Arc<Shared>,
    role: watch::Receiver<RoleInfo>,
    epoch: IntGauge,
    primary: IntGauge,
    commit: IntGauge,
    applied: IntGauge,
    waiting: IntGauge,
    disk_free: IntGauge,
    disk_full: IntGauge,
    inodes: IntGauge,
    free_inodes: IntGauge,
    inodes_low: IntGauge,
    feed: FeedMetrics,
}

impl NodeMetrics {
    /// Creates gauges that read from `shared` and `role`.
    pub fn new(
        shared: Arc<Shared>,
        role: watch::Receiver<RoleInfo>,
    ) -> Result<Self, prometheus::Error> {
        let gauge = |name: &str, help: &str| IntGauge::new(name, help);
        Ok(Self {
            feed: FeedMetrics::new(Arc::clone(&shared))?,
            shared,
            role,
            epoch: gauge("standby_node_epoch", "Epoch of the adopted view.")?,
            primary: gauge(
                "standby_node_primary",
                "1 while this node serves as primary.",
            )?,
            commit: gauge(
                "standby_node_commit_index",
                "Index up to which the log is committed.",
            )?,
            applied: gauge(
                "standby_node_applied_index",
                "Index up to which the log is applied.",
            )?,
            waiting: gauge(
                "standby_node_waiting_requests",
                "Client requests waiting for replication.",
            )?,
            disk_free: gauge("standby_node_disk_free_bytes", "Free bytes on the volume.")?,
            inodes: gauge(
                "standby_node_disk_inodes",
                "Inodes of the volume; 0 if it has no limit.",
            )?,
            free_inodes: gauge(
                "standby_node_disk_free_inodes",
                "Free inodes on the volume.",
            )?,
            inodes_low: gauge(
                "standby_node_inodes_low",
                "1 while the inodes are down to their reserve, so that ZEO refuses blobs.",
            )?,
            disk_full: gauge(
                "standby_node_disk_full",
                "1 while writes are refused because the disk is full or the quota is reached.",
            )?,
        })
    }

    fn gauges(&self) -> [&IntGauge; 10] {
        [
            &self.epoch,
            &self.primary,
            &self.commit,
            &self.applied,
            &self.waiting,
            &self.disk_free,
            &self.disk_full,
            &self.inodes,
            &self.free_inodes,
            &self.inodes_low,
        ]
    }

    fn read(&self) {
        let to_i64 = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        let (epoch, role) = {
            let info = self.role.borrow();
            (info.epoch.0, info.role)
        };
        let shared = &self.shared;
        self.epoch.set(to_i64(epoch));
        self.primary.set(i64::from(role == Role::Primary));
        self.commit.set(to_i64(shared.commit().0));
        self.applied.set(to_i64(shared.applied().0));
        self.waiting
            .set(to_i64(shared.waiting.load(Ordering::Relaxed) as u64));
        self.disk_free
            .set(to_i64(shared.disk_free.load(Ordering::Relaxed)));
        let inodes = *shared.inodes.lock();
        self.inodes.set(to_i64(inodes.total));
        self.free_inodes.set(to_i64(inodes.free));
        self.inodes_low.set(i64::from(inodes.are_low()));
        let full = [
            &shared.disk_full,
            &shared.quota_reached,
            &shared.memory.full,
        ];
        let full = full.iter().any(|flag| flag.load(Ordering::Relaxed));
        self.disk_full.set(i64::from(full));
    }
}

impl Collector for NodeMetrics {
    fn desc(&self) -> Vec<&Desc> {
        self.gauges()
            .into_iter()
            .flat_map(Collector::desc)
            .chain(self.feed.desc())
            .collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        self.read();
        self.gauges()
            .into_iter()
            .flat_map(Collector::collect)
            .chain(self.feed.collect())
            .collect()
    }
}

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
    let (role, relays) = (relays.role.clone(), Arc::new(relays));
    let router = Router::new()
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics_text))
        .with_state(Probes {
            shared,
            role,
            registry,
        });
    let slots = Arc::new(Semaphore::new(PROBE_CONNECTIONS_MAX));
    loop {
        let accepted = tokio::select! {
            () = shutdown.cancelled() => return,
            accepted = accept(&listener, &slots) => accepted,
        };
        let Some((stream, slot)) = accepted else {
            continue;
        };
        let (router, relays, shutdown) = (router.clone(), Arc::clone(&relays), shutdown.clone());
        tokio::spawn(async move {
            tokio::select! {
                () = shutdown.cancelled() => {}
                () = dispatch(stream, slot, router, &relays) => {}
            }
        });
    }
}

async fn accept(
    listener: &TcpListener,
    slots: &Arc<Semaphore>,
) -> Option<(TcpStream, OwnedSemaphorePermit)> {
    // Connections beyond the limit wait in the kernel's accept queue.
    let slot = Arc::clone(slots).acquire_owned().await.ok()?;
    match listener.accept().await {
        Ok((stream, _)) => Some((stream, slot)),
        Err(error) => {
            tracing::warn!(%error, "cannot accept a probe connection");
            tokio::time::sleep(Duration::from_millis(ACCEPT_RETRY_MS)).await;
            None
        }
    }
}

/// Tells a relay from an HTTP client by the first byte.
async fn dispatch(
    stream: TcpStream,
    slot: OwnedSemaphorePermit,
    router: Router,
    relays: &RoleStreams,
) {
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
    builder.keep_alive(false);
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
    let (status, text) = match info.role {
        // Such a node exists to answer reads during a partition (V12).
        _ if never_promoted && probes.shared.is_readable() => (StatusCode::OK, "read-only copy"),
        _ if never_promoted => (
            StatusCode::SERVICE_UNAVAILABLE,
            "read-only copy that has no data yet",
        ),
        Role::Primary => (StatusCode::OK, "primary"),
        Role::Follower if info.primary_alive && probes.shared.applied().0 == 0 => (
            StatusCode::SERVICE_UNAVAILABLE,
            "follower that has no data yet",
        ),
        Role::Follower if info.primary_alive => (StatusCode::OK, "follower"),
        Role::Follower => (
            StatusCode::SERVICE_UNAVAILABLE,
            "follower without a connection to its primary",
        ),
        Role::PrimaryWaiting => (
            StatusCode::SERVICE_UNAVAILABLE,
            "primary that cannot serve yet: no synchronous standby is recorded, or its lease has \
             not begun",
        ),
        Role::SteppedDown => (
            StatusCode::SERVICE_UNAVAILABLE,
            "primary that has stepped down: waiting for the next view",
        ),
        Role::Unassigned => (
            StatusCode::SERVICE_UNAVAILABLE,
            "no role yet: waiting for the operator's view",
        ),
    };
    let body = format!("{text}, epoch {}\n", info.epoch);
    (status, [FEATURE_HEADER], body)
}

async fn metrics_text(State(probes): State<Probes>) -> Result<String, StatusCode> {
    let mut text = Vec::new();
    let encoded = TextEncoder::new().encode(&probes.registry.gather(), &mut text);
    encoded.map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)?;
    String::from_utf8(text).map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)
}

#[cfg(test)]
mod tests;
