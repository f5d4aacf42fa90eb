//! Writes an image of the state as an etcd database, without a temporary file.

use std::collections::BTreeMap;
use std::io::{self, Write};

use bytes::Bytes;
use prost::Message as _;
use standby_bbolt::{Layout, Writer};

use super::{
    ALARM_BUCKET, AUTH_BUCKETS, EtcdLease, FINISHED_COMPACTION_KEY, KEY_BUCKET, LEASE_BUCKET,
    META_BUCKET, SCHEDULED_COMPACTION_KEY, STORAGE_VERSION_KEY, record_key,
};
use crate::error::EtcdError;
use crate::pb::mvccpb::KeyValue;
use crate::pb::statepb;
use crate::state::core::NOT_COMPACTED;
use crate::state::image::{Image, Record};
use crate::state::index::Rev;
use crate::state::records;

/// The storage version of written files. etcd 3.6 refuses a later one, 3.7 upgrades this one, and
/// older versions ignore it.
pub(crate) const STORAGE_VERSION: &str = "3.6.0";

/// An image whose size as a file is known.
pub(crate) struct Export {
    image: Image,
    layout: Layout,
}

impl Export {
    /// Reads the image once, to lay out the file.
    pub fn measure(image: Image) -> Result<Self, EtcdError> {
        let layout = write(&image, Writer::measuring());
        let layout = layout.map_err(|error| EtcdError::Storage(error.to_string()))?;
        Ok(Self { image, layout })
    }

    /// The file's size, without a checksum.
    pub const fn bytes(&self) -> u64 {
        self.layout.bytes()
    }

    /// Writes the file, without a checksum.
    pub fn write_to(&self, out: impl Write) -> io::Result<()> {
        write(&self.image, Writer::new(out, self.layout)?).map(drop)
    }
}

fn write(image: &Image, mut file: Writer<impl Write>) -> io::Result<Layout> {
    file.bucket(ALARM_BUCKET)?;
    for (bucket, prefix) in AUTH_BUCKETS {
        file.bucket(bucket)?;
        for pair in image.pairs_under(prefix) {
            let (key, value) = pair.map_err(io::Error::other)?;
            file.put(key, value)?;
        }
    }
    file.bucket(b"cluster")?;
    file.bucket(KEY_BUCKET)?;
    for record in image.etcd_records(image.head.revision) {
        let Record { rev, kv, encoded } = record.map_err(io::Error::other)?;
        file.put(record_key(rev, records::is_tombstone(&kv)), encoded)?;
    }
    file.bucket(LEASE_BUCKET)?;
    for pair in image.pairs_under(&[records::LEASE]) {
        let (key, value) = pair.map_err(io::Error::other)?;
        let id = records::decode_number(&key);
        let lease = EtcdLease {
            id: id.ok_or_else(|| io::Error::other(format!("{key:?} is not a valid lease ID")))?,
            ttl_s: statepb::Lease::decode(value)?.ttl_s,
        };
        file.put(key, lease.encode_to_vec().into())?;
    }
    file.bucket(b"members")?;
    file.bucket(b"members_removed")?;
    file.bucket(META_BUCKET)?;
    if image.head.compacted != NOT_COMPACTED {
        let main = image.head.compacted;
        let compacted = record_key(Rev { main, sub: 0 }, false);
        for key in [FINISHED_COMPACTION_KEY, SCHEDULED_COMPACTION_KEY] {
            file.put(Bytes::from_static(key), compacted.clone())?;
        }
    }
    file.put(STORAGE_VERSION_KEY.into(), STORAGE_VERSION.into())?;
    file.finish()
}

/// Writes a file for [`super::Import`], without a checksum, that is compacted at `revision`. `keys`
/// is called twice, and lists them by ascending revision. `ttl_s` gives the TTL of a lease.
pub fn write_snapshot<K: Iterator<Item = io::Result<KeyValue>>>(
    revision: i64,
    keys: impl Fn() -> K,
    ttl_s: fn(i64) -> i64,
    out: impl Write,
) -> io::Result<()> {
    let layout = write_keys(revision, keys(), ttl_s, Writer::measuring())?;
    write_keys(revision, keys(), ttl_s, Writer::new(out, layout)?).map(drop)
}

fn write_keys(
    revision: i64,
    keys: impl Iterator<Item = io::Result<KeyValue>>,
    ttl_s: fn(i64) -> i64,
    mut file: Writer<impl Write>,
) -> io::Result<Layout> {
    let key_at = |main| record_key(Rev { main, sub: 0 }, false);
    let mut leases = BTreeMap::new();
    file.bucket(KEY_BUCKET)?;
    for kv in keys {
        let kv = kv?;
        leases.extend((kv.lease != 0).then(|| (records::encode_number(kv.lease), kv.lease)));
        file.put(key_at(kv.mod_revision), records::encode_record(&kv))?;
    }
    file.bucket(LEASE_BUCKET)?;
    for (key, id) in leases {
        let ttl_s = ttl_s(id);
        file.put(key, EtcdLease { id, ttl_s }.encode_to_vec().into())?;
    }
    file.bucket(META_BUCKET)?;
    file.put(FINISHED_COMPACTION_KEY.into(), key_at(revision))?;
    file.finish()
}
