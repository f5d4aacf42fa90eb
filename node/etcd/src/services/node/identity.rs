//! Member and cluster IDs, and the response headers that carry them.

use standby_core::{ClusterId, Epoch};

use super::Node;
use crate::pb::etcdserverpb::ResponseHeader;

/// A node's etcd member ID before any data loss. It is stable and never 0. It does not depend on
/// the volume ID, because nodes do not know all of each other's.
#[must_use]
pub fn member_id(name: &str) -> u64 {
    hash(&[name.as_bytes()])
}

/// A cluster's etcd cluster ID before any data loss. It is stable and never 0.
#[must_use]
pub fn cluster_id(cluster: &ClusterId) -> u64 {
    hash(&[cluster.0.as_bytes()])
}

/// Derives an ID for the given history. IDs change after acknowledged writes were discarded, so
/// that clients can detect it.
fn id_in_history(number: u64, history: u64) -> u64 {
    if history == 0 {
        return number;
    }
    hash(&[&number.to_le_bytes(), &history.to_le_bytes()])
}

/// 64-bit FNV-1a: stable across versions, and the inputs are not adversarial.
fn hash(parts: &[&[u8]]) -> u64 {
    const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    let hash = parts
        .iter()
        .flat_map(|part| part.iter())
        .fold(OFFSET, |hash, byte| {
            (hash ^ u64::from(*byte)).wrapping_mul(PRIME)
        });
    hash.max(1)
}

impl Node {
    /// This node's etcd member ID.
    pub fn member_id(&self) -> u64 {
        id_in_history(self.shared.member_id, self.shared.view.history())
    }

    /// The etcd member ID of the node `name`.
    pub fn member_id_of(&self, name: &str) -> u64 {
        id_in_history(member_id(name), self.shared.view.history())
    }

    fn epoch(&self) -> Epoch {
        self.shared.role.borrow().epoch
    }

    /// Builds a response header for `revision`.
    pub fn header(&self, revision: i64) -> ResponseHeader {
        ResponseHeader {
            cluster_id: id_in_history(self.shared.cluster_id, self.shared.view.history()),
            member_id: self.member_id(),
            revision,
            raft_term: self.epoch().0,
        }
    }

    /// Builds a response header for the current revision.
    pub fn current_header(&self) -> ResponseHeader {
        self.header(self.shared.view.current_revision())
    }

    /// Fills in a header's IDs and term, and its revision if that is unset.
    pub fn complete(&self, header: &mut Option<ResponseHeader>) {
        let revision = header.as_ref().map_or(0, |header| header.revision);
        let revision = if revision == 0 {
            self.shared.view.current_revision()
        } else {
            revision
        };
        *header = Some(self.header(revision));
    }
}
