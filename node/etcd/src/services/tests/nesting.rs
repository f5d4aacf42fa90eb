//! Tests of nested transactions. Every accepted one must be decodable from the log, or no node
//! could restart.

use prost::Message;

use super::*;
use crate::error::EtcdError;
use crate::limits::MAX_TXN_LEVELS;

/// A put nested `levels` transactions deep.
fn nested(levels: usize) -> TxnRequest {
    let wrap = |inner| TxnRequest {
        success: vec![op(inner)],
        ..TxnRequest::default()
    };
    let innermost = wrap(Op::RequestPut(put("a", "1")));
    (1..levels).fold(innermost, |inner, _| wrap(Op::RequestTxn(inner)))
}

#[tokio::test]
async fn nesting_depth_is_limited() {
    Fixture::new().txn(nested(MAX_TXN_LEVELS)).await.unwrap();
    let response = Fixture::new().txn(nested(MAX_TXN_LEVELS + 1)).await;
    let text = "standby: transactions are nested more than 32 levels deep";
    assert_eq!(
        rejection(response),
        (Code::InvalidArgument, text.to_owned())
    );
}

#[tokio::test]
async fn undecodable_transaction_is_not_logged() {
    let decodes = |levels: &usize| {
        let request = nested(*levels).encode_to_vec();
        TxnRequest::decode(&request[..]).is_ok()
    };
    let deepest = (1..MAX_TXN_OPS).take_while(decodes).last().unwrap();
    let fixture = Fixture::new();
    let written = fixture.node.write(nested(deepest).into()).await;
    assert_eq!(written, Err(EtcdError::TxnTooDeep));
    assert_eq!(fixture.node.view().applied(), Position::START);
    // The command envelope adds one message level, and a transaction takes two.
    fixture
        .node
        .write(nested(deepest - 1).into())
        .await
        .unwrap();
}
