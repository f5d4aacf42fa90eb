//! The Maintenance service. Unsupported calls are rejected with a hint at the alternative.

mod snapshot;

use std::sync::Arc;
use std::time::Duration;

use standby_interface::{Limit, ReplicationError, rate_limited};
use standby_store::engine::Reclaimed;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tonic::{Request, Response, Status};

use super::guard::{Credentials, root_role};
use super::kv::KvService;
use super::node::{Node, unsupported};
use crate::auth::Access;
use crate::call::Call;
use crate::error::EtcdError;
use crate::http::{ETCD_CLUSTER_VERSION, ETCD_VERSION};
use crate::limits::{FULL_READ_WAIT_MS, FULL_READS_MAX, LEASE_TICK_MS};
use crate::pb::etcdserverpb::alarm_request::AlarmAction;
use crate::pb::etcdserverpb::downgrade_request::DowngradeAction;
use crate::pb::etcdserverpb::maintenance_server::Maintenance;
use crate::pb::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, DefragmentRequest, DefragmentResponse, DowngradeInfo,
    DowngradeRequest, DowngradeResponse, HashKvRequest, HashKvResponse, HashRequest, HashResponse,
    MoveLeaderRequest, MoveLeaderResponse, SnapshotRequest, StatusRequest, StatusResponse,
};
use crate::state::{Export, ReadView};

/// etcdserverpb.Maintenance
#[derive(Clone)]
pub struct MaintenanceService {
    node: Node,
    /// Limits the calls that read the whole state. Each takes a thread and pins the state's files.
    full_reads: Arc<Semaphore>,
}

impl MaintenanceService {
    /// Creates the service for `node`.
    pub fn new(node: Node) -> Self {
        let full_reads = Arc::new(Semaphore::new(FULL_READS_MAX));
        Self { node, full_reads }
    }

    /// The service for another port of the same node, within the same limits.
    pub(crate) fn with_node(&self, node: Node) -> Self {
        let full_reads = Arc::clone(&self.full_reads);
        Self { node, full_reads }
    }

    /// Runs `read`, which takes the whole state, on a thread of its own. Also returns its permit.
    async fn read_all<T: Send + 'static>(
        &self,
        read: impl FnOnce(&ReadView) -> Result<T, EtcdError> + Send + 'static,
    ) -> Result<(T, OwnedSemaphorePermit), EtcdError> {
        let limit = Duration::from_millis(FULL_READ_WAIT_MS);
        let permit = timeout(limit, Arc::clone(&self.full_reads).acquire_owned()).await;
        let Ok(Ok(permit)) = permit else {
            return Err(EtcdError::TooManyRequests(Limit::Maintenance));
        };
        let view = self.node.view().clone();
        // The thread holds the permit, because it outlives a canceled call.
        let result = spawn_blocking(move || Ok((read(&view)?, permit))).await;
        result.map_err(|_| EtcdError::Stopped)?
    }
}

/// An alarm as `Status` lists it, in the text format of protobuf.
fn alarm_text(alarm: &AlarmMember) -> String {
    let name = alarm.alarm().as_str_name();
    match alarm.member_id {
        0 => format!("alarm:{name} "),
        id => format!("memberID:{id} alarm:{name} "),
    }
}

#[tonic::async_trait]
impl Maintenance for MaintenanceService {
    type SnapshotStream = snapshot::Blobs;

    async fn status(
        &self,
        request: Request<StatusRequest>,
    ) -> Result<Response<StatusResponse>, Status> {
        let (caller, _) = self.node.require_user(request).await?;
        let role = self.node.role();
        let status = self.node.replication().status();
        let view = self.node.view();
        let header = self.node.current_header();
        let leader = role
            .primary
            .as_ref()
            .filter(|_| role.primary_alive)
            .map_or(0, |primary| self.node.member_id_of(&primary.name));
        let mut errors = Vec::new();
        if leader == 0 {
            errors.push(EtcdError::NoLeader.to_string());
        }
        errors.extend(self.node.alarms().iter().map(alarm_text));
        // As in etcd, sizes are never zero: tools divide by them, and JSON would omit them.
        let size = |bytes: u64| i64::try_from(bytes.max(1)).unwrap_or(i64::MAX);
        // A tenant's API server exports these figures, so it gets its own.
        let (disk_bytes, retained_bytes, quota) =
            match caller.and_then(|caller| self.node.tenant_figures(&caller.user)) {
                Some((used, quota)) => (used, used, Some(quota)),
                None => (
                    view.disk_bytes(),
                    view.retained_bytes(),
                    self.node.quota_bytes(),
                ),
            };
        Ok(Response::new(StatusResponse {
            header: Some(header),
            version: ETCD_VERSION.to_owned(),
            db_size: size(disk_bytes),
            leader,
            raft_index: status.last.index.0,
            raft_term: role.epoch.0,
            raft_applied_index: view.applied().index.0,
            errors,
            db_size_in_use: size(retained_bytes),
            is_learner: !role.role.is_primary() && !self.node.forwards(),
            storage_version: ETCD_CLUSTER_VERSION.to_owned(),
            db_size_quota: quota.map_or(0, size),
            downgrade_info: Some(DowngradeInfo::default()),
        }))
    }

    /// `etcdctl endpoint health` lists the alarms, so every node answers that from its own state.
    async fn alarm(
        &self,
        request: Request<AlarmRequest>,
    ) -> Result<Response<AlarmResponse>, Status> {
        let (who, request) = Credentials::split(request);
        let rule = |access: Access<'_>| match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Get) => access.identified(),
            _ => access.admin(),
        };
        if self.node.forwards() {
            self.node.barrier().await?;
        }
        let caller = self.node.authorize(&who, rule).await?;
        let alarms = self.node.alarm(request, caller).await?;
        let header = Some(self.node.current_header());
        Ok(Response::new(AlarmResponse { header, alarms }))
    }

    /// Reclaims all dead space, however little. Compactions trigger this automatically when it is
    /// worthwhile. It does not wait for listings, which may take minutes.
    async fn defragment(
        &self,
        request: Request<DefragmentRequest>,
    ) -> Result<Response<DefragmentResponse>, Status> {
        self.node.require_admin(request).await?;
        // Finish the last compaction first: versions it has not deleted yet cannot be reclaimed.
        if self.node.check_primary().is_ok() {
            KvService::new(self.node.clone()).sweep().await?;
        }
        while self.node.view().is_sweeping() {
            if self.node.view().sweep_awaits_listings() {
                rate_limited!(tracing::warn!(
                    "defragmenting without the versions of the last compaction, because a client is \
                     still reading a listing; they are deleted when it ends"
                ));
                break;
            }
            sleep(Duration::from_millis(LEASE_TICK_MS)).await;
        }
        match self.node.view().reclaim().await? {
            Reclaimed::Done => Ok(Response::new(DefragmentResponse { header: None })),
            Reclaimed::InsufficientSpace {
                needed_bytes,
                free_bytes,
            } => Err(Status::failed_precondition(format!(
                "standby: defragmenting copies live data, which needs {needed_bytes} bytes \
                 of disk space, but only {free_bytes} are available; use a larger volume"
            ))),
        }
    }

    /// etcd's hash covers its members too, so this one is comparable only between Standby's nodes.
    async fn hash(&self, request: Request<HashRequest>) -> Result<Response<HashResponse>, Status> {
        self.node.require_admin(request).await?;
        let read = self.read_all(|view| {
            let image = view.image()?;
            Ok((image.digest()?, image.revision()))
        });
        let ((digest, revision), _) = read.await?;
        Ok(Response::new(HashResponse {
            header: Some(self.node.header(revision)),
            hash: u32::try_from(digest >> 32).expect("half of 64 bits fits in 32"),
        }))
    }

    async fn hash_kv(
        &self,
        request: Request<HashKvRequest>,
    ) -> Result<Response<HashKvResponse>, Status> {
        let revision = self.node.require_admin(request).await?.revision;
        let (mut response, _) = self.read_all(move |view| view.hash_kv(revision)).await?;
        self.node.complete(&mut response.header);
        Ok(Response::new(response))
    }

    /// As in etcd, any node serves its own state, without proof that it is current.
    async fn snapshot(
        &self,
        request: Request<SnapshotRequest>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        let (who, _) = Credentials::split(request);
        self.node.authorize(&who, root_role).await?;
        let (export, permit) = self.read_all(|view| Export::measure(view.image()?)).await?;
        // A new replica may have received the users, and the data, in between.
        self.node.guard().check(&who, root_role)?;
        if let Some(trace) = Call::trace_of(who.extensions()) {
            trace.log_snapshot();
        }
        Ok(Response::new(snapshot::stream(export, permit)))
    }

    async fn move_leader(
        &self,
        request: Request<MoveLeaderRequest>,
    ) -> Result<Response<MoveLeaderResponse>, Status> {
        let target = self.node.require_admin(request).await?.target_id;
        if !self.node.role().role.is_primary() {
            return Err(EtcdError::NotLeader.into());
        }
        let members = self.node.replication().status().members;
        let target = members
            .into_iter()
            .find(|info| self.node.member_id_of(&info.name) == target)
            .ok_or(EtcdError::BadLeaderTransferee)?;
        let moved = self.node.replication().move_primary(target.name).await;
        moved.map_err(|refusal| match refusal {
            ReplicationError::Timeout { .. } => EtcdError::TimeoutLeaderTransfer,
            ReplicationError::NotPrimary => EtcdError::NotLeader,
            other => other.into(),
        })?;
        if self.node.forwards() {
            // Clients expect the target to be the leader by now. The move has happened either way.
            let _ = self.node.barrier().await;
        }
        Ok(Response::new(MoveLeaderResponse { header: None }))
    }

    /// No etcd version is a valid target, so no downgrade is ever in progress.
    async fn downgrade(
        &self,
        request: Request<DowngradeRequest>,
    ) -> Result<Response<DowngradeResponse>, Status> {
        let request = self.node.require_admin(request).await?;
        Err(match request.action() {
            DowngradeAction::Validate => {
                Status::invalid_argument("etcdserver: invalid downgrade target version")
            }
            DowngradeAction::Cancel => {
                Status::failed_precondition("etcdserver: no inflight downgrade job")
            }
            DowngradeAction::Enable => {
                unsupported("Downgrade", "set the image in the StandbyCluster")
            }
        })
    }
}
