//! Spares a command the reading that only its answer needs. Never changes what it does to the state, or whether it is refused.

use crate::command::Command;
use crate::pb::etcdserverpb::TxnRequest;
use crate::pb::etcdserverpb::request_op::Request;

/// Whether somebody waits for the outcomes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Answers {
    Wanted,
    Unwanted,
}

impl Answers {
    /// The command as it is to be run.
    pub fn fit(self, mut command: Command) -> Command {
        match (self, &mut command) {
            (Self::Unwanted, Command::DeleteRange(delete)) => delete.prev_kv = false,
            (Self::Unwanted, Command::Txn(txn)) => strip(txn),
            _ => {}
        }
        command
    }
}

fn strip(txn: &mut TxnRequest) {
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match &mut op.request {
            // It stays, since its revision may refuse the whole transaction.
            Some(Request::RequestRange(range)) => {
                range.range_end.clear();
                range.count_only = true;
            }
            Some(Request::RequestPut(put)) => put.prev_kv = false,
            Some(Request::RequestDeleteRange(delete)) => delete.prev_kv = false,
            Some(Request::RequestTxn(nested)) => strip(nested),
            None => {}
        }
    }
}
