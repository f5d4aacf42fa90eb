//! Transactions inside one another: what is accepted must come back from the log, or no node starts again.

use prost::Message;

use super::*;
use crate::error::EtcdError;
use crate::limits::MAX_TXN_LEVELS;

/// A put inside so many transactions.
fn nested(levels: usize) -> TxnRequest {
    let around = |inner| TxnRequest {
        success: vec![op(inner)],
        ..TxnRequest::default()
    };
    let innermost = around(Op::RequestPut(put("a", "1")));
    (1..levels).fold(innermost, |inner, _| around(Op::RequestTxn(inner)))
}

#[tokio::test]
async fn transactions_lie_in_one_another_up_to_a_limit() {
    Bed::new().txn(nested(MAX_TXN_LEVELS)).await.unwrap();
    let answer = Bed::new().txn(nested(MAX_TXN_LEVELS + 1)).await;
    let text = "standby: more than 32 transactions inside one another";
    assert_eq!(refused(answer), (Code::InvalidArgument, text.to_owned()));
}

#[tokio::test]
async fn a_transaction_that_could_not_be_read_back_from_the_log_is_not_written() {
    let arrives = |levels: &usize| {
        let request = nested(*levels).encode_to_vec();
        TxnRequest::decode(&request[..]).is_ok()
    };
    let deepest = (1..MAX_TXN_OPS).take_while(arrives).last().unwrap();
    let bed = Bed::new();
    let written = bed.node.write(nested(deepest).into()).await;
    assert_eq!(written, Err(EtcdError::TxnTooDeep));
    assert_eq!(bed.node.view().applied(), Position::START);
    // The entry around it takes one level, of which a transaction has two.
    bed.node.write(nested(deepest - 1).into()).await.unwrap();
}
