//! Skips reads that only a command's response needs when no client is waiting. This never changes
//! the command's effect or whether it fails.

use crate::command::Command;
use crate::pb::etcdserverpb::TxnRequest;
use crate::pb::etcdserverpb::request_op::Request;

/// Whether a client is waiting for the responses.
#[derive(Clone, Copy, Debug)]
pub(super) enum Responses {
    Wanted,
    Unwanted,
}

impl Responses {
    /// Returns the command to run, stripped of needless reads.
    pub fn prepare(self, mut command: Command) -> Command {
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
            // Keep the range, because its revision can fail the whole transaction.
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
