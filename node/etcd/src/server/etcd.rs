//! Assembles a node's client-facing server: the gRPC services, health checks, HTTP endpoints and
//! background tasks.

use std::sync::Arc;

use prometheus::Registry;
use standby_interface::Replication;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::auth::AuthHandler;
use super::concurrency::ConcurrencyServices;
use super::connections::CloseSignals;
use super::dispatch::{Dispatch, GrpcServices};
use super::forward::Forwarder;
use super::front::{Conversions, Front};
use super::listen::ClientServer;
use super::request_size::MessageLimits;
use super::{Endpoint, Handler};
use crate::gateway::Gateway;
use crate::health::{HealthChecks, grpc_health};
use crate::http::HttpApi;
use crate::metrics::{self, Measured};
use crate::services::cluster::ClusterService;
use crate::services::kv::KvService;
use crate::services::lease::LeaseService;
use crate::services::maintenance::MaintenanceService;
use crate::services::node::Node;
use crate::services::watch::{HeaderSource, WatchService};
use crate::state::Outcome;
use crate::watch::WatchHub;

/// Server settings.
#[derive(Clone, Debug, Default)]
pub struct ServerOptions {
    /// Interval of watch progress notifications in milliseconds; at least 100. `None` means 5 s.
    pub watch_progress_interval_ms: Option<u64>,
    /// The registry that `/metrics` exposes.
    pub registry: Registry,
    /// Forwards requests to the new primary after a switchover.
    pub forwarder: Forwarder,
    /// The limit on the concurrent calls of each HTTP/2 connection, and of the JSON gateway.
    pub max_concurrent_streams: Option<u32>,
    /// Whether the JSON gateway is off.
    pub without_gateway: bool,
}

/// A node's etcd-compatible server. Cheap to clone.
#[derive(Clone)]
pub struct EtcdServer<R> {
    node: Node<R>,
    hub: WatchHub,
    options: ServerOptions,
    connections: ClientServer,
    close_signals: CloseSignals,
}

impl<R: Replication<Outcome>> EtcdServer<R> {
    /// Creates the server for `node`. `hub` must be the event sink of the same state.
    #[must_use]
    pub fn new(node: Node<R>, hub: WatchHub, options: ServerOptions) -> Self {
        let close_signals = CloseSignals::default();
        let connections = ClientServer::new(
            close_signals.clone(),
            node.view().memory().limit(),
            options.max_concurrent_streams,
        );
        Self {
            node,
            hub,
            options,
            connections,
            close_signals,
        }
    }

    /// Forwards requests to the new primary after a switchover.
    #[must_use]
    pub fn forwarder(&self) -> &Forwarder {
        &self.options.forwarder
    }

    /// Serves on all `endpoints` until `shutdown`, and returns once all connections are closed.
    /// Call it only once.
    ///
    /// # Errors
    /// If the registry already has a server's metrics.
    pub async fn serve(
        &self,
        endpoints: Vec<Endpoint>,
        shutdown: CancellationToken,
    ) -> Result<(), prometheus::Error> {
        let role = self.node.replication().role();
        let (health, follow_role) = grpc_health(role.clone());
        let limits = MessageLimits::new(self.node.limits(), self.node.view().memory().clone());
        let services = self.service(health, limits.clone())?;
        let gateway = || Gateway::new(limits.clone(), self.options.max_concurrent_streams);
        let gateway = (!self.options.without_gateway).then(gateway);
        let conversions = Arc::new(Conversions { gateway, limits });
        let mut background = JoinSet::new();
        background.spawn(follow_role);
        background.spawn(self.node.clone().run_leases());
        background.spawn(self.node.clone().run_auth());
        let serving = endpoints.into_iter().map(|endpoint| {
            let front = Front {
                services: services.clone(),
                conversions: Arc::clone(&conversions),
                traffic: endpoint.traffic,
            };
            self.connections.serve(endpoint, front, shutdown.clone())
        });
        futures::future::join_all(serving).await;
        background.shutdown().await;
        Ok(())
    }

    /// Closes all current connections after a grace period, and keeps accepting new ones. Call it
    /// when the node loses its role.
    pub async fn close_all(&self) {
        self.connections.close_all().await;
    }

    fn service<H: tonic_health::pb::health_server::Health>(
        &self,
        health: tonic_health::pb::health_server::HealthServer<H>,
        limits: MessageLimits,
    ) -> Result<impl Handler + use<R, H>, prometheus::Error> {
        let node = &self.node;
        let role = node.replication().role();
        let kv = KvService::new(node.clone());
        let alarmed = node.clone();
        let alarms = Arc::new(move || {
            let alarms = alarmed.alarms().into_iter();
            alarms.map(|alarm| alarm.alarm().as_str_name()).collect()
        });
        let headers = node.clone();
        let header: HeaderSource = Arc::new(move || headers.header(0));
        let watch = WatchService::new(
            self.hub.clone(),
            Arc::new(node.view().clone()),
            header,
            Arc::clone(node.guard()),
            role.clone(),
            self.close_signals.clone(),
            self.options.watch_progress_interval_ms,
        );
        let services = GrpcServices {
            watch,
            lease: LeaseService::new(node.clone()),
            maintenance: MaintenanceService::new(node.clone()),
            cluster: ClusterService::new(node.clone()),
            kv: kv.clone(),
            auth: AuthHandler::new(node),
            concurrency: ConcurrencyServices::new(node, &self.hub),
            limits,
        };
        crate::watch::register_metrics(&self.hub, &self.options.registry)?;
        let checks = Arc::new(HealthChecks::new(kv, role, alarms));
        let http = HttpApi::new(checks, self.options.registry.clone())?;
        let forwarder = self.options.forwarder.clone();
        let dispatch = Dispatch::new(services, health, http, forwarder);
        metrics::register(node, &self.options.registry)?;
        Measured::new(dispatch, &self.options.registry)
    }
}
