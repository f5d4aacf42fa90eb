//! The health checks behind `/health`, `/livez`, `/readyz` and grpc.health.v1.

use std::time::Duration;

use standby_interface::RoleInfo;
use tokio::sync::watch;
use tonic::Request;
use tonic_health::ServingStatus;
use tonic_health::pb::health_server::{Health, HealthServer};

use crate::error::EtcdError;
use crate::limits::HEALTH_CHECK_MS;
use crate::pb::etcdserverpb::RangeRequest;
use crate::pb::etcdserverpb::kv_server::Kv as _;
use crate::services::guard::HealthCheck;
use crate::services::kv::KvService;
use crate::services::node::Node;

/// A kind of health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// The `CORRUPT` alarm is not active.
    DataCorruption,
    /// A serializable read succeeds.
    SerializableRead,
    /// A linearizable read succeeds, which needs proof of primacy.
    LinearizableRead,
    /// The node is the primary, or forwards to it.
    NonLearner,
}

impl Check {
    /// etcd's name of the check.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }
}

/// Runs health checks through the same KV service that clients use.
pub struct HealthChecks {
    node: Node,
    role: watch::Receiver<RoleInfo>,
}

/// The health information that the HTTP endpoints need.
#[tonic::async_trait]
pub trait HealthSource: Send + Sync + 'static {
    /// Runs one check. The error describes the failure.
    async fn check(&self, check: Check) -> Result<(), String>;

    /// Names of the active alarms.
    fn alarms(&self) -> Vec<&'static str>;

    /// Whether a live primary is known.
    fn knows_leader(&self) -> bool;
}

#[tonic::async_trait]
impl HealthSource for HealthChecks {
    async fn check(&self, check: Check) -> Result<(), String> {
        match check {
            Check::DataCorruption if self.alarms().contains(&"CORRUPT") => {
                Err("alarm activated: CORRUPT".to_owned())
            }
            Check::DataCorruption => Ok(()),
            Check::SerializableRead => self.read(true).await,
            Check::LinearizableRead => self.read(false).await,
            Check::NonLearner => match self.role.borrow().role {
                role if role.is_primary() || self.node.forwards() => Ok(()),
                _ => Err("not supported for learner".to_owned()),
            },
        }
    }

    fn alarms(&self) -> Vec<&'static str> {
        let alarms = self.node.alarms().into_iter();
        alarms.map(|alarm| alarm.alarm().as_str_name()).collect()
    }

    fn knows_leader(&self) -> bool {
        knows_leader(&self.role.borrow())
    }
}

impl HealthChecks {
    /// Creates the checks of `node`, which take its role from `role`.
    #[must_use]
    pub fn new(node: Node, role: watch::Receiver<RoleInfo>) -> Self {
        Self { node, role }
    }

    async fn read(&self, serializable: bool) -> Result<(), String> {
        let request = RangeRequest {
            key: bytes::Bytes::from_static(b"\0"),
            keys_only: true,
            limit: 1,
            serializable,
            ..RangeRequest::default()
        };
        let mut request = Request::new(request);
        request.extensions_mut().insert(HealthCheck);
        let limit = Duration::from_millis(HEALTH_CHECK_MS);
        let kv = KvService::new(self.node.clone());
        match tokio::time::timeout(limit, kv.range(request)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_) => Err(EtcdError::Timeout.to_string()),
        }
    }
}

/// Whether a live primary is known, so that the node is useful for more than status requests.
pub(crate) fn knows_leader(role: &RoleInfo) -> bool {
    role.primary.is_some() && role.primary_alive
}

/// Returns the grpc.health.v1 service and a task that updates it on role changes until the role
/// channel closes.
pub fn grpc_health(
    mut role: watch::Receiver<RoleInfo>,
) -> (HealthServer<impl Health>, impl Future<Output = ()> + Send) {
    let (reporter, server) = tonic_health::server::health_reporter();
    let follow = async move {
        loop {
            let serving = knows_leader(&role.borrow_and_update());
            let status = if serving {
                ServingStatus::Serving
            } else {
                ServingStatus::NotServing
            };
            reporter.set_service_status("", status).await;
            if role.changed().await.is_err() {
                return;
            }
        }
    };
    (server, follow)
}
