//! The state's layout in the engine. Each kind of key has a one-letter prefix.
//!
//! | key | value |
//! |---|---|
//! | `k` revision (8 bytes, big-endian) sub (4 bytes, big-endian) | the `mvccpb.KeyValue`; a tombstone has only its key |
//! | `l` lease ID (8 bytes, big-endian) | `statepb.Lease` |
//! | `m` + name | format, applied position, revision, compacted and swept revision, history, partial, mirror, bump |
//! | `n` alarm type (4 bytes) member ID (8 bytes) | empty |
//! | `u` + name | users and roles; see [`crate::auth`] |
//!
//! Numbers are big-endian so that records sort by revision.

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use standby_core::{Epoch, Index, Position};
use standby_store::engine::FjallOptions;

use super::index::Rev;
use crate::pb::mvccpb::event::EventType;
use crate::pb::mvccpb::{Event, KeyValue};

/// The version of this layout.
pub(crate) const FORMAT: i64 = 1;

pub(crate) const META_FORMAT: &[u8] = b"mformat";
pub(crate) const META_APPLIED: &[u8] = b"mapplied";
pub(crate) const META_REVISION: &[u8] = b"mrevision";
pub(crate) const META_COMPACTED: &[u8] = b"mcompacted";
pub(crate) const META_SWEPT: &[u8] = b"mswept";
/// The epoch that identifies the current history; absent if no data was ever lost.
pub(crate) const META_HISTORY: &[u8] = b"mhistory";
/// Exists while records above the current revision do: the first parts of a large entry.
pub(crate) const META_PARTIAL: &[u8] = b"mpartial";
/// A `mirrorpb.Mirroring`, while the cluster follows another etcd.
pub(crate) const META_MIRROR: &[u8] = b"mmirror";
/// The revision of a *bump*, which is the empty record that `etcdutl snapshot restore
/// --bump-revision` left in an imported etcd. etcd treats it as a key without a name, so it never
/// compacts it and always hashes it.
pub(crate) const META_BUMP: &[u8] = b"mbump";

/// Keys from here on are rewritten often. The records below are written once, in ascending order.
pub const HOT_KEYS_FROM: &[u8] = b"l";

/// Where a restore stores its cursor until it finishes. It sorts after every key of the state.
pub(crate) const RESTORE_CURSOR: &[u8] = b"\xffcursor";

/// The fields of `mvccpb.KeyValue` that the index needs. Decoding skips the value. Summaries store
/// only these, so another field needs a new version of the segments' format.
#[derive(Message)]
pub(super) struct Metadata {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    #[prost(int64, tag = "2")]
    pub create_revision: i64,
    #[prost(int64, tag = "4")]
    pub version: i64,
    #[prost(int64, tag = "6")]
    pub lease: i64,
}

/// Reduces a record to its [`Metadata`]. An undecodable one stays whole, for a start to report.
pub(super) fn summarize(record: &[u8]) -> Vec<u8> {
    Metadata::decode(record).map_or_else(|_| record.to_vec(), |kv| kv.encode_to_vec())
}

/// The engine's settings for this layout.
#[must_use]
pub fn engine_options() -> FjallOptions {
    FjallOptions {
        uses_segments: true,
        summarize: Some(summarize),
        ..FjallOptions::with_hot_keys_from(HOT_KEYS_FROM)
    }
}

pub(crate) const RECORD: u8 = b'k';
pub(crate) const LEASE: u8 = b'l';
pub(crate) const ALARM: u8 = b'n';

/// The engine key of the record of `rev`.
pub(crate) fn record_key(rev: Rev) -> Bytes {
    Bytes::copy_from_slice(&lookup_key(rev))
}

/// Like [`record_key`], without an allocation.
pub(crate) fn lookup_key(rev: Rev) -> [u8; 13] {
    let mut key = [RECORD; 13];
    key[1..9].copy_from_slice(&rev.main.to_be_bytes());
    key[9..].copy_from_slice(&rev.sub.to_be_bytes());
    key
}

/// Parses a record's engine key.
pub(crate) fn record_rev(key: &[u8]) -> Option<Rev> {
    let (&kind, rest) = key.split_first()?;
    let (main, sub) = rest.split_at_checked(8)?;
    (kind == RECORD).then_some(())?;
    let main = i64::from_be_bytes(main.try_into().ok()?);
    let sub = u32::from_be_bytes(sub.try_into().ok()?);
    Some(Rev { main, sub })
}

/// The engine key of the lease `id`.
pub(crate) fn lease_key(id: i64) -> Bytes {
    let mut key = BytesMut::with_capacity(9);
    key.put_u8(LEASE);
    key.put_i64(id);
    key.freeze()
}

/// Parses a lease's engine key.
pub(crate) fn lease_id(key: &[u8]) -> Option<i64> {
    let (&kind, rest) = key.split_first()?;
    (kind == LEASE).then_some(())?;
    Some(i64::from_be_bytes(rest.try_into().ok()?))
}

/// Encodes a record. Reads and watches return slices of it, so each value is in memory once and
/// does not pin its request buffer.
pub(crate) fn encode_record(kv: &KeyValue) -> Bytes {
    Bytes::from(kv.encode_to_vec())
}

/// Decodes the record of `rev`. A tombstone does not store its revision, so it is filled in here.
pub(crate) fn decode_record(rev: Rev, record: Bytes) -> Result<KeyValue, prost::DecodeError> {
    let mut kv = KeyValue::decode(record)?;
    if is_tombstone(&kv) {
        kv.mod_revision = rev.main;
    }
    Ok(kv)
}

/// Whether a record is a tombstone. A put has a version of at least 1.
pub(crate) const fn is_tombstone(kv: &KeyValue) -> bool {
    kv.version == 0
}

/// The watch event of a record.
pub(crate) fn event(kv: KeyValue, prev_kv: Option<KeyValue>) -> Event {
    let kind = if is_tombstone(&kv) {
        EventType::Delete
    } else {
        EventType::Put
    };
    Event {
        r#type: kind.into(),
        kv: Some(kv),
        prev_kv,
    }
}

pub(crate) fn encode_number(number: i64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

pub(crate) fn decode_number(bytes: &[u8]) -> Option<i64> {
    Some(i64::from_be_bytes(bytes.try_into().ok()?))
}

pub(crate) fn encode_position(position: Position) -> Bytes {
    let mut bytes = BytesMut::with_capacity(16);
    bytes.put_u64(position.epoch.0);
    bytes.put_u64(position.index.0);
    bytes.freeze()
}

pub(crate) fn decode_position(bytes: &[u8]) -> Option<Position> {
    let (epoch, index) = bytes.split_at_checked(8)?;
    let epoch = u64::from_be_bytes(epoch.try_into().ok()?);
    let index = u64::from_be_bytes(index.try_into().ok()?);
    Some(Position::new(Epoch(epoch), Index(index)))
}
