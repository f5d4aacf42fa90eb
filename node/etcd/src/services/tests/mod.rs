//! Tests of the services on a single node with fake replication.

mod alarms;
mod auth;
mod compaction;
mod declared_users;
mod kv;
mod lease;
mod memory;
mod nesting;
mod node;
mod space;
mod tenant_quota;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use standby_core::{ClusterId, Entry, Epoch, Index, Micros, NewHistory, NodeId, Position};
use standby_interface::{
    MemberInfo, Replication, ReplicationError, ReplicationFuture, Role, RoleInfo, StateMachine,
    StatusInfo,
};
use tokio::sync::{Semaphore, watch};
use tokio_stream::StreamExt;
use tonic::{Code, Request, Status};

use super::cluster::ClusterService;
use super::kv::KvService;
use super::lease::LeaseService;
use super::maintenance::MaintenanceService;
use super::node::{Clock, Node, NodeParts, RequestLimits, member_id};
use crate::auth::AuthOptions;
use crate::limits::{LEASE_PROMOTION_GRACE_MS, MAX_REQUEST_BYTES, MAX_TXN_OPS};
use crate::pb::etcdserverpb::cluster_server::Cluster;
use crate::pb::etcdserverpb::kv_server::Kv;
use crate::pb::etcdserverpb::lease_server::Lease;
use crate::pb::etcdserverpb::maintenance_server::Maintenance;
use crate::pb::etcdserverpb::request_op::Request as Op;
use crate::pb::etcdserverpb::{
    CompactionRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest,
    LeaseTimeToLiveRequest, MemberAddRequest, MemberListRequest, MoveLeaderRequest, PutRequest,
    RangeRequest, StatusRequest, TxnRequest,
};
use crate::state::Outcome;
use crate::state::tests::{Machine, bytes, delete, op, put, range};

#[derive(Default)]
struct ManualClock(AtomicU64);

impl Clock for ManualClock {
    fn now(&self) -> Micros {
        Micros(self.0.load(Ordering::Relaxed))
    }
}

/// Single-node replication whose role and failures the test controls.
struct FakeReplication {
    machine: Mutex<Machine>,
    role: watch::Sender<RoleInfo>,
    failure: Mutex<Option<ReplicationError>>,
    barriers: AtomicU64,
    /// Each proposal needs a permit. A test can take them all to block writes.
    permits: Semaphore,
    /// The targets of `move_primary` calls.
    moves: Mutex<Vec<String>>,
}

/// Number of proposal permits.
const PERMITS: usize = 1_000;

fn node_id() -> NodeId {
    NodeId::new("db-1", "00ff")
}

impl FakeReplication {
    /// Clears an injected failure that is due to this node's role, as forwarding to the primary
    /// would.
    fn reach_primary(&self) {
        use ReplicationError::{NotPrimary, RoleLost};
        let mut failure = self.failure.lock();
        failure.take_if(|error| matches!(error, NotPrimary | RoleLost));
    }

    fn check(&self) -> Result<(), ReplicationError> {
        self.failure.lock().clone().map_or(Ok(()), Err)
    }
}

impl Replication<Outcome> for FakeReplication {
    fn propose(
        &self,
        payload: Bytes,
        frees_space: bool,
    ) -> ReplicationFuture<'_, (Position, Outcome)> {
        Box::pin(async move {
            match self.check() {
                Err(ReplicationError::DiskFull { .. }) if frees_space => {}
                other => other?,
            }
            let _permit = self
                .permits
                .acquire()
                .await
                .expect("the semaphore is never closed");
            let epoch = self.role.borrow().epoch;
            let mut machine = self.machine.lock();
            let index = Index(machine.state.applied().index.0 + 1);
            let position = Position::new(epoch, index);
            let outcomes = machine.state.apply(&[Entry::data(position, payload)]);
            Ok((
                position,
                outcomes
                    .expect("the in-memory engine does not fail")
                    .remove(0),
            ))
        })
    }

    fn read_barrier(&self) -> ReplicationFuture<'_, ()> {
        self.barriers.fetch_add(1, Ordering::Relaxed);
        Box::pin(async move {
            match self.check() {
                Err(ReplicationError::DiskFull { .. }) => Ok(()),
                other => other,
            }
        })
    }

    fn propose_anywhere(
        &self,
        payload: Bytes,
        frees_space: bool,
    ) -> ReplicationFuture<'_, (Position, Outcome)> {
        self.reach_primary();
        self.propose(payload, frees_space)
    }

    fn read_barrier_anywhere(&self) -> ReplicationFuture<'_, ()> {
        self.reach_primary();
        self.read_barrier()
    }

    fn move_primary(&self, name: String) -> ReplicationFuture<'_, ()> {
        self.moves.lock().push(name);
        Box::pin(async move { self.check() })
    }

    fn role(&self) -> watch::Receiver<RoleInfo> {
        self.role.subscribe()
    }

    fn status(&self) -> StatusInfo {
        let applied = self.machine.lock().state.applied();
        let member = |name: &str, primary: bool| MemberInfo {
            name: name.to_owned(),
            primary,
            synchronous: !primary,
            ha_url: String::new(),
            peer_url: String::new(),
            client_url: format!("https://{name}:2379"),
        };
        StatusInfo {
            cluster_id: ClusterId("c".to_owned()),
            node: node_id(),
            last: applied,
            commit: applied,
            members: vec![member("db-1", true), member("db-2", false)],
            disk_full: false,
        }
    }
}

struct Fixture {
    replication: Arc<FakeReplication>,
    clock: Arc<ManualClock>,
    node: Node,
}

impl Fixture {
    fn with_quota(quota_backend_bytes: Option<u64>) -> Self {
        Self::on(Machine::new(), quota_backend_bytes)
    }

    fn on(machine: Machine, quota_backend_bytes: Option<u64>) -> Self {
        let view = machine.state.view();
        let role = RoleInfo {
            role: Role::Primary,
            epoch: Epoch(5),
            primary: Some(node_id()),
            primary_alive: true,
        };
        let replication = Arc::new(FakeReplication {
            machine: Mutex::new(machine),
            role: watch::Sender::new(role),
            failure: Mutex::new(None),
            barriers: AtomicU64::new(0),
            permits: Semaphore::new(PERMITS),
            moves: Mutex::default(),
        });
        let clock = Arc::new(ManualClock::default());
        let parts = NodeParts {
            replication: Arc::<FakeReplication>::clone(&replication),
            view,
            quota_backend_bytes,
            clock: Arc::<ManualClock>::clone(&clock),
        };
        let node = Node::new(parts, RequestLimits::default(), &AuthOptions::default());
        Self {
            replication,
            clock,
            node,
        }
    }

    fn new() -> Self {
        Self::with_quota(None)
    }

    fn set_role(&self, role: Role) {
        self.replication.role.send_modify(|info| info.role = role);
    }

    fn fail_with(&self, failure: ReplicationError) {
        *self.replication.failure.lock() = Some(failure);
    }

    /// Advances time with the process running, so that it proves its primacy if it can.
    fn advance(&self, seconds: u64) {
        for _ in 0..seconds {
            self.pause(1);
            if self.replication.check().is_ok() {
                self.node
                    .lessor()
                    .record_proof(self.node.view(), self.node.now());
            }
        }
    }

    fn pause(&self, seconds: u64) {
        self.clock
            .0
            .fetch_add(seconds * 1_000_000, Ordering::Relaxed);
    }

    fn kv(&self) -> KvService {
        KvService::new(self.node.clone())
    }

    fn lease(&self) -> LeaseService {
        LeaseService::new(self.node.clone())
    }

    async fn put(&self, request: PutRequest) -> Result<i64, Status> {
        let response = self.kv().put(Request::new(request)).await?;
        Ok(response
            .into_inner()
            .header
            .expect("every response has a header")
            .revision)
    }

    async fn txn(&self, request: TxnRequest) -> Result<(), Status> {
        self.kv().txn(Request::new(request)).await.map(|_| ())
    }

    async fn grant(&self, id: i64, ttl: i64) -> Result<i64, Status> {
        let request = LeaseGrantRequest { id, ttl };
        Ok(self
            .lease()
            .lease_grant(Request::new(request))
            .await?
            .into_inner()
            .ttl)
    }

    async fn keep_alive(&self, id: i64) -> i64 {
        self.node
            .keep_alive(&LeaseKeepAliveRequest { id })
            .await
            .unwrap()
            .ttl
    }
}

fn rejection<T: std::fmt::Debug>(response: Result<T, Status>) -> (Code, String) {
    let status = response.expect_err("the request is rejected");
    (status.code(), status.message().to_owned())
}
