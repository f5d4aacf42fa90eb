//! The state as an etcd snapshot: a bbolt file with etcd's buckets.
//!
//! | bucket | key | value |
//! |---|---|---|
//! | `key` | revision (8 bytes), `_`, sub (8 bytes), and `t` for a deletion | `mvccpb.KeyValue` |
//! | `lease` | lease ID (8 bytes) | [`EtcdLease`] |
//! | `meta` | name | the compacted revision, encoded like a key; the storage version |
//! | `auth`, `authRoles`, `authUsers` | as in the engine, without the prefix | as in the engine |
//!
//! Numbers are big-endian. Members and alarms belong to the source cluster, and are not copied.

mod export;
mod import;

use bytes::{Buf as _, BufMut as _, Bytes};

use super::index::Rev;

pub use export::write_snapshot;
pub(crate) use export::{Export, STORAGE_VERSION};
pub use import::{Import, ImportError, ImportSummary};

pub(super) const KEY_BUCKET: &[u8] = b"key";
const LEASE_BUCKET: &[u8] = b"lease";
const META_BUCKET: &[u8] = b"meta";
const ALARM_BUCKET: &[u8] = b"alarm";
/// The auth buckets in order, each with the prefix of its pairs in the engine.
const AUTH_BUCKETS: [(&[u8], &[u8]); 3] = [
    (b"auth", b"ua"),
    (b"authRoles", b"ur"),
    (b"authUsers", b"uu"),
];

const FINISHED_COMPACTION_KEY: &[u8] = b"finishedCompactRev";
const SCHEDULED_COMPACTION_KEY: &[u8] = b"scheduledCompactRev";
const STORAGE_VERSION_KEY: &[u8] = b"storageVersion";

/// etcd's `leasepb.Lease`, without the checkpoint of the remaining TTL.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
struct EtcdLease {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    ttl_s: i64,
}

/// The key of a record in the bucket `key`.
pub(super) fn record_key(rev: Rev, is_tombstone: bool) -> Bytes {
    let mut key = Vec::with_capacity(18);
    key.put_i64(rev.main);
    key.put_u8(b'_');
    key.put_u64(rev.sub.into());
    if is_tombstone {
        key.put_u8(b't');
    }
    key.into()
}

/// Reverses [`record_key`].
fn parse_record_key(mut key: &[u8]) -> Option<(Rev, bool)> {
    let main = key.try_get_i64().ok()?;
    let separator = key.try_get_u8().ok()?;
    let sub = u32::try_from(key.try_get_u64().ok()?).ok()?;
    let is_valid = separator == b'_' && matches!(key, [] | [b't']);
    is_valid.then_some((Rev { main, sub }, !key.is_empty()))
}

#[cfg(test)]
mod tests;
