//! A put with `ignore_value` is a few bytes long and writes its whole value again. So it goes to the log with the value that
//! the key has now, and every limit counts it as the put that it is: what is committed can no longer be refused.
//!
//! Never changes what is written: whoever applies it takes the value that the key has then, or refuses one that has
//! outgrown the weight meanwhile.

use crate::error::EtcdError;
use crate::limits::MAX_REQUEST_BYTES;
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::{PutRequest, RangeRequest, TxnRequest};
use crate::state::ReadView;

/// Gives a checked put its weight; returns the bytes that were added.
pub(super) fn weigh_put(view: &ReadView, put: &mut PutRequest) -> Result<usize, EtcdError> {
    if !put.ignore_value {
        return Ok(0);
    }
    let get = RangeRequest {
        key: put.key.clone(),
        ..RangeRequest::default()
    };
    put.value = view.range(&get)?.kvs.pop().unwrap_or_default().value;
    if put.value.is_empty() {
        // An entry without any was never weighed, and is not held to its weight.
        put.value = vec![0].into();
    }
    Ok(put.value.len())
}

/// The same for every put of a checked transaction.
pub(super) fn weigh_txn(view: &ReadView, txn: &mut TxnRequest) -> Result<usize, EtcdError> {
    let mut added_bytes = 0;
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        added_bytes += match &mut op.request {
            Some(Request::RequestPut(put)) => weigh_put(view, put)?,
            Some(Request::RequestTxn(nested)) => weigh_txn(view, nested)?,
            _ => 0,
        };
        if added_bytes > MAX_REQUEST_BYTES {
            return Err(EtcdError::RequestTooLarge);
        }
    }
    Ok(added_bytes)
}
