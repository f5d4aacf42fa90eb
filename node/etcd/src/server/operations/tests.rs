use prost::Message as _;

use super::OperationCounter;
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::{Compare, PutRequest, RequestOp, TxnRequest};

#[test]
fn nested_operations_are_counted_however_the_bytes_are_split() {
    let op = |request| RequestOp { request };
    let empty = TxnRequest {
        failure: vec![op(None); 100],
        ..TxnRequest::default()
    };
    // A value is not counted, even if its bytes look like operations.
    let put = PutRequest {
        value: empty.encode_to_vec().into(),
        lease: -1,
        ..PutRequest::default()
    };
    let bytes = TxnRequest {
        compare: vec![Compare::default(); 2],
        success: vec![op(Some(Request::RequestPut(put)))],
        failure: vec![op(Some(Request::RequestTxn(empty))), op(None)],
    }
    .encode_to_vec();
    for size in 1..=bytes.len() {
        let mut counter = OperationCounter::default();
        let counts = bytes.chunks(size).map(|chunk| counter.add(chunk));
        assert_eq!(counts.max(), Some(105), "chunks of {size}");
    }
}

#[test]
fn a_malformed_field_of_an_unknown_group_hides_no_later_operation() {
    let group = [0x7b, 0x12, 2, 0x0a, 0x7f, 0x7c];
    let mut counter = OperationCounter::default();
    let before = counter.add(&group);
    assert_eq!(counter.add(&[0x12, 0, 0x1a, 0]), before + 2);
}
