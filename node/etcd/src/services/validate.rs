//! Request validation. The order of checks and the errors match etcd's.

use std::collections::{BTreeSet, HashSet};

use bytes::Bytes;

use crate::error::EtcdError;
use crate::limits::{MAX_TXN_LEVELS, QUOTA_KEY_OVERHEAD_BYTES, TXN_SCANS_PER_OP};
use crate::pb::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};

pub(super) fn range(request: &RangeRequest) -> Result<(), EtcdError> {
    if request.key.is_empty() {
        return Err(EtcdError::EmptyKey);
    }
    let known = SortOrder::try_from(request.sort_order).is_ok()
        && SortTarget::try_from(request.sort_target).is_ok();
    known.ok_or(EtcdError::InvalidSortOption)
}

pub(super) fn put(request: &PutRequest) -> Result<(), EtcdError> {
    if request.key.is_empty() {
        return Err(EtcdError::EmptyKey);
    }
    if request.ignore_value && !request.value.is_empty() {
        return Err(EtcdError::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(EtcdError::LeaseProvided);
    }
    Ok(())
}

pub(super) fn delete_range(request: &DeleteRangeRequest) -> Result<(), EtcdError> {
    (!request.key.is_empty()).ok_or(EtcdError::EmptyKey)
}

pub(super) fn txn(request: &TxnRequest, max_ops: usize) -> Result<(), EtcdError> {
    check_structure(request, max_ops, MAX_TXN_LEVELS)?;
    if scans(request) > TXN_SCANS_PER_OP * max_ops {
        return Err(EtcdError::TooManyOps);
    }
    changes(&request.success)?;
    changes(&request.failure)?;
    Ok(())
}

/// The number of key ranges that the transaction scans in the worst case.
fn scans(request: &TxnRequest) -> usize {
    let of = |op: &RequestOp| match &op.request {
        Some(Request::RequestRange(range)) => usize::from(!range.range_end.is_empty()),
        Some(Request::RequestDeleteRange(delete)) => usize::from(!delete.range_end.is_empty()),
        Some(Request::RequestTxn(nested)) => scans(nested),
        Some(Request::RequestPut(_)) | None => 0,
    };
    let branch = |ops: &[RequestOp]| ops.iter().map(of).sum::<usize>();
    let compares = request
        .compare
        .iter()
        .filter(|one| !one.range_end.is_empty());
    compares.count() + branch(&request.success).max(branch(&request.failure))
}

/// Whether the transaction contains another one.
pub(super) fn nests(request: &TxnRequest) -> bool {
    let mut ops = request.success.iter().chain(&request.failure);
    ops.any(|op| matches!(op.request, Some(Request::RequestTxn(_))))
}

/// Checks size, depth and each operation. A nested transaction gets the operations and levels that
/// its parent leaves unused.
fn check_structure(
    request: &TxnRequest,
    max_ops: usize,
    max_levels: usize,
) -> Result<(), EtcdError> {
    let Some(levels_left) = max_levels.checked_sub(1) else {
        return Err(EtcdError::TxnTooDeep);
    };
    let ops = request
        .compare
        .len()
        .max(request.success.len())
        .max(request.failure.len());
    let Some(left) = max_ops.checked_sub(ops) else {
        return Err(EtcdError::TooManyOps);
    };
    if request.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(EtcdError::EmptyKey);
    }
    for op in request.success.iter().chain(&request.failure) {
        match &op.request {
            Some(Request::RequestRange(request)) => range(request)?,
            Some(Request::RequestPut(request)) => put(request)?,
            Some(Request::RequestDeleteRange(request)) => delete_range(request)?,
            Some(Request::RequestTxn(request)) => check_structure(request, left, levels_left)?,
            None => return Err(EtcdError::KeyNotFound),
        }
    }
    Ok(())
}

/// The changes made by one branch, for the rule that no key may be changed twice.
#[derive(Default)]
struct Changes {
    puts: HashSet<Bytes>,
    /// The `key` and `range_end` of each range deletion.
    deletions: Vec<(Bytes, Bytes)>,
    /// Single-key deletions, kept in a set because there may be many.
    deleted_keys: BTreeSet<Bytes>,
}

impl Changes {
    fn delete(&mut self, request: &DeleteRangeRequest) {
        if request.range_end.is_empty() {
            self.deleted_keys.insert(request.key.clone());
        } else {
            self.deletions
                .push((request.key.clone(), request.range_end.clone()));
        }
    }

    /// As in etcd, a `range_end` of one zero byte is compared literally here, so an open-ended
    /// deletion overlaps no put.
    fn deletes(&self, key: &Bytes) -> bool {
        self.deleted_keys.contains(key)
            || self
                .deletions
                .iter()
                .any(|(begin, end)| begin <= key && key < end)
    }

    fn put(&mut self, key: &Bytes) -> Result<(), EtcdError> {
        if self.deletes(key) || !self.puts.insert(key.clone()) {
            return Err(EtcdError::DuplicateKey);
        }
        Ok(())
    }

    /// Adds the branches of a nested transaction. Only one of them runs, so both may put the same
    /// key.
    fn nested(&mut self, then: Self, otherwise: Self) -> Result<(), EtcdError> {
        for key in &then.puts {
            self.put(key)?;
        }
        for key in &otherwise.puts {
            if then.puts.contains(key) {
                continue;
            }
            self.put(key)?;
        }
        for branch in [then, otherwise] {
            self.deletions.extend(branch.deletions);
            self.deleted_keys.extend(branch.deleted_keys);
        }
        Ok(())
    }
}

fn changes(ops: &[RequestOp]) -> Result<Changes, EtcdError> {
    let mut all = Changes::default();
    for op in ops {
        if let Some(Request::RequestDeleteRange(request)) = &op.request {
            all.delete(request);
        }
    }
    for op in ops {
        if let Some(Request::RequestTxn(request)) = &op.request {
            all.nested(changes(&request.success)?, changes(&request.failure)?)?;
        }
    }
    for op in ops {
        if let Some(Request::RequestPut(request)) = &op.request {
            all.put(&request.key)?;
        }
    }
    Ok(all)
}

/// The quota cost of a put in bytes.
pub(super) fn put_cost(request: &PutRequest) -> u64 {
    QUOTA_KEY_OVERHEAD_BYTES + (request.key.len() + request.value.len()) as u64
}

/// The quota cost of a transaction in bytes: that of its more expensive branch.
pub(super) fn txn_cost(request: &TxnRequest) -> u64 {
    let branch = |ops: &[RequestOp]| -> u64 {
        ops.iter()
            .map(|op| match &op.request {
                Some(Request::RequestPut(request)) => put_cost(request),
                Some(Request::RequestTxn(request)) => txn_cost(request),
                _ => 0,
            })
            .sum()
    };
    branch(&request.success).max(branch(&request.failure))
}
