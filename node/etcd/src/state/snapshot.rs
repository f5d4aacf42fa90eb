//! Sends and restores snapshots of the whole state, to resync a node that is far behind.
//!
//! A snapshot lists the engine's pairs in key order. A restore writes them alongside the existing
//! state, which keeps serving reads and may be the only other copy of the sender's data.
//!
//! Within one history a record never changes; only a compaction deletes it. So a resumed snapshot
//! (format 2) merely names the records that the receiver holds from earlier attempts. The receiver
//! verifies those by a digest and deletes its others, and ends up with exactly the sender's pairs.

mod held;
mod restore;
mod source;

use bytes::Bytes;
use prost::Message as _;

use super::index::Rev;
use crate::pb::statepb::{Pair, SnapshotChunk, SnapshotCursor};

pub(super) use restore::Restore;
pub(super) use source::Source;

/// The chunk format for a receiver without a cursor: pairs only.
const FORMAT_PLAIN: u32 = 1;
/// The format of a cursor, and of the chunks that answer it.
const FORMAT_RESUMABLE: u32 = 2;

/// Encodes a chunk of pairs for a receiver that holds nothing.
pub(super) fn plain_chunk(pairs: Vec<Pair>) -> Bytes {
    let chunk = SnapshotChunk {
        format: FORMAT_PLAIN,
        pairs,
        ..SnapshotChunk::default()
    };
    chunk.encode_to_vec().into()
}

impl SnapshotCursor {
    /// The cursor of a receiver that holds nothing.
    pub(super) fn empty() -> Self {
        Self {
            format: FORMAT_RESUMABLE,
            ..Self::default()
        }
    }

    fn through(&self) -> Rev {
        Rev {
            main: self.through_main,
            sub: self.through_sub,
        }
    }

    fn set_through(&mut self, rev: Rev) {
        (self.through_main, self.through_sub) = (rev.main, rev.sub);
    }
}
