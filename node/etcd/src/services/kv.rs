//! The KV service: validates requests, then logs writes or reads from the state.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use prost::Message;
use standby_core::Position;
use standby_interface::Replication;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::blocking::run_blocking;
use super::guard::{Credentials, root_role};
use super::node::{Node, outcome_mismatch};
use super::{ignore_value, validate};
use crate::auth::{Access, Permission};
use crate::command;
use crate::error::{AuthError, EtcdError};
use crate::limits::{
    MAX_REQUEST_BYTES, RANGE_STREAM_FIRST_KEYS, RANGE_STREAM_QUEUE, SWEEP_ENTRIES_MAX,
    SWEEP_PAUSE_MS,
};
use crate::pb::etcdserverpb::kv_server::Kv;
use crate::pb::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, RangeStreamResponse, ResponseHeader, TxnRequest,
    TxnResponse,
};
use crate::state::{
    Outcome, ReadView, deleted_range, has_revision_filters, is_key_order, is_read_only,
    is_serializable, returns_ranges,
};

/// etcdserverpb.KV
pub struct KvService<R> {
    node: Node<R>,
}

impl<R> Clone for KvService<R> {
    fn clone(&self) -> Self {
        Self {
            node: self.node.clone(),
        }
    }
}

impl<R: Replication<Outcome>> KvService<R> {
    /// Creates the service for `node`.
    pub fn new(node: Node<R>) -> Self {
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
        self.node.check_primary()?;
        self.node.barrier().await?;
        self.node.check_not_mirroring()
    }

    /// Logs sweep entries until the compaction's deletions are done.
    pub(super) async fn sweep(&self) -> Result<(), EtcdError> {
        for _ in 0..SWEEP_ENTRIES_MAX {
            if !self.node.view().is_sweeping() {
                return Ok(());
            }
            if !self.node.view().can_sweep() {
                sleep(Duration::from_millis(SWEEP_PAUSE_MS)).await;
            }
            self.node.write(command::sweep()).await?;
        }
        Err(EtcdError::Timeout)
    }
}

fn may_read(access: Access<'_>, request: &RangeRequest) -> Result<(), AuthError> {
    access.range(Permission::Read, &request.key, &request.range_end)
}

type Chunks = Pin<Box<dyn Stream<Item = Result<RangeStreamResponse, Status>> + Send>>;

#[tonic::async_trait]
impl<R: Replication<Outcome>> Kv for KvService<R> {
    type RangeStreamStream = Chunks;

    async fn range(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<RangeResponse>, Status> {
        self.node.check_leader(request.metadata())?;
        let (who, request) = Credentials::split(request);
        if !request.serializable {
            self.node.check_primary()?;
        }
        validate::range(&request)?;
        let rule = |access: Access<'_>| may_read(access, &request);
        self.node.authorize(&who, rule).await?;
        self.await_readable(request.serializable).await?;
        let mut response = if request.range_end.is_empty() {
            self.node.view().range(&request)?
        } else {
            run_blocking(|| self.node.view().range(&request))?
        };
        self.node.guard().check(&who, rule)?;
        self.node.complete(&mut response.header);
        Ok(Response::new(response))
    }

    async fn range_stream(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<Chunks>, Status> {
        self.node.check_leader(request.metadata())?;
        let (who, request) = Credentials::split(request);
        self.node.check_primary()?;
        validate::range(&request)?;
        if !is_key_order(&request) {
            let text = "RangeStream does not support custom sort orders";
            return Err(Status::unimplemented(text));
        }
        if has_revision_filters(&request) {
            return Err(Status::unimplemented(
                "RangeStream does not support revision filters",
            ));
        }
        let (guard, range) = (Arc::clone(self.node.guard()), request.clone());
        let rule = move |access: Access<'_>| may_read(access, &range);
        self.node.authorize(&who, &rule).await?;
        self.await_readable(request.serializable).await?;
        let (sender, receiver) = mpsc::channel(RANGE_STREAM_QUEUE);
        let chunks = ChunkReader::new(self.node.view().clone(), request);
        let header = self.node.header(0);
        let recheck = move || guard.check(&who, rule).map(drop);
        tokio::spawn(stream_chunks(chunks, header, recheck, sender));
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        self.node.check_leader(request.metadata())?;
        self.node.check_primary()?;
        let (who, mut request) = Credentials::split(request);
        validate::put(&request)?;
        // The keys of its lease are checked when it is applied.
        let rule = |access: Access<'_>| access.put(&request, &|_| None);
        let caller = self.node.authorize(&who, rule).await?;
        // A follower may not have applied the value that is to be kept.
        if request.ignore_value && self.node.forwards() {
            self.node.barrier().await?;
        }
        ignore_value::pad_put(self.node.view(), &mut request)?;
        let _memory = self.node.admit(validate::put_cost(&request))?;
        match self.node.write_as(request.into(), caller).await? {
            Outcome::Put(response) => {
                let mut response = response?;
                self.node.complete(&mut response.header);
                Ok(Response::new(response))
            }
            other => Err(outcome_mismatch(&other)),
        }
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        self.node.check_leader(request.metadata())?;
        self.node.check_primary()?;
        let (who, request) = Credentials::split(request);
        validate::delete_range(&request)?;
        let rule = |access: Access<'_>| access.delete(&request);
        let caller = self.node.authorize(&who, rule).await?;
        let fits = || self.node.view().fits_range(&deleted_range(&request));
        if request.prev_kv && !request.range_end.is_empty() && !run_blocking(fits) {
            return Err(EtcdError::ResponseTooLarge.into());
        }
        match self.node.write_as(request.into(), caller).await? {
            Outcome::DeleteRange(response) => {
                let mut response = response?;
                self.node.complete(&mut response.header);
                Ok(Response::new(response))
            }
            other => Err(outcome_mismatch(&other)),
        }
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        self.node.check_leader(request.metadata())?;
        self.node.check_primary()?;
        let (who, mut request) = Credentials::split(request);
        let limits = self.node.limits();
        validate::txn(&request, limits.txn_ops)?;
        let rule = |access: Access<'_>| access.txn(&request, &|_| None);
        let caller = self.node.authorize(&who, rule).await?;
        let mut pad = || ignore_value::pad_txn(self.node.view(), &mut request, limits.bytes);
        // A follower may not have applied the values that are to be kept.
        if pad()? > 0 && self.node.forwards() {
            self.node.barrier().await?;
            pad()?;
        }
        let _memory = self.node.admit(validate::txn_cost(&request))?;
        if is_read_only(&request) {
            self.await_readable(is_serializable(&request)).await?;
            let mut response = run_blocking(|| self.node.view().txn(&request))?;
            let rule = |access: Access<'_>| access.txn(&request, &|_| None);
            self.node.guard().check(&who, rule)?;
            self.node.complete(&mut response.header);
            return Ok(Response::new(response));
        }
        if returns_ranges(&request) && !run_blocking(|| self.node.view().fits_txn(&request)) {
            return Err(EtcdError::ResponseTooLarge.into());
        }
        match self.node.write_as(request.into(), caller).await? {
            Outcome::Txn(response) => {
                let mut response = response?;
                self.node.complete(&mut response.header);
                Ok(Response::new(response))
            }
            other => Err(outcome_mismatch(&other)),
        }
    }

    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        self.node.check_leader(request.metadata())?;
        self.node.check_primary()?;
        let (who, CompactionRequest { revision, physical }) = Credentials::split(request);
        // Without a caller the command counts as the node's own, so auth must really be off.
        self.node.barrier().await?;
        let caller = self.node.authorize(&who, root_role).await?;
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

/// Reads a range in chunks, all at one revision.
struct ChunkReader {
    view: ReadView,
    request: RangeRequest,
    /// The limit for the whole stream; 0 for none.
    limit: i64,
    sent: i64,
    /// The revision for the header, set by the first chunk.
    newest: Option<i64>,
    done: bool,
}

impl ChunkReader {
    fn new(view: ReadView, mut request: RangeRequest) -> Self {
        let limit = request.limit.max(0);
        if !request.count_only {
            request.limit = if limit == 0 {
                RANGE_STREAM_FIRST_KEYS
            } else {
                RANGE_STREAM_FIRST_KEYS.min(limit)
            };
        }
        Self {
            view,
            request,
            limit,
            sent: 0,
            newest: None,
            done: false,
        }
    }

    /// Reads the next chunk. The last one has the header, `more` and the total count.
    fn next(&mut self) -> Result<RangeResponse, EtcdError> {
        let mut chunk = self.view.range(&self.request)?;
        let revision = chunk.header.take().map_or(0, |header| header.revision);
        let newest = *self.newest.get_or_insert(revision);
        if self.request.revision <= 0 {
            self.request.revision = newest;
        }
        let keys = i64::try_from(chunk.kvs.len()).expect("the key count fits in i64");
        // A chunk's count covers all keys from its first one to the end of the range.
        let count = self.sent + chunk.count;
        self.sent += keys;
        self.done =
            self.request.count_only || !chunk.more || (self.limit > 0 && self.sent >= self.limit);
        if self.done {
            chunk.header = Some(ResponseHeader {
                revision: newest,
                ..ResponseHeader::default()
            });
            chunk.count = count;
            return Ok(chunk);
        }
        self.advance_past(&chunk);
        chunk.count = 0;
        chunk.more = false;
        Ok(chunk)
    }

    fn advance_past(&mut self, chunk: &RangeResponse) {
        let last = chunk
            .kvs
            .last()
            .expect("a chunk with `more` set is not empty");
        let mut next = Vec::with_capacity(last.key.len() + 1);
        next.extend_from_slice(&last.key);
        next.push(0);
        self.request.key = Bytes::from(next);
        // Aim for chunks near the request size limit, balancing round trips against memory.
        let bytes = chunk.encoded_len();
        if bytes < MAX_REQUEST_BYTES / 2 {
            self.request.limit = self.request.limit.saturating_mul(2);
        } else if bytes > MAX_REQUEST_BYTES * 2 {
            self.request.limit = (self.request.limit / 2).max(1);
        }
        if self.limit > 0 {
            self.request.limit = self.request.limit.min(self.limit - self.sent);
        }
    }
}

/// Sends the chunks. `recheck` runs once the first has fixed the revision.
async fn stream_chunks(
    mut chunks: ChunkReader,
    header: ResponseHeader,
    recheck: impl FnOnce() -> Result<(), AuthError>,
    sender: mpsc::Sender<Result<RangeStreamResponse, Status>>,
) {
    let mut recheck = Some(recheck);
    while !chunks.done {
        let chunk = run_blocking(|| chunks.next());
        let checked = recheck.take().map_or(Ok(()), |recheck| recheck());
        let message = match checked.map_err(EtcdError::from).and(chunk) {
            Ok(mut chunk) => {
                if let Some(own) = &mut chunk.header {
                    *own = ResponseHeader {
                        revision: own.revision,
                        ..header
                    };
                }
                Ok(RangeStreamResponse {
                    range_response: Some(chunk),
                })
            }
            Err(error) => {
                chunks.done = true;
                Err(error.into())
            }
        };
        // The client has disconnected.
        if sender.send(message).await.is_err() {
            return;
        }
    }
}
