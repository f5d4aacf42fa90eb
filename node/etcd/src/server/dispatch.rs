//! Routes requests to services by path, without a general router on the hot path.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use http::{Request, Response, header};
use tonic::Status;
use tonic::body::Body;
use tonic_health::pb::health_server::{Health, HealthServer};
use tower::Service;

use super::Peer;
use super::request_size::{Limited, MessageLimits};
use super::switchover::SwitchoverProxy;
use super::{observe, watch};
use crate::call::{Call, read_ahead};
use crate::http::{self as endpoints, HttpApi};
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
use crate::services::kv::{KvService, Traced};
use crate::services::lease::LeaseService;
use crate::services::maintenance::MaintenanceService;
use crate::services::node::Node;
use crate::services::queue::QueueService;
use crate::services::watch::WatchService;

type ResponseFuture = BoxFuture<'static, Result<Response<Body>, Infallible>>;

/// Routes each request to its service. Cheap to clone.
pub(super) struct Dispatch<H>(pub Arc<Servers<H>>);

/// The services of one port.
pub(super) struct Servers<H> {
    pub kv: KvServer<Traced<KvService>>,
    pub watch: Arc<WatchService>,
    pub lease: LeaseServer<LeaseService>,
    pub maintenance: MaintenanceServer<MaintenanceService>,
    pub cluster: ClusterServer<ClusterService>,
    pub auth: AuthServer<AuthService>,
    pub lock: LockServer<QueueService>,
    pub election: ElectionServer<QueueService>,
    pub observe: QueueService,
    /// The HTTP endpoints of `usage` and `top`.
    pub diagnosis: DiagnosisService,
    pub node: Node,
    /// The limits on the messages of the KV service.
    pub limits: MessageLimits,
    pub health: HealthServer<H>,
    pub http: Arc<HttpApi>,
    pub proxy: SwitchoverProxy,
}

impl<H> Clone for Dispatch<H> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<H: Health> Service<Request<Body>> for Dispatch<H> {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> ResponseFuture {
        let servers = &self.0;
        let guard = servers.node.guard();
        let peer = request.extensions().get::<Peer>();
        let Some(peer) = peer.filter(|peer| guard.admit(peer).is_err()).cloned() else {
            return servers.route(request);
        };
        let servers = Arc::clone(servers);
        Box::pin(async move {
            match servers.node.admit_certificate(&peer).await {
                Ok(()) => servers.route(request).await,
                Err(error) if is_grpc(&request) => Ok(Status::from(error).into_http()),
                Err(error) => Ok(endpoints::forbidden(&error)),
            }
        })
    }
}

impl<H: Health> Servers<H> {
    fn route(self: &Arc<Self>, request: Request<Body>) -> ResponseFuture {
        if !self.proxy.is_active() || !belongs_to_primary(&request) {
            return self.handle(request);
        }
        let servers = Arc::clone(self);
        Box::pin(async move {
            match servers.proxy.forward(request).await {
                Ok(response) => Ok(response),
                Err(request) => servers.handle(request).await,
            }
        })
    }

    fn handle(&self, request: Request<Body>) -> ResponseFuture {
        // Cloning a server only increments a reference count.
        let path = request.uri().path();
        let service = path
            .get(1..)
            .and_then(|path| path.split_once('/'))
            .map(|(name, _)| name);
        // Without a memory limit, no request is charged.
        let payer = |request: &Request<Body>| {
            self.limits.memory().limit()?;
            request.extensions().get::<Call>().cloned()
        };
        let streamed = |request: Request<Body>| match payer(&request) {
            Some(call) => request.map(|body| read_ahead(body, call.account())),
            None => request,
        };
        let single = |request: Request<Body>| {
            let call = payer(&request);
            request.map(|body| Body::new(Limited::by_memory(body, call)))
        };
        match service {
            Some("etcdserverpb.KV") => {
                let is_txn = path.ends_with("/Txn");
                let call = payer(&request);
                let request = request.map(|body| self.limits.apply(body, call, is_txn));
                self.kv.clone().call(request)
            }
            Some("etcdserverpb.Watch") => {
                let service = Arc::clone(&self.watch);
                let request = streamed(request);
                Box::pin(async move {
                    let opened = watch::open(&service, request).await;
                    Ok(opened.unwrap_or_else(Status::into_http))
                })
            }
            Some("etcdserverpb.Lease") if path.ends_with("/LeaseKeepAlive") => {
                self.lease.clone().call(streamed(request))
            }
            Some("etcdserverpb.Lease") => self.lease.clone().call(single(request)),
            Some("etcdserverpb.Maintenance") => self.maintenance.clone().call(single(request)),
            Some("etcdserverpb.Cluster") => self.cluster.clone().call(single(request)),
            Some("v3lockpb.Lock") => self.lock.clone().call(single(request)),
            Some("v3electionpb.Election") if path.ends_with("Election/Observe") => {
                let (service, bytes_max) = (self.observe.clone(), self.limits.message_bytes());
                let request = single(request);
                Box::pin(async move {
                    let opened = observe::open(&service, request, bytes_max).await;
                    Ok(opened.unwrap_or_else(Status::into_http))
                })
            }
            Some("v3electionpb.Election") => self.election.clone().call(single(request)),
            Some("grpc.health.v1.Health") => self.health.clone().call(single(request)),
            Some("etcdserverpb.Auth") => self.auth.clone().call(single(request)),
            Some("standby") => {
                let response = self.diagnosis.clone().handle(request.map(drop));
                Box::pin(async { Ok(response.await) })
            }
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
