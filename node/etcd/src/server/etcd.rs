//! Assembles a node's client-facing server: the gRPC services, health checks, HTTP endpoints and
//! background tasks.

use std::sync::Arc;

use prometheus::Registry;
use standby_interface::{Bypasses, Departures, Lockdown, ServeError};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic_health::pb::health_server::HealthServer;

use super::connections::CloseSignals;
use super::dispatch::{Dispatch, Servers};
use super::fallback::SharedFallback;
use super::front::{Conversions, Front};
use super::listen::ClientServer;
use super::request_size::MessageLimits;
use super::switchover::SwitchoverProxy;
use super::{Endpoint, HaPort, Traffic};
use crate::gateway::Gateway;
use crate::health::{HealthChecks, grpc_health};
use crate::http::HttpApi;
use crate::limits::{AUTH_REQUEST_BYTES_MAX, CLUSTER_REQUEST_BYTES_MAX};
use crate::metrics::{self, Measured};
use crate::pb::etcdserverpb::auth_server::AuthServer;
use crate::pb::etcdserverpb::cluster_server::ClusterServer;
use crate::pb::etcdserverpb::kv_server::KvServer;
use crate::pb::etcdserverpb::lease_server::LeaseServer;
use crate::pb::etcdserverpb::maintenance_server::MaintenanceServer;
use crate::pb::v3electionpb::election_server::ElectionServer;
use crate::pb::v3lockpb::lock_server::LockServer;
use crate::services::auth::AuthService;
use crate::services::cluster::ClusterService;
use crate::services::diagnosis::DiagnosisService;
use crate::services::forwarding::Forwarding;
use crate::services::kv::{KvService, Traced};
use crate::services::lease::LeaseService;
use crate::services::maintenance::MaintenanceService;
use crate::services::node::Node;
use crate::services::queue::QueueService;
use crate::services::watch::WatchService;
use crate::watch::WatchHub;

/// Server settings.
#[derive(Clone, Debug, Default)]
pub struct ServerOptions {
    /// Interval of watch progress notifications in milliseconds; at least 100. `None` means 5 s.
    pub watch_progress_interval_ms: Option<u64>,
    /// The registry that `/metrics` exposes.
    pub registry: Registry,
    /// Forwards requests to the new primary after a switchover.
    pub proxy: SwitchoverProxy,
    /// The relays whose clients get a GOAWAY.
    pub departures: Departures,
    /// The clients that get one because they bypass a relay.
    pub bypasses: Bypasses,
    /// Whether clients may connect at all.
    pub lockdown: Lockdown,
    /// The limit on the concurrent calls of each HTTP/2 connection.
    pub max_concurrent_streams: Option<u32>,
    /// Whether the JSON gateway is off.
    pub without_gateway: bool,
}

/// A node's etcd-compatible server. Cheap to clone.
#[derive(Clone)]
pub struct EtcdServer {
    node: Node,
    hub: WatchHub,
    maintenance: MaintenanceService,
    diagnosis: DiagnosisService,
    options: ServerOptions,
    connections: ClientServer,
}

impl EtcdServer {
    /// Creates the server for `node`. `hub` must be the event sink of the same state.
    #[must_use]
    pub fn new(node: Node, hub: WatchHub, options: ServerOptions) -> Self {
        let mut connections = ClientServer::new(
            CloseSignals::default(),
            node.view().memory().clone(),
            options.max_concurrent_streams,
        );
        connections.signals.departures = options.departures.clone();
        connections.signals.bypasses = options.bypasses.clone();
        connections.signals.lockdown = options.lockdown.clone();
        connections.signals.guard = Some(Arc::clone(node.guard()));
        connections.view = Some(node.view().clone());
        let diagnosis = DiagnosisService::new(node.clone(), hub.clone(), connections.top.clone());
        Self {
            maintenance: MaintenanceService::new(node.clone()),
            diagnosis,
            node,
            hub,
            options,
            connections,
        }
    }

    /// Forwards requests to the new primary after a switchover.
    #[must_use]
    pub fn proxy(&self) -> &SwitchoverProxy {
        &self.options.proxy
    }

    /// Serves on all `endpoints` and the `ha_port` until `shutdown`, and returns once all connections
    /// are closed. Call it only once.
    ///
    /// # Errors
    /// If the registry already has a server's metrics, or the HA port cannot be opened.
    pub async fn serve(
        &self,
        endpoints: Vec<Endpoint>,
        ha_port: Option<HaPort>,
        shutdown: CancellationToken,
    ) -> Result<(), ServeError> {
        let node = &self.node;
        let options = &self.options;
        crate::watch::register_metrics(&self.hub, &options.registry)?;
        metrics::register(node, &options.registry)?;
        let memory = node.view().memory();
        memory.budget().register_metrics(&options.registry)?;
        let limits = MessageLimits::new(node.limits(), memory.clone());
        let guard = Arc::clone(node.guard());
        let gateway = || Gateway::new(guard, limits.clone());
        let conversions = Arc::new(Conversions {
            gateway: (!options.without_gateway).then(gateway),
            limits: limits.clone(),
        });
        let mut background = JoinSet::new();
        background.spawn(node.clone().run_leases());
        background.spawn(node.clone().run_auth());
        background.spawn(node.clone().run_declared_users());
        background.spawn(memory.clone().run_reclaimer());

        let role = node.replication().role();
        let (health, follow_role) = grpc_health(role.clone());
        background.spawn(follow_role);
        let checks = HealthChecks::new(node.clone(), role.clone());
        let http = HttpApi::new(Arc::new(checks), options.registry.clone())?;
        let mut ha = None;
        if let Some(port) = ha_port {
            let (forwarding, follow_role) = Forwarding::new(Arc::clone(&port.host), role);
            background.spawn(follow_role);
            let role = forwarding.steady_role().clone();
            let node = node.with_forwarding(forwarding);
            let (health, follow_role) = grpc_health(role.clone());
            background.spawn(follow_role);
            let http = http.with_health(Arc::new(HealthChecks::new(node.clone(), role)));
            let dispatch = self.dispatch(&node, &limits, health, http, SwitchoverProxy::default());
            ha = Some((port, node, dispatch));
        }
        let proxy = options.proxy.clone();
        let client_node = node.with_switchover(Arc::new(move || proxy.is_active()));
        let dispatch = self.dispatch(&client_node, &limits, health, http, options.proxy.clone());
        let measured = Measured::new(dispatch, &options.registry)?;
        let front = |services, traffic| Front {
            services,
            conversions: Arc::clone(&conversions),
            traffic,
        };

        let fallback = SharedFallback::default();
        let serving = endpoints.into_iter().map(|endpoint| {
            let front = front(measured.clone(), endpoint.traffic);
            let fallback = match endpoint.traffic {
                Traffic::All => Arc::clone(&fallback),
                _ => SharedFallback::default(),
            };
            self.connections
                .serve_with_fallback(endpoint, front, fallback, shutdown.clone())
        });
        let serving = async {
            futures::future::join_all(serving).await;
            Ok::<(), ServeError>(())
        };
        let serving_ha = async {
            let Some((port, node, dispatch)) = ha else {
                return Ok(());
            };
            let front = front(measured.with_service(dispatch), Traffic::All);
            port.serve(node, &self.connections, front, &fallback, shutdown.clone())
                .await
        };
        let result = futures::future::try_join(serving, serving_ha).await;
        background.shutdown().await;
        result.map(drop)
    }

    /// Closes all current connections after a grace period, and keeps accepting new ones. Call it
    /// when the node loses its role. The HA port is not affected.
    pub async fn close_all(&self) {
        self.connections.close_all().await;
    }

    fn dispatch<H>(
        &self,
        node: &Node,
        limits: &MessageLimits,
        health: HealthServer<H>,
        http: HttpApi,
        proxy: SwitchoverProxy,
    ) -> Dispatch<H> {
        let watch = WatchService::new(
            node.clone(),
            self.hub.clone(),
            self.options.watch_progress_interval_ms,
        );
        Dispatch(Arc::new(Servers {
            kv: KvServer::new(Traced(KvService::new(node.clone())))
                .max_decoding_message_size(limits.message_bytes())
                .max_encoding_message_size(usize::MAX),
            watch: Arc::new(watch),
            lease: LeaseServer::new(LeaseService::new(node.clone()))
                .max_encoding_message_size(usize::MAX),
            maintenance: MaintenanceServer::new(self.maintenance.with_node(node.clone()))
                .max_encoding_message_size(usize::MAX),
            cluster: ClusterServer::new(ClusterService::new(node.clone()))
                .max_decoding_message_size(CLUSTER_REQUEST_BYTES_MAX),
            auth: AuthServer::new(AuthService::new(node.clone()))
                .max_decoding_message_size(AUTH_REQUEST_BYTES_MAX),
            lock: LockServer::new(QueueService::new(node.clone(), self.hub.clone()))
                .max_decoding_message_size(limits.message_bytes()),
            election: ElectionServer::new(QueueService::new(node.clone(), self.hub.clone()))
                .max_decoding_message_size(limits.message_bytes()),
            observe: QueueService::new(node.clone(), self.hub.clone()),
            diagnosis: self.diagnosis.clone(),
            node: node.clone(),
            limits: limits.clone(),
            health,
            http: Arc::new(http),
            proxy,
        }))
    }
}
