//! Measures the disk space that a command's deletions take. Each deleted key takes a record, and once
//! the command is in the log, every linearizable read waits until it is applied.

use super::ReadView;
use super::index::{KeyRange, continue_if};
use crate::command::Command;
use crate::limits::{DELETION_MIN_FREE_BYTES, TOMBSTONE_BYTES};
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::{DeleteRangeRequest, TxnRequest};

/// The space that a command's deletions need, and the space that all deletions may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tombstones {
    /// Zero if the disk could take the deletion of every key. It is exact only up to `room_bytes`.
    pub bytes: u64,
    room_bytes: u64,
}

impl Tombstones {
    /// Whether they fit beside `other_bytes` of deletions that are not applied yet.
    pub const fn fit_beside(self, other_bytes: u64) -> bool {
        self.bytes + other_bytes < self.room_bytes
    }
}

impl ReadView {
    /// Returns `None` if `command` cannot delete. Both branches of a transaction count.
    pub(crate) fn tombstones(
        &self,
        command: &Command,
        free_bytes: impl FnOnce() -> u64,
    ) -> Option<Tombstones> {
        let (ranges, lease) = match command {
            Command::DeleteRange(range) => (vec![range], None),
            Command::Txn(txn) => (deletions_of(txn), None),
            Command::RevokeLease(revoke) => (Vec::new(), Some(revoke.id)),
            _ => return None,
        };
        if ranges.is_empty() && lease.is_none() {
            return None;
        }
        let room_bytes = free_bytes().saturating_sub(DELETION_MIN_FREE_BYTES);
        let core = self.shared.core.read();
        let mut bytes = 0;
        // A key takes more memory in the index than its tombstone takes on disk.
        if core.footprint().total() >= room_bytes {
            let mut add = |key: &[u8]| {
                bytes += TOMBSTONE_BYTES + key.len() as u64;
                continue_if(bytes < room_bytes)
            };
            let _ = match lease.and_then(|id| core.leases.get(id)) {
                Some(lease) => lease.keys.iter().try_for_each(|key| add(key)),
                None => ranges.iter().try_for_each(|range| {
                    let range = KeyRange::new(&range.key, &range.range_end);
                    core.index.visit(range, core.readable, |key, _| add(key))
                }),
            };
        }
        Some(Tombstones { bytes, room_bytes })
    }

    pub(crate) fn free_disk_bytes(&self) -> u64 {
        self.shared.engine.free_bytes()
    }
}

fn deletions_of(txn: &TxnRequest) -> Vec<&DeleteRangeRequest> {
    let operations = txn.success.iter().chain(&txn.failure);
    let deletions = operations.flat_map(|operation| match &operation.request {
        Some(Request::RequestDeleteRange(range)) => vec![range],
        Some(Request::RequestTxn(nested)) => deletions_of(nested),
        _ => Vec::new(),
    });
    deletions.collect()
}
