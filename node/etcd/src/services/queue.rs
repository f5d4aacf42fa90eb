//! The queue behind locks and elections, as in etcd's `concurrency` package: each waiter has a key
//! `NAME/LEASE`, and the key that was created first is at the head.
//!
//! All reads and writes go through the KV and Lease services with the caller's identity, so their
//! permission checks apply. The watch hub only says when to read again.
//!
//! A call may wait for days. So it keeps no response meanwhile, but only copies of the keys that it needs.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use standby_interface::budget::Reservation;
use tokio::sync::oneshot;
use tonic::metadata::MetadataMap;
use tonic::{Code, Extensions, Request, Response, Status};

use super::kv::KvService;
use super::lease::LeaseService;
use super::node::Node;
use crate::call::Call;
use crate::error::EtcdError;
use crate::limits::{MEMORY_QUEUE_NAME_COPIES, QUEUE_LEASE_TTL_S, QUEUE_RECHECK_MS};
use crate::memory::Charge;
use crate::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::pb::etcdserverpb::kv_server::Kv as _;
use crate::pb::etcdserverpb::lease_server::Lease as _;
use crate::pb::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::pb::etcdserverpb::request_op::Request as Op;
use crate::pb::etcdserverpb::response_op::Response as OpResponse;
use crate::pb::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RangeResponse,
    RequestOp, ResponseHeader, TxnRequest, TxnResponse, WatchCreateRequest,
};
use crate::pb::mvccpb::KeyValue;
use crate::queues::Queues;
use crate::watch::{ItemKind, WatchHub};

/// Serves v3lockpb.Lock or v3electionpb.Election. Cheap to clone.
#[derive(Clone)]
pub(crate) struct QueueService {
    node: Node,
    hub: WatchHub,
    /// Runs the calls for one waiter's key one at a time.
    ///
    /// A client that times out retries with the same lease, and so the same key. The canceled call
    /// deletes that key, which must not happen after the retry has acquired the lock.
    calls: Arc<Queues<Vec<u8>>>,
}

impl QueueService {
    /// Creates the service for `node`. `hub` must be the event sink of the same state.
    pub(crate) fn new(node: Node, hub: WatchHub) -> Self {
        let calls = Arc::default();
        Self { node, hub, calls }
    }
}

/// The keys of one lock or election.
#[derive(Debug)]
pub(super) struct Queue {
    pub start: Bytes,
    pub end: Bytes,
    _memory: Option<Charge>,
}

impl Queue {
    fn key_of(&self, lease: i64) -> Bytes {
        let sign = if lease < 0 { "-" } else { "" };
        let suffix = format!("{sign}{:x}", lease.unsigned_abs());
        [&self.start[..], suffix.as_bytes()].concat().into()
    }

    /// The request for the key at the head.
    pub fn head(&self) -> RangeRequest {
        RangeRequest {
            key: self.start.clone(),
            range_end: self.end.clone(),
            limit: 1,
            sort_target: SortTarget::Create.into(),
            sort_order: SortOrder::Ascend.into(),
            ..RangeRequest::default()
        }
    }

    /// The request for the last key that was created at or before `revision`.
    fn last_until(&self, revision: i64) -> RangeRequest {
        RangeRequest {
            sort_order: SortOrder::Descend.into(),
            max_create_revision: revision,
            keys_only: true,
            ..self.head()
        }
    }
}

/// A waiter's key.
#[derive(Clone, Debug)]
pub(super) struct Ticket {
    pub key: Bytes,
    pub created: i64,
    pub lease: i64,
}

/// What a waiter asks for.
pub(super) struct Waiter {
    pub queue: Queue,
    pub lease: i64,
    /// The value of its key. With `None`, an existing key keeps its value.
    pub value: Option<Bytes>,
    /// The error if its key is deleted while it waits.
    pub lost: &'static str,
}

/// What a waiter found when it joined.
struct Joined {
    header: Option<ResponseHeader>,
    is_head: bool,
    /// Whether its key did not exist before.
    is_new: bool,
}

/// A ticket at the head of its queue, and a header of a revision at which it was.
pub(super) type Acquired = (Ticket, Option<ResponseHeader>);

/// Makes calls on behalf of the client of a Lock or Election request.
pub(super) struct Caller {
    service: QueueService,
    metadata: MetadataMap,
    extensions: Extensions,
}

/// etcd's Lock and Election services lose the codes of the errors that they pass on. The codes that
/// make a client retry, reconnect or log in again are kept here.
fn passed_on(status: Status) -> Status {
    match status.code() {
        Code::InvalidArgument | Code::NotFound | Code::PermissionDenied => {
            Status::unknown(status.message())
        }
        _ => status,
    }
}

impl Caller {
    /// Splits a request into its caller and its message.
    pub fn of<T>(service: &QueueService, request: Request<T>) -> (Self, T) {
        let (metadata, extensions, message) = request.into_parts();
        let caller = Self {
            service: service.clone(),
            metadata,
            extensions,
        };
        (caller, message)
    }

    fn request<T>(&self, message: T) -> Request<T> {
        Request::from_parts(self.metadata.clone(), self.extensions.clone(), message)
    }

    fn kv(&self) -> KvService {
        KvService::new(self.service.node.clone())
    }

    fn call(&self) -> Call {
        Call::of(&self.extensions, self.service.node.view().memory())
    }

    /// The queue called `name`, if the client has the memory for its keys.
    pub fn queue(&self, name: &[u8]) -> Result<Queue, EtcdError> {
        let bytes = MEMORY_QUEUE_NAME_COPIES * name.len() as u64;
        Ok(Queue {
            _memory: self.call().try_hold(bytes)?,
            start: [name, b"/"].concat().into(),
            // The byte after the slash.
            end: [name, b"0"].concat().into(),
        })
    }

    /// The response holds memory that other reads may need.
    pub async fn range(&self, request: RangeRequest) -> Result<Response<RangeResponse>, Status> {
        let response = self.kv().range(self.request(request)).await;
        response.map_err(passed_on)
    }

    /// Passes `memory` to the message that the call's stream is about to yield.
    pub fn hold_for_next_message(&self, memory: Reservation) {
        self.call().hold_for_next_message(memory);
    }

    pub async fn delete(&self, key: Bytes) -> Result<Option<ResponseHeader>, Status> {
        let response = self.kv().delete_range(self.request(deletion(key))).await;
        Ok(response.map_err(passed_on)?.into_inner().header)
    }

    /// Runs `success` if `key` has the create revision `created`, and otherwise `failure`.
    async fn if_created(
        &self,
        key: &Bytes,
        created: i64,
        success: Vec<Op>,
        failure: Vec<Op>,
    ) -> Result<TxnResponse, Status> {
        let compare = Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Create.into(),
            key: key.clone(),
            target_union: Some(TargetUnion::CreateRevision(created)),
            ..Compare::default()
        };
        let [success, failure] = [success, failure].map(|ops| {
            let ops = ops.into_iter().map(|op| RequestOp { request: Some(op) });
            ops.collect()
        });
        let request = TxnRequest {
            compare: vec![compare],
            success,
            failure,
        };
        let response = self.kv().txn(self.request(request)).await;
        Ok(response.map_err(passed_on)?.into_inner())
    }

    /// Sets the value of the ticket's key, unless that was deleted since.
    pub async fn update(&self, ticket: &Ticket, value: Bytes) -> Result<TxnResponse, Status> {
        let put = vec![put(&ticket.key, value, ticket.lease)];
        self.if_created(&ticket.key, ticket.created, put, Vec::new())
            .await
    }

    /// Deletes the ticket's key, unless that was deleted since.
    pub async fn leave(&self, ticket: &Ticket) -> Result<TxnResponse, Status> {
        let delete = vec![Op::RequestDeleteRange(deletion(ticket.key.clone()))];
        self.if_created(&ticket.key, ticket.created, delete, Vec::new())
            .await
    }

    /// Returns `lease`, or a new one if it is 0, as etcd does.
    pub async fn lease_or_new(&self, lease: i64) -> Result<i64, Status> {
        if lease != 0 {
            return Ok(lease);
        }
        let ttl = QUEUE_LEASE_TTL_S;
        let request = self.request(LeaseGrantRequest { id: 0, ttl });
        let leases = LeaseService::new(self.service.node.clone());
        let granted = leases.lease_grant(request).await.map_err(passed_on)?;
        Ok(granted.into_inner().id)
    }

    /// Joins the queue, and waits for the head. Dropping the future leaves the queue.
    pub async fn acquire(self, mut waiter: Waiter) -> Result<Acquired, Status> {
        waiter.lease = self.lease_or_new(waiter.lease).await?;
        let (mut sender, receiver) = oneshot::channel();
        // A task of its own, so that a canceled call cannot leave a key that blocks the others.
        tokio::spawn(async move {
            // A queue's name stays in memory after its last call, and a key may be large.
            let name = digest(&SHA256, &waiter.queue.key_of(waiter.lease));
            let name = name.as_ref().to_vec();
            let _exclusive = tokio::select! {
                exclusive = self.service.calls.reach_front(name, usize::MAX) => exclusive,
                () = sender.closed() => return,
            };
            self.serve(&waiter, sender).await;
        });
        receiver.await.map_err(|_| EtcdError::Stopped)?
    }

    async fn serve(&self, waiter: &Waiter, mut client: oneshot::Sender<Result<Acquired, Status>>) {
        let (ticket, joined) = match self.join(waiter).await {
            Ok(joined) => joined,
            Err(status) => {
                // Sending fails if the client has disconnected.
                let _ = client.send(Err(status));
                return;
            }
        };
        let header = if joined.is_head {
            Ok(joined.header)
        } else {
            tokio::select! {
                header = self.await_head(waiter, &ticket) => header,
                () = client.closed() => Err(Status::cancelled("the client has disconnected")),
            }
        };
        // The key stays through a change of primary, so that a retry keeps its place.
        let is_final = |status: &Status| {
            !matches!(status.code(), Code::Unavailable | Code::FailedPrecondition)
        };
        let has_failed = header.as_ref().is_err_and(is_final);
        let acquired = header.map(|header| (ticket.clone(), header));
        let is_undelivered = client.send(acquired).is_err();
        // An earlier call with the same lease may have returned the head to its client.
        let was_held = joined.is_head && !joined.is_new;
        if (has_failed || (is_undelivered && !was_held))
            && let Err(status) = self.leave(&ticket).await
        {
            tracing::debug!(%status, "cannot remove a waiter's key; its lease will");
        }
    }

    /// Creates the waiter's key unless it exists.
    async fn join(&self, waiter: &Waiter) -> Result<(Ticket, Joined), Status> {
        let lease = waiter.lease;
        let key = waiter.queue.key_of(lease);
        let value = waiter.value.clone().unwrap_or_default();
        let head = Op::RequestRange(RangeRequest {
            keys_only: true,
            ..waiter.queue.head()
        });
        let create = vec![put(&key, value.clone(), lease), head.clone()];
        let read = vec![Op::RequestRange(point(&key)), head];
        let response = self.if_created(&key, 0, create, read).await?;
        let existing = range_result(&response, 0);
        let created = existing.map_or(revision_of(response.header), |kv| kv.create_revision);
        let is_outdated = waiter.value.is_some() && existing.is_some_and(|kv| kv.value != value);
        let joined = Joined {
            header: response.header,
            is_head: range_result(&response, 1).is_some_and(|kv| kv.create_revision == created),
            is_new: response.succeeded,
        };
        drop(response);
        let ticket = Ticket {
            key,
            created,
            lease,
        };
        if is_outdated && !self.update(&ticket, value).await?.succeeded {
            return Err(Status::unknown(waiter.lost));
        }
        Ok((ticket, joined))
    }

    /// Waits until all earlier keys are deleted. Each waiter watches only its predecessor, so that a
    /// release wakes one of them.
    async fn await_head(
        &self,
        waiter: &Waiter,
        ticket: &Ticket,
    ) -> Result<Option<ResponseHeader>, Status> {
        loop {
            let earlier = self.range(waiter.queue.last_until(ticket.created - 1));
            let earlier = earlier.await?.into_inner();
            let after = revision_of(earlier.header);
            let Some(predecessor) = first_key(&earlier) else {
                break;
            };
            drop(earlier);
            self.await_change(&predecessor, &Bytes::new(), after)
                .await?;
        }
        let own = RangeRequest {
            keys_only: true,
            ..point(&ticket.key)
        };
        let own = self.range(own).await?.into_inner();
        match own.kvs.first() {
            Some(kv) if kv.create_revision == ticket.created => Ok(own.header),
            _ => Err(Status::unknown(waiter.lost)),
        }
    }

    /// Waits for a revision after `after` that may have changed a key of the range, and returns it.
    pub async fn await_change(
        &self,
        key: &Bytes,
        range_end: &Bytes,
        after: i64,
    ) -> Result<i64, Status> {
        let QueueService { node, hub, .. } = &self.service;
        // The caller and the watch each have a copy. The key may be another client's, and much longer than
        // the queue's name. A refusal would cost a waiter its place, so the reclaimer decides instead.
        let _memory = self.call().hold(2 * (key.len() + range_end.len()) as u64);
        loop {
            // Watch first, so that no change falls between the lookup and the wait.
            let watch = hub.open();
            watch.create(&WatchCreateRequest {
                key: key.clone(),
                range_end: range_end.clone(),
                ..WatchCreateRequest::default()
            });
            if let Some(ItemKind::Rejected(reason)) = watch.take().map(|item| item.kind) {
                return Err(Status::resource_exhausted(reason));
            }
            if let Some(revision) = node.view().next_change(key, range_end, after)? {
                return Ok(revision);
            }
            let mut role = node.replication().role();
            let demoted = role.wait_for(|info| !info.role.is_primary() && !node.forwards());
            tokio::select! {
                () = watch.woken() => {}
                _ = demoted => return Err(EtcdError::LeaderChanged.into()),
                () = tokio::time::sleep(Duration::from_millis(QUEUE_RECHECK_MS)) => {}
            }
        }
    }
}

pub(super) fn revision_of(header: Option<ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

/// A copy of the range's first key. The original shares its memory with the value.
pub(super) fn first_key(range: &RangeResponse) -> Option<Bytes> {
    Some(Bytes::copy_from_slice(&range.kvs.first()?.key))
}

/// The first key of the transaction's result number `at`, if that is a range.
fn range_result(response: &TxnResponse, at: usize) -> Option<&KeyValue> {
    match response.responses.get(at)?.response.as_ref()? {
        OpResponse::ResponseRange(range) => range.kvs.first(),
        _ => None,
    }
}

/// The request for one key. Without the sort target, a large record would become a
/// [listing](crate::listing), whose response is only an outline.
fn point(key: &Bytes) -> RangeRequest {
    RangeRequest {
        key: key.clone(),
        sort_target: SortTarget::Create.into(),
        ..RangeRequest::default()
    }
}

fn put(key: &Bytes, value: Bytes, lease: i64) -> Op {
    Op::RequestPut(PutRequest {
        key: key.clone(),
        value,
        lease,
        ..PutRequest::default()
    })
}

fn deletion(key: Bytes) -> DeleteRangeRequest {
    DeleteRangeRequest {
        key,
        ..DeleteRangeRequest::default()
    }
}
