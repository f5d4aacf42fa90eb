//! The Maintenance service. Unsupported calls are rejected with a hint at the alternative.

use std::pin::Pin;
use std::time::Duration;

use futures::Stream;
use standby_interface::{Replication, ReplicationError};
use standby_store::engine::Reclaimed;
use tokio::time::sleep;
use tonic::{Request, Response, Status};

use super::kv::KvService;
use super::node::{Node, unsupported};
use crate::error::EtcdError;
use crate::http::{ETCD_CLUSTER_VERSION, ETCD_VERSION};
use crate::limits::LEASE_TICK_MS;
use crate::pb::etcdserverpb::alarm_request::AlarmAction;
use crate::pb::etcdserverpb::maintenance_server::Maintenance;
use crate::pb::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse,
    DowngradeInfo, DowngradeRequest, DowngradeResponse, HashKvRequest, HashKvResponse, HashRequest,
    HashResponse, MoveLeaderRequest, MoveLeaderResponse, SnapshotRequest, SnapshotResponse,
    StatusRequest, StatusResponse,
};
use crate::state::Outcome;

/// etcdserverpb.Maintenance
pub struct MaintenanceService<R> {
    node: Node<R>,
}

impl<R> Clone for MaintenanceService<R> {
    fn clone(&self) -> Self {
        Self {
            node: self.node.clone(),
        }
    }
}

impl<R: Replication<Outcome>> MaintenanceService<R> {
    /// Creates the service for `node`.
    pub fn new(node: Node<R>) -> Self {
        Self { node }
    }
}

impl<R: Replication<Outcome>> Node<R> {
    /// Whether writes are rejected for lack of space. This is etcd's NOSPACE alarm, except that it
    /// clears automatically.
    pub fn is_out_of_space(&self) -> bool {
        self.replication().status().disk_full || self.check_quota(1).is_err()
    }
}

type Blobs = Pin<Box<dyn Stream<Item = Result<SnapshotResponse, Status>> + Send>>;

#[tonic::async_trait]
impl<R: Replication<Outcome>> Maintenance for MaintenanceService<R> {
    type SnapshotStream = Blobs;

    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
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
        if self.node.is_out_of_space() {
            errors.push(format!("memberID:{} alarm:NOSPACE ", header.member_id));
        }
        let size = i64::try_from(view.disk_bytes()).unwrap_or(i64::MAX);
        let quota = self
            .node
            .quota_bytes()
            .map_or(0, |b| i64::try_from(b).unwrap_or(i64::MAX));
        Ok(Response::new(StatusResponse {
            header: Some(header),
            version: ETCD_VERSION.to_owned(),
            db_size: size,
            leader,
            raft_index: status.last.index.0,
            raft_term: role.epoch.0,
            raft_applied_index: view.applied().index.0,
            errors,
            db_size_in_use: size,
            is_learner: !role.role.is_primary(),
            storage_version: ETCD_CLUSTER_VERSION.to_owned(),
            db_size_quota: quota,
            downgrade_info: Some(DowngradeInfo::default()),
        }))
    }

    /// Lists this node's alarms. `etcdctl endpoint health` calls this.
    async fn alarm(
        &self,
        request: Request<AlarmRequest>,
    ) -> Result<Response<AlarmResponse>, Status> {
        let request = request.into_inner();
        // There is nothing to disarm, but etcd's NOSPACE recovery procedure does it, so it
        // succeeds.
        let is_query = match request.action() {
            AlarmAction::Get => true,
            AlarmAction::Deactivate => false,
            AlarmAction::Activate => {
                return Err(unsupported(
                    "Alarm ACTIVATE",
                    "NOSPACE is raised and cleared automatically",
                ));
            }
        };
        let header = self.node.current_header();
        let wanted = is_query && matches!(request.alarm(), AlarmType::None | AlarmType::Nospace);
        let alarms = (wanted && self.node.is_out_of_space()).then(|| AlarmMember {
            member_id: header.member_id,
            alarm: AlarmType::Nospace.into(),
        });
        Ok(Response::new(AlarmResponse {
            header: Some(header),
            alarms: alarms.into_iter().collect(),
        }))
    }

    /// Reclaims all dead space, however little. Compactions trigger this automatically when it is
    /// worthwhile.
    async fn defragment(
        &self,
        _: Request<DefragmentRequest>,
    ) -> Result<Response<DefragmentResponse>, Status> {
        // Finish the last compaction first: versions it has not deleted yet cannot be reclaimed.
        if self.node.check_primary().is_ok() {
            KvService::new(self.node.clone()).sweep().await?;
        }
        while self.node.view().is_sweeping() {
            sleep(Duration::from_millis(LEASE_TICK_MS)).await;
        }
        match self.node.view().reclaim().await? {
            Reclaimed::Done => Ok(Response::new(DefragmentResponse {
                header: Some(self.node.current_header()),
            })),
            Reclaimed::InsufficientSpace {
                needed_bytes,
                free_bytes,
            } => Err(Status::failed_precondition(format!(
                "standby: defragmenting rewrites the live data, which needs {needed_bytes} bytes \
                 of disk space, but only {free_bytes} are available; use a larger volume"
            ))),
        }
    }

    async fn hash(&self, _: Request<HashRequest>) -> Result<Response<HashResponse>, Status> {
        Err(unsupported(
            "Hash",
            "compare nodes by their applied index in Status",
        ))
    }

    async fn hash_kv(&self, _: Request<HashKvRequest>) -> Result<Response<HashKvResponse>, Status> {
        Err(unsupported(
            "HashKV",
            "compare nodes by their applied index in Status",
        ))
    }

    async fn snapshot(
        &self,
        _: Request<SnapshotRequest>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        Err(unsupported(
            "Snapshot",
            "read all keys with a Range at one revision",
        ))
    }

    async fn move_leader(
        &self,
        request: Request<MoveLeaderRequest>,
    ) -> Result<Response<MoveLeaderResponse>, Status> {
        if self.node.check_primary().is_err() {
            return Err(EtcdError::NotLeader.into());
        }
        let target = request.into_inner().target_id;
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
        Ok(Response::new(MoveLeaderResponse { header: None }))
    }

    async fn downgrade(
        &self,
        _: Request<DowngradeRequest>,
    ) -> Result<Response<DowngradeResponse>, Status> {
        Err(unsupported(
            "Downgrade",
            "set the image in the StandbyCluster",
        ))
    }
}
