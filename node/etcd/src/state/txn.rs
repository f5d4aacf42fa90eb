//! Transactions: choosing branches, validating before any change, and running them. Read-only
//! transactions are in [`super::read_txn`].

use std::cmp::Ordering;
use std::collections::VecDeque;

use bytes::Bytes;
use standby_interface::Limit;

use super::index::{KeyRange, Located};
use super::range::key_only;
use super::write::WriteTxn;
use crate::error::EtcdError;
use crate::limits::IGNORE_VALUE_SLACK_BYTES;
use crate::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::response_op::Response;
use crate::pb::etcdserverpb::{
    Compare, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest,
    RequestOp, ResponseHeader, ResponseOp, TxnRequest, TxnResponse,
};
use crate::pb::mvccpb::KeyValue;

/// The state before a transaction, against which its compares are evaluated.
pub(crate) trait CompareSource {
    /// Returns the versions of the range's existing keys, in key order.
    fn find(&self, range: KeyRange<'_>) -> Result<Vec<Located>, EtcdError>;
    /// Returns the record of a version from `find`.
    fn record(&self, located: Located) -> Result<KeyValue, EtcdError>;
}

impl CompareSource for WriteTxn<'_> {
    fn find(&self, range: KeyRange<'_>) -> Result<Vec<Located>, EtcdError> {
        Ok(self.core.index.find_all(range, self.base()))
    }

    fn record(&self, located: Located) -> Result<KeyValue, EtcdError> {
        Self::record(self, located)
    }
}

/// Whether each transaction takes its `success` branch, in depth-first order.
pub(crate) type Path = VecDeque<bool>;

/// Evaluates all compares, including nested ones, against the state before the transaction.
pub(crate) fn path(before: &WriteTxn<'_>, request: &TxnRequest) -> Result<Path, EtcdError> {
    let mut path = Path::new();
    walk_compares(before, request, &mut path)?;
    Ok(path)
}

fn walk_compares(
    before: &WriteTxn<'_>,
    request: &TxnRequest,
    path: &mut Path,
) -> Result<(), EtcdError> {
    let succeeds = succeeds(before, request)?;
    path.push_back(succeeds);
    for op in branch(request, succeeds) {
        if let Some(Request::RequestTxn(nested)) = &op.request {
            walk_compares(before, nested, path)?;
        }
    }
    Ok(())
}

/// Whether all of the transaction's own compares hold.
pub(crate) fn succeeds(
    before: &impl CompareSource,
    request: &TxnRequest,
) -> Result<bool, EtcdError> {
    for compare in &request.compare {
        if !compare_holds(before, compare)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the operations of the chosen branch.
pub(crate) fn branch(request: &TxnRequest, succeeded: bool) -> &[RequestOp] {
    if succeeded {
        &request.success
    } else {
        &request.failure
    }
}

/// Whether a compare holds for every key in its range. A missing key compares as zeros, but a value
/// compare on it always fails.
fn compare_holds(before: &impl CompareSource, compare: &Compare) -> Result<bool, EtcdError> {
    let found = before.find(KeyRange::new(&compare.key, &compare.range_end))?;
    if found.is_empty() {
        let missing = KeyValue::default();
        return Ok(compare.target() != CompareTarget::Value && compare_one(compare, &missing));
    }
    let needs_record = matches!(
        compare.target(),
        CompareTarget::Value | CompareTarget::Lease
    );
    for located in found {
        let kv = if needs_record {
            before.record(located)?
        } else {
            key_only(Bytes::new(), located, 0)
        };
        if !compare_one(compare, &kv) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Compares one key. A missing operand counts as zero or as the empty value.
fn compare_one(compare: &Compare, kv: &KeyValue) -> bool {
    use CompareTarget::{Create, Lease, Mod, Value, Version};
    let ordering = match (
        CompareTarget::try_from(compare.target),
        &compare.target_union,
    ) {
        (Ok(Value), Some(TargetUnion::Value(given))) => kv.value.cmp(given),
        (Ok(Value), _) => kv.value[..].cmp(&[]),
        (Ok(Create), Some(TargetUnion::CreateRevision(given))) => kv.create_revision.cmp(given),
        (Ok(Create), _) => kv.create_revision.cmp(&0),
        (Ok(Mod), Some(TargetUnion::ModRevision(given))) => kv.mod_revision.cmp(given),
        (Ok(Mod), _) => kv.mod_revision.cmp(&0),
        (Ok(Version), Some(TargetUnion::Version(given))) => kv.version.cmp(given),
        (Ok(Version), _) => kv.version.cmp(&0),
        (Ok(Lease), Some(TargetUnion::Lease(given))) => kv.lease.cmp(given),
        (Ok(Lease), _) => kv.lease.cmp(&0),
        // In etcd an unknown target compares as equal.
        (Err(_), _) => Ordering::Equal,
    };
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => ordering == Ordering::Equal,
        Ok(CompareResult::NotEqual) => ordering != Ordering::Equal,
        Ok(CompareResult::Greater) => ordering == Ordering::Greater,
        Ok(CompareResult::Less) => ordering == Ordering::Less,
        // In etcd an unknown result type succeeds.
        Err(_) => true,
    }
}

/// Checks a put's preconditions against the given state.
pub(crate) fn check_put(before: &WriteTxn<'_>, put: &PutRequest) -> Result<(), EtcdError> {
    if put.lease != 0 && !before.core.leases.contains(put.lease) {
        return Err(EtcdError::LeaseNotFound);
    }
    let keeps = put.ignore_value || put.ignore_lease;
    if keeps && before.core.index.get(&put.key, before.base()).is_none() {
        return Err(EtcdError::KeyNotFound);
    }
    // The put's value is the padding that the limits were checked against
    // (services/ignore_value.rs).
    if put.ignore_value && !put.value.is_empty() {
        let kept_bytes = before.get(&put.key)?.map_or(0, |kv| kv.value.len());
        if kept_bytes > put.value.len() + IGNORE_VALUE_SLACK_BYTES {
            return Err(EtcdError::TooManyRequests(Limit::RequestSize));
        }
    }
    Ok(())
}

/// Checks that a range's revision lies between `compacted` and `newest`.
pub(crate) fn check_range(
    range: &RangeRequest,
    newest: i64,
    compacted: i64,
) -> Result<(), EtcdError> {
    match range.revision {
        0 => Ok(()),
        revision if revision > newest => Err(EtcdError::FutureRevision),
        revision if revision < compacted => Err(EtcdError::Compacted),
        _ => Ok(()),
    }
}

/// Validates the chosen branches against the state before the transaction, so that running them
/// cannot fail partway.
pub(crate) fn check(
    before: &WriteTxn<'_>,
    request: &TxnRequest,
    path: &mut Path,
) -> Result<(), EtcdError> {
    let succeeded = next(path);
    for op in branch(request, succeeded) {
        match &op.request {
            Some(Request::RequestRange(range)) => {
                check_range(range, before.base(), before.compacted())?;
            }
            Some(Request::RequestPut(put)) => check_put(before, put)?,
            Some(Request::RequestTxn(nested)) => check(before, nested, path)?,
            Some(Request::RequestDeleteRange(_)) | None => {}
        }
    }
    Ok(())
}

fn next(path: &mut Path) -> bool {
    path.pop_front()
        .expect("the path has an entry for every transaction that runs")
}

/// A header with only the revision set.
#[allow(
    clippy::unnecessary_wraps,
    reason = "the header fields of messages are optional"
)]
pub(crate) fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader {
        revision,
        ..ResponseHeader::default()
    })
}

/// Runs a validated put. With `ignore_value` or `ignore_lease` the key existed at validation; if an
/// earlier operation in the transaction deleted it, the defaults are used.
pub(crate) fn put(txn: &mut WriteTxn<'_>, request: PutRequest) -> Result<PutResponse, EtcdError> {
    let needs_previous = request.ignore_value || request.ignore_lease || request.prev_kv;
    let previous = if needs_previous {
        txn.get(&request.key)?
    } else {
        None
    };
    let mut value = request.value;
    let mut lease = request.lease;
    if request.ignore_value {
        value = previous.as_ref().map_or_default(|kv| kv.value.clone());
    }
    if request.ignore_lease {
        lease = previous.as_ref().map_or(0, |kv| kv.lease);
    }
    txn.put(&request.key, value, lease)?;
    let prev_kv = previous.filter(|kv| request.prev_kv && txn.reserve(kv));
    Ok(PutResponse {
        header: header(txn.newest()),
        prev_kv,
    })
}

/// The read that returns a deletion's `prev_kvs`.
pub(crate) fn deleted_range(request: &DeleteRangeRequest) -> RangeRequest {
    RangeRequest {
        key: request.key.clone(),
        range_end: request.range_end.clone(),
        ..RangeRequest::default()
    }
}

/// The range that returns the version that a put replaces.
pub(crate) fn replaced_range(request: &PutRequest) -> RangeRequest {
    RangeRequest {
        key: request.key.clone(),
        ..RangeRequest::default()
    }
}

/// Runs a deletion.
pub(crate) fn delete_range(
    txn: &mut WriteTxn<'_>,
    request: &DeleteRangeRequest,
) -> Result<DeleteRangeResponse, EtcdError> {
    let prev_kvs = if request.prev_kv {
        txn.range(&deleted_range(request))?.kvs
    } else {
        Vec::new()
    };
    let deleted = txn.delete_range(&request.key, &request.range_end)?;
    Ok(DeleteRangeResponse {
        header: header(txn.newest()),
        deleted,
        prev_kvs,
    })
}

/// Runs a validated transaction along `path`. As in etcd, inner headers carry only the revision,
/// and those of nested transactions are empty.
pub(crate) fn run(
    txn: &mut WriteTxn<'_>,
    request: TxnRequest,
    path: &mut Path,
) -> Result<TxnResponse, EtcdError> {
    let succeeded = next(path);
    let ops = if succeeded {
        request.success
    } else {
        request.failure
    };
    let mut responses = Vec::with_capacity(ops.len());
    for op in ops {
        let response = match op.request {
            Some(Request::RequestRange(request)) => {
                Some(Response::ResponseRange(txn.range(&request)?))
            }
            Some(Request::RequestPut(request)) => Some(Response::ResponsePut(put(txn, request)?)),
            Some(Request::RequestDeleteRange(request)) => {
                Some(Response::ResponseDeleteRange(delete_range(txn, &request)?))
            }
            Some(Request::RequestTxn(request)) => {
                Some(Response::ResponseTxn(run(txn, request, path)?))
            }
            None => None,
        };
        responses.push(ResponseOp { response });
    }
    Ok(TxnResponse {
        header: Some(ResponseHeader::default()),
        succeeded,
        responses,
    })
}

/// Whether a transaction only reads. As in etcd, one with a nested transaction counts as a write.
#[must_use]
pub fn is_read_only(request: &TxnRequest) -> bool {
    request
        .success
        .iter()
        .chain(&request.failure)
        .all(|op| matches!(op.request, Some(Request::RequestRange(_))))
}

/// Whether a read-only transaction may be served stale: it has at least one range, and all are
/// serializable. Unlike in etcd, a compare-only transaction is linearizable, because it is used to
/// check lock ownership.
#[must_use]
pub fn is_serializable(request: &TxnRequest) -> bool {
    let mut ops = request.success.iter().chain(&request.failure).peekable();
    ops.peek().is_some()
        && ops.all(
            |op| matches!(&op.request, Some(Request::RequestRange(range)) if range.serializable),
        )
}
