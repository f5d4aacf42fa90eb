//! Limits a request while it arrives: its declared size, with etcd's error, the memory of all
//! requests in flight, and the memory that decoding a transaction would take. Once it is
//! complete, its call takes over the charge.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame};
use standby_core::texts::etcd::LARGER_THAN;
use standby_interface::Limit;
use tonic::Status;

use super::operations::OperationCounter;
use crate::call::Call;
use crate::codec::PREFIX_BYTES;
use crate::error::EtcdError;
use crate::limits::{
    GRPC_OVERHEAD_BYTES, MEMORY_PER_OPERATION_BYTES, MEMORY_PER_OPERATION_BYTES_MIN,
};
use crate::memory::{Account, Charge, Memory};
use crate::services::node::RequestLimits;

/// The limits on the one message of a request.
#[derive(Clone, Debug)]
pub struct MessageLimits {
    message_bytes: usize,
    /// The maximum number of comparisons and operations in a transaction, at all levels of nesting;
    /// `None` without a memory limit.
    operations: Option<u64>,
    memory: Memory,
}

impl MessageLimits {
    /// The limits for requests of up to `limits.bytes`.
    #[must_use]
    pub fn new(limits: RequestLimits, memory: Memory) -> Self {
        // A transaction without nesting has comparisons and two branches.
        let flat = 3 * limits.txn_ops as u64;
        let operations = memory.limit().map(|limit| {
            let most = limit / MEMORY_PER_OPERATION_BYTES_MIN;
            flat.clamp(limit / MEMORY_PER_OPERATION_BYTES, most)
        });
        Self {
            message_bytes: limits.bytes + GRPC_OVERHEAD_BYTES,
            operations,
            memory,
        }
    }

    /// A larger message is rejected before it reaches a service.
    pub(crate) const fn message_bytes(&self) -> usize {
        self.message_bytes
    }

    pub(crate) const fn memory(&self) -> &Memory {
        &self.memory
    }

    /// The error for a message of `bytes`, which is too large.
    pub(crate) fn exceeded_by(&self, bytes: u64) -> Status {
        too_large(bytes, self.message_bytes)
    }

    /// The account that pays for the request with `extensions`.
    pub(crate) fn account<'a>(&'a self, extensions: &'a http::Extensions) -> &'a Arc<Account> {
        Call::account_of(extensions, &self.memory)
    }

    /// Applies all limits to the body of a KV request.
    pub(super) fn apply(
        &self,
        body: tonic::body::Body,
        call: Option<Call>,
        is_txn: bool,
    ) -> Limited {
        Limited {
            max_bytes: self.message_bytes,
            operations_max: self.operations.filter(|_| is_txn),
            ..Limited::by_memory(body, call)
        }
    }
}

fn too_large(given: u64, max: usize) -> Status {
    Limit::RequestSize.record(None);
    let text = format!("grpc: received message {LARGER_THAN} max ({given} vs. {max})");
    Status::resource_exhausted(text)
}

/// A request body that fails when it exceeds a limit.
pub(super) struct Limited {
    body: tonic::body::Body,
    max_bytes: usize,
    prefix: [u8; PREFIX_BYTES],
    prefix_seen: usize,
    /// Covers the bytes received, because a client may declare a size and then stall.
    memory: Option<Charge>,
    call: Option<Call>,
    operations: OperationCounter,
    /// `None` if the operations need not be counted.
    operations_max: Option<u64>,
}

impl Limited {
    /// Only charges `body` to `call`, for a service that limits the size of its messages itself.
    pub(super) fn by_memory(body: tonic::body::Body, call: Option<Call>) -> Self {
        Self {
            body,
            max_bytes: usize::MAX,
            prefix: [0; PREFIX_BYTES],
            prefix_seen: 0,
            memory: call.as_ref().and_then(|call| call.account().request()),
            call,
            operations: OperationCounter::default(),
            operations_max: None,
        }
    }

    fn check(&mut self, data: &[u8]) -> Result<(), Status> {
        let taken = (PREFIX_BYTES - self.prefix_seen).min(data.len());
        self.prefix[self.prefix_seen..][..taken].copy_from_slice(&data[..taken]);
        self.prefix_seen += taken;
        let [_, length @ ..] = self.prefix;
        let given = u32::from_be_bytes(length) as usize;
        let max = self.max_bytes;
        if self.prefix_seen == PREFIX_BYTES && given > max {
            return Err(too_large(given as u64, max));
        }
        let memory = self.memory.as_mut();
        if memory.is_some_and(|memory| !memory.grow(data.len() as u64)) {
            return Err(EtcdError::TooManyRequests(Limit::RequestMemory).into());
        }
        if let Some(max) = self.operations_max
            && self.operations.add(&data[taken..]) > max
        {
            return Err(EtcdError::TooManyOps.into());
        }
        Ok(())
    }

    /// Passes the charge for the complete request to its call.
    fn finish(&mut self) -> Result<(), EtcdError> {
        let bytes = self.memory.take().map_or(0, |memory| memory.bytes());
        let call = self.call.take();
        call.map_or(Ok(()), |call| call.keep_request(bytes))
    }
}

impl Body for Limited {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) else {
            self.memory.iter_mut().for_each(Charge::note_waiting);
            return Poll::Pending;
        };
        let frame = frame.transpose()?;
        match frame.as_ref().and_then(Frame::data_ref) {
            Some(data) => self.check(data)?,
            None => self.finish().map_err(Status::from)?,
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        // The reader must poll for the end, at which the charge is passed on.
        self.call.is_none() && self.body.is_end_stream()
    }
}
