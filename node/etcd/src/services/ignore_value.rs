//! Makes size limits and the quota count `ignore_value` puts correctly.
//!
//! Such a put is a few bytes long but rewrites the whole value, and it cannot be rejected once
//! committed. So it is logged with the key's current value as padding. The padding is never stored:
//! applying uses the key's value at that time, and fails if that has outgrown the padding.

use crate::error::EtcdError;
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::{PutRequest, TxnRequest};
use crate::state::{ReadView, replaced_range};

/// Pads a validated put with the key's current value. Returns the bytes added.
pub(super) fn pad_put(view: &ReadView, put: &mut PutRequest) -> Result<usize, EtcdError> {
    if !put.ignore_value {
        return Ok(0);
    }
    let get = replaced_range(put);
    put.value = view.range(&get)?.kvs.pop().unwrap_or_default().value;
    if put.value.is_empty() {
        // An empty value would mean an unpadded entry, whose size is not checked when applied.
        put.value = vec![0].into();
    }
    Ok(put.value.len())
}

/// Pads every put of a validated transaction. Returns the bytes added.
pub(super) fn pad_txn(
    view: &ReadView,
    txn: &mut TxnRequest,
    max_bytes: usize,
) -> Result<usize, EtcdError> {
    let mut added_bytes = 0;
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        added_bytes += match &mut op.request {
            Some(Request::RequestPut(put)) => pad_put(view, put)?,
            Some(Request::RequestTxn(nested)) => pad_txn(view, nested, max_bytes)?,
            _ => 0,
        };
        if added_bytes > max_bytes {
            return Err(EtcdError::RequestTooLarge);
        }
    }
    Ok(added_bytes)
}
