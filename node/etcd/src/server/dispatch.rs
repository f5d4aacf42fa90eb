//! Routes requests to services by path, without a general router on the hot path.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::{Request, Response, header};
use tonic::Status;
use tonic::body::Body;
use tonic_health::pb::health_server::{Health, HealthServer};
use tower::Service;

use super::auth::AuthHandler;
use super::boxed::ResponseFuture;
use super::concurrency::ConcurrencyServices;
use super::diagnosis::DiagnosisHandler;
use super::request_size::{Limited, MessageLimits};
use super::switchover::SwitchoverProxy;
use super::watch::WatchHandler;
use crate::call::read_ahead;
use crate::http::HttpApi;
use crate::limits::CLUSTER_REQUEST_BYTES_MAX;
use crate::pb::etcdserverpb::cluster_server::{Cluster, ClusterServer};
use crate::pb::etcdserverpb::kv_server::{Kv, KvServer};
use crate::pb::etcdserverpb::lease_server::{Lease, LeaseServer};
use crate::pb::etcdserverpb::maintenance_server::{Maintenance, MaintenanceServer};

/// The services of the client port.
pub struct GrpcServices<K, L, M, C> {
    /// etcdserverpb.KV
    pub kv: K,
    /// etcdserverpb.Watch
    pub watch: WatchHandler,
    /// etcdserverpb.Lease
    pub lease: L,
    /// etcdserverpb.Maintenance
    pub maintenance: M,
    /// etcdserverpb.Cluster
    pub cluster: C,
    /// etcdserverpb.Auth
    pub auth: AuthHandler,
    /// v3lockpb.Lock and v3electionpb.Election
    pub concurrency: ConcurrencyServices,
    /// The HTTP endpoints of `usage` and `top`.
    pub diagnosis: DiagnosisHandler,
    /// The limits on the messages of the KV service.
    pub limits: MessageLimits,
}

/// Routes each request to its service. Cheap to clone.
pub struct Dispatch<K, L, M, C, H> {
    servers: Arc<Servers<K, L, M, C, H>>,
}

struct Servers<K, L, M, C, H> {
    kv: KvServer<K>,
    watch: WatchHandler,
    lease: LeaseServer<L>,
    maintenance: MaintenanceServer<M>,
    cluster: ClusterServer<C>,
    auth: AuthHandler,
    concurrency: ConcurrencyServices,
    diagnosis: DiagnosisHandler,
    limits: MessageLimits,
    health: HealthServer<H>,
    http: Arc<HttpApi>,
    proxy: SwitchoverProxy,
}

impl<K: Kv, L: Lease, M: Maintenance, C: Cluster, H: Health> Dispatch<K, L, M, C, H> {
    /// Creates a dispatcher for the given services.
    #[must_use]
    pub fn new(
        services: GrpcServices<K, L, M, C>,
        health: HealthServer<H>,
        http: HttpApi,
        proxy: SwitchoverProxy,
    ) -> Self {
        let servers = Servers {
            kv: KvServer::new(services.kv)
                .max_decoding_message_size(services.limits.message_bytes())
                .max_encoding_message_size(usize::MAX),
            watch: services.watch,
            lease: LeaseServer::new(services.lease).max_encoding_message_size(usize::MAX),
            maintenance: MaintenanceServer::new(services.maintenance)
                .max_encoding_message_size(usize::MAX),
            cluster: ClusterServer::new(services.cluster)
                .max_decoding_message_size(CLUSTER_REQUEST_BYTES_MAX),
            auth: services.auth,
            concurrency: services.concurrency,
            diagnosis: services.diagnosis,
            limits: services.limits,
            health,
            http: Arc::new(http),
            proxy,
        };
        Self {
            servers: Arc::new(servers),
        }
    }
}

impl<K, L, M, C, H> Clone for Dispatch<K, L, M, C, H> {
    fn clone(&self) -> Self {
        Self {
            servers: Arc::clone(&self.servers),
        }
    }
}

impl<K: Kv, L: Lease, M: Maintenance, C: Cluster, H: Health> Service<Request<Body>>
    for Dispatch<K, L, M, C, H>
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> ResponseFuture {
        let servers = &self.servers;
        if !servers.proxy.is_active() || !belongs_to_primary(&request) {
            return servers.handle(request);
        }
        let servers = Arc::clone(servers);
        Box::pin(async move {
            match servers.proxy.forward(request).await {
                Ok(response) => Ok(response),
                Err(request) => servers.handle(request).await,
            }
        })
    }
}

impl<K: Kv, L: Lease, M: Maintenance, C: Cluster, H: Health> Servers<K, L, M, C, H> {
    fn handle(&self, request: Request<Body>) -> ResponseFuture {
        // Cloning a server only increments a reference count.
        let path = request.uri().path();
        let service = path
            .get(1..)
            .and_then(|path| path.split_once('/'))
            .map(|(name, _)| name);
        let charge = |request: &Request<Body>| self.limits.account(request.extensions()).request();
        let streamed = |request: Request<Body>| {
            let memory = charge(&request);
            request.map(|body| read_ahead(body, memory))
        };
        let single = |request: Request<Body>| {
            let memory = charge(&request);
            request.map(|body| Body::new(Limited::by_memory(body, memory)))
        };
        match service {
            Some("etcdserverpb.KV") => {
                let is_txn = path.ends_with("/Txn");
                let memory = charge(&request);
                let request = request.map(|body| self.limits.apply(body, memory, is_txn));
                self.kv.clone().call(request)
            }
            Some("etcdserverpb.Watch") => (self.watch.0)(streamed(request)),
            Some("etcdserverpb.Lease") if path.ends_with("/LeaseKeepAlive") => {
                self.lease.clone().call(streamed(request))
            }
            Some("etcdserverpb.Lease") => self.lease.clone().call(single(request)),
            Some("etcdserverpb.Maintenance") => self.maintenance.clone().call(single(request)),
            Some("etcdserverpb.Cluster") => self.cluster.clone().call(single(request)),
            Some("v3lockpb.Lock") => (self.concurrency.lock)(single(request)),
            Some("v3electionpb.Election") => (self.concurrency.election)(single(request)),
            Some("grpc.health.v1.Health") => self.health.clone().call(single(request)),
            Some("etcdserverpb.Auth") => (self.auth.0)(single(request)),
            Some("standby") => (self.diagnosis.0)(request),
            _ if is_grpc(&request) => {
                let message = format!("{path} is not served by this version of Standby");
                Box::pin(async move { Ok(Status::unimplemented(message).into_http()) })
            }
            _ => {
                let http = Arc::clone(&self.http);
                let request = request.map(drop);
                Box::pin(async move { Ok(http.handle(&request).await) })
            }
        }
    }
}

/// Whether the request should be forwarded to the primary. This includes serializable reads,
/// because request bodies are not parsed here. Watches stay local.
fn belongs_to_primary(request: &Request<Body>) -> bool {
    let path = request.uri().path();
    let services = [
        "/etcdserverpb.KV/",
        "/etcdserverpb.Lease/",
        "/etcdserverpb.Auth/",
        "/v3lockpb.Lock/",
        "/v3electionpb.Election/",
    ];
    services.iter().any(|service| path.starts_with(service))
}

pub(super) fn is_grpc(request: &Request<Body>) -> bool {
    let content = request.headers().get(header::CONTENT_TYPE);
    content.is_some_and(|content| content.as_bytes().starts_with(b"application/grpc"))
}
