//! The KV service: validates requests, then logs writes or reads from the state.

mod reads;
mod traced;

use prost::Message;
use standby_core::Position;
use tokio::sync::OwnedSemaphorePermit;
use tonic::{Request, Response, Status};

use super::guard::{Credentials, api_server, root_role};
use super::node::{Node, outcome_mismatch};
use super::{ignore_value, tenant_quota, validate};
use crate::auth::{Access, Permission};
use crate::call::{Call, Effort, Reserved};
use crate::command;
use crate::error::EtcdError;
use crate::limits::SWEEP_ENTRIES_MAX;
use crate::pb::etcdserverpb::kv_server::Kv;
use crate::pb::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, RangeStreamResponse, TxnRequest, TxnResponse,
};
use crate::state::counters;
use crate::state::{
    Outcome, deleted_range, has_revision_filters, is_key_order, is_read_only, is_serializable,
    replaced_range,
};

use reads::Delivery;
pub(crate) use traced::Traced;

/// etcdserverpb.KV
pub struct KvService {
    node: Node,
}

impl KvService {
    /// Creates the service for `node`.
    pub fn new(node: Node) -> Self {
        Self { node }
    }

    /// Waits until a read may be served. A linearizable read needs proof of primacy. A serializable
    /// read is served by any node that has applied an entry; otherwise the store would falsely look
    /// empty. Even a new cluster has the entry that opens its first epoch.
    async fn await_readable(&self, serializable: bool) -> Result<(), EtcdError> {
        if serializable {
            let is_empty = self.node.view().applied() == Position::START;
            return if is_empty {
                Err(EtcdError::NotApplied)
            } else {
                Ok(())
            };
        }
        self.node.check_reaches_primary()?;
        self.node.barrier().await?;
        self.node.check_not_mirroring()
    }

    fn call(&self, who: &Credentials) -> Call {
        Call::of(who.extensions(), self.node.view().memory())
    }

    async fn read_range(
        &self,
        who: &Credentials,
        request: &RangeRequest,
        delivery: Delivery,
    ) -> Result<Response<RangeResponse>, Status> {
        let rule =
            |access: Access<'_>| access.range(Permission::Read, &request.key, &request.range_end);
        self.node.authorize(who, rule).await?;
        self.await_readable(request.serializable).await?;
        let header = |revision| self.node.header(revision);
        let response =
            reads::range(&self.call(who), self.node.view(), request, delivery, header).await?;
        self.node.guard().check(who, rule)?;
        Ok(response)
    }

    /// Reserves the memory for a write that returns the previous versions in `range`.
    async fn reserve_previous(
        &self,
        who: &Credentials,
        range: &RangeRequest,
    ) -> Result<Returning, EtcdError> {
        let call = self.call(who);
        let view = self.node.view();
        let read = |memory: &mut _| view.range_within(range, memory).map(drop);
        let effort = Effort::of_range(&range.range_end);
        let memory = reads::reserve_for_write(&call, view, effort, read).await?;
        Ok(Returning { call, memory })
    }

    /// Logs sweep entries until the compaction's deletions are done, or wait only for listings. As in
    /// etcd, a reader keeps its data and does not delay a compaction's response.
    pub(super) async fn sweep(&self) -> Result<(), EtcdError> {
        for _ in 0..SWEEP_ENTRIES_MAX {
            if !self.node.view().is_sweeping() || self.node.view().sweep_awaits_listings() {
                return Ok(());
            }
            self.node.write(command::sweep()).await?;
        }
        Err(EtcdError::Timeout)
    }
}

/// A write that returns values, and the memory that it has reserved for them.
struct Returning {
    call: Call,
    memory: Option<OwnedSemaphorePermit>,
}

/// Responds to a write. The values that it returns may have grown since it reserved for them.
async fn respond<M: Message>(returning: Option<Returning>, response: M) -> Response<M> {
    let Some(Returning { call, memory }) = returning else {
        return Response::new(response);
    };
    let reserved = call.reserve(response.encoded_len()).await;
    drop(memory);
    Reserved::attach(Response::new(response), reserved)
}

#[tonic::async_trait]
impl Kv for KvService {
    /// A small range is one message. For a large one, that is the outline of its listing.
    type RangeStreamStream = tokio_stream::Once<Result<RangeStreamResponse, Status>>;

    async fn range(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<RangeResponse>, Status> {
        self.node.check_leader(request.metadata())?;
        let (who, request) = Credentials::split(request);
        if !request.serializable {
            self.node.check_reaches_primary()?;
        }
        validate::range(&request)?;
        counters::RANGES.inc();
        self.read_range(&who, &request, Delivery::OneMessage).await
    }

    async fn range_stream(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        self.node.check_leader(request.metadata())?;
        let (who, request) = Credentials::split(request);
        self.node.check_reaches_primary()?;
        validate::range(&request)?;
        counters::RANGES.inc();
        if !is_key_order(&request) {
            let text = "RangeStream does not support custom sort orders";
            return Err(Status::unimplemented(text));
        }
        if has_revision_filters(&request) {
            return Err(Status::unimplemented(
                "RangeStream does not support revision filters",
            ));
        }
        let response = self.read_range(&who, &request, Delivery::Stream).await?;
        Ok(response.map(|range| {
            tokio_stream::once(Ok(RangeStreamResponse {
                range_response: Some(range),
            }))
        }))
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        self.node.check_leader(request.metadata())?;
        self.node.check_reaches_primary()?;
        let (who, mut request) = Credentials::split(request);
        validate::put(&request)?;
        // The keys of its lease are checked when it is applied.
        let rule = |access: Access<'_>| access.put(&request, &|_| None);
        let caller = self.node.authorize_write(&who, rule).await?;
        // A follower may not have applied the value that is to be kept.
        if request.ignore_value && self.node.may_forward() {
            self.node.barrier().await?;
        }
        ignore_value::pad_put(self.node.view(), &mut request)?;
        let puts = || vec![request.clone()];
        let cost_bytes = validate::put_cost(&request);
        let _admitted = self
            .node
            .admit(who.extensions(), caller.as_ref(), cost_bytes, puts)
            .await?;
        let mut returning = None;
        if request.prev_kv {
            let range = replaced_range(&request);
            returning = Some(self.reserve_previous(&who, &range).await?);
        }
        match self.node.write_as(request.into(), caller).await? {
            Outcome::Put(response) => {
                let mut response = response?;
                self.node.complete(&mut response.header);
                Ok(respond(returning, response).await)
            }
            other => Err(outcome_mismatch(&other)),
        }
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        self.node.check_leader(request.metadata())?;
        self.node.check_reaches_primary()?;
        let (who, request) = Credentials::split(request);
        validate::delete_range(&request)?;
        let rule = |access: Access<'_>| access.delete(&request);
        let caller = self.node.authorize_write(&who, rule).await?;
        let mut returning = None;
        if request.prev_kv {
            let range = deleted_range(&request);
            returning = Some(self.reserve_previous(&who, &range).await?);
        }
        match self.node.write_as(request.into(), caller).await? {
            Outcome::DeleteRange(response) => {
                let mut response = response?;
                self.node.complete(&mut response.header);
                Ok(respond(returning, response).await)
            }
            other => Err(outcome_mismatch(&other)),
        }
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        self.node.check_leader(request.metadata())?;
        self.node.check_reaches_primary()?;
        let (who, mut request) = Credentials::split(request);
        let limits = self.node.limits();
        validate::txn(&request, limits.txn_ops)?;
        counters::TRANSACTIONS.inc();
        let rule = |access: Access<'_>| access.txn(&request, &|_| None);
        let caller = if is_read_only(&request) {
            self.node.authorize(&who, rule).await?
        } else {
            self.node.authorize_write(&who, rule).await?
        };
        let mut pad = || ignore_value::pad_txn(self.node.view(), &mut request, limits.bytes);
        // A follower may not have applied the values that are to be kept.
        if pad()? > 0 && self.node.may_forward() {
            self.node.barrier().await?;
            pad()?;
        }
        let view = self.node.view();
        let puts = || tenant_quota::puts_of(&request);
        let cost_bytes = validate::txn_cost(&request);
        let _admitted = self
            .node
            .admit(who.extensions(), caller.as_ref(), cost_bytes, puts)
            .await?;
        if is_read_only(&request) {
            self.await_readable(is_serializable(&request)).await?;
            let header = |revision| self.node.header(revision);
            let response = reads::txn(&self.call(&who), view, &request, header).await?;
            let rule = |access: Access<'_>| access.txn(&request, &|_| None);
            self.node.guard().check(&who, rule)?;
            return Ok(response);
        }
        let mut returning = None;
        if let Some(effort) = reads::effort(&request) {
            let call = self.call(&who);
            let read = |memory: &mut _| view.try_txn(&request, memory);
            let memory = reads::reserve_for_write(&call, view, effort, read).await?;
            returning = Some(Returning { call, memory });
        }
        match self.node.write_as(request.into(), caller).await? {
            Outcome::Txn(response) => {
                let mut response = response?;
                self.node.complete(&mut response.header);
                Ok(respond(returning, response).await)
            }
            other => Err(outcome_mismatch(&other)),
        }
    }

    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        self.node.check_leader(request.metadata())?;
        self.node.check_reaches_primary()?;
        let (who, CompactionRequest { revision, physical }) = Credentials::split(request);
        // Without a caller the command counts as the node's own, so auth must really be off.
        self.node.barrier().await?;
        // A kube-apiserver compacts every five minutes. The history is everyone's, so the store's own
        // retention decides instead, and a refusal would only fill both logs.
        if let Ok(Some(_)) = self.node.guard().check(&who, api_server) {
            let header = Some(self.node.current_header());
            return Ok(Response::new(CompactionResponse { header }));
        }
        let caller = self.node.authorize_write(&who, root_role).await?;
        self.node.compact_as(revision, caller).await?;
        if physical && let Err(error) = self.sweep().await {
            // The compaction is committed. If the role was lost, the new primary finishes the
            // deletions, and the client must not retry.
            if self.node.check_primary().is_ok() {
                return Err(error.into());
            }
        }
        let header = Some(self.node.current_header());
        Ok(Response::new(CompactionResponse { header }))
    }
}
