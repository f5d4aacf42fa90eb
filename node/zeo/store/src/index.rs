//! The index in the engine: its keys, its values and typed access to them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use standby_store::engine::{Batch, Engine, Pair};
use standby_zeo_protocol::{Oid, Tid};

use crate::decode::{Decoder, stored_len};
use crate::error::{Result, StoreError};
use crate::frame::Record;
use crate::limits::INDEX_BATCH;
use crate::meta::{Meta, PackPoint};
use crate::part::Part;

/// tid → [`Extent`].
const TRANSACTION: u8 = 1;
/// oid, tid → [`Revision`].
const REVISION: u8 = 2;
/// oid → marks: the [`PackPoint`]s up to which the object is garbage.
const GARBAGE: u8 = 3;
/// file ID → [`FileInfo`].
pub(crate) const FILE: u8 = 4;
pub(crate) const META: &[u8] = &[5];
/// tid, and oid for a revision → nothing: a [`Part`] that is lost. Releases before 0.3.0 ignore it.
const LOSS: u8 = 6;

/// The first key that is not written in ascending order.
pub const HOT_KEYS_FROM: &[u8] = &[REVISION];

/// An index entry for one revision of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revision {
    /// The transaction that wrote it.
    pub tid: Tid,
    /// Whether that transaction deleted the object.
    pub deleted: bool,
    /// Whether it has a blob.
    pub blob: bool,
    /// The size of its data.
    pub size: u32,
    pub(crate) file: u32,
    pub(crate) offset: u64,
    pub(crate) frame_len: u32,
}

impl Revision {
    pub(crate) fn of(record: &Record, file: u32, offset: u64, frame_len: usize) -> Self {
        Self {
            tid: record.tid,
            deleted: record.data.is_none(),
            blob: record.blob.is_some(),
            size: stored_len(record.data.as_ref().map_or(0, Bytes::len)),
            file,
            offset,
            frame_len: stored_len(frame_len),
        }
    }

    /// Fails with [`StoreError::TooLarge`] if this revision of `oid` has more than `bytes_max` bytes.
    pub fn check_size(self, oid: Oid, bytes_max: u64) -> Result<()> {
        let bytes = u64::from(self.size);
        if bytes <= bytes_max {
            return Ok(());
        }
        Err(StoreError::TooLarge {
            part: Part::revision(oid, self.tid),
            bytes,
            bytes_max,
        })
    }
}

/// Where a transaction's frames are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    pub file: u32,
    pub offset: u64,
    pub len: u64,
    pub records: u64,
}

impl Extent {
    pub fn range(&self) -> Range<u64> {
        self.offset..self.offset + self.len
    }
}

/// What the index knows of a record file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileInfo {
    pub first: Tid,
    pub last: Tid,
    pub len: u64,
    /// The size of the records that a pack has removed from the index.
    pub dead_bytes: u64,
}

/// A batch of index changes.
#[derive(Default)]
pub(crate) struct Changes(Batch);

impl Changes {
    pub fn of_empty_store() -> Self {
        let mut changes = Self::default();
        changes.put_meta(&Meta::default());
        changes
    }

    pub fn is_full(&self) -> bool {
        self.0.changes.len() >= INDEX_BATCH
    }

    pub fn put_revision(&mut self, oid: Oid, revision: &Revision) {
        let mut value = Vec::with_capacity(22);
        value.put_u32(revision.file);
        value.put_u64(revision.offset);
        value.put_u32(revision.frame_len);
        value.put_u32(revision.size);
        value.extend([u8::from(revision.deleted), u8::from(revision.blob)]);
        self.0.put(revision_key(oid, revision.tid).to_vec(), value);
    }

    pub fn remove_revision(&mut self, oid: Oid, tid: Tid) {
        self.0.remove(revision_key(oid, tid).to_vec());
    }

    pub fn put_transaction(&mut self, tid: Tid, extent: &Extent) {
        let mut value = Vec::with_capacity(28);
        value.put_u32(extent.file);
        for field in [extent.offset, extent.len, extent.records] {
            value.put_u64(field);
        }
        self.0.put(key(TRANSACTION, tid.0).to_vec(), value);
    }

    pub fn remove_transaction(&mut self, tid: Tid) {
        self.0.remove(key(TRANSACTION, tid.0).to_vec());
    }

    pub fn set_garbage_marks(&mut self, oid: Oid, marks: &[PackPoint]) {
        let key = key(GARBAGE, oid.0).to_vec();
        let mut value = Vec::new();
        for mark in marks {
            mark.encode(&mut value);
        }
        if marks.is_empty() {
            self.0.remove(key);
        } else {
            self.0.put(key, value);
        }
    }

    pub fn put_file(&mut self, id: u32, file: &FileInfo) {
        let fields = [file.first.0, file.last.0, file.len, file.dead_bytes];
        let value = fields.map(u64::to_be_bytes).concat();
        self.0.put(key(FILE, id.into()).to_vec(), value);
    }

    pub fn remove_file(&mut self, id: u32) {
        self.0.remove(key(FILE, id.into()).to_vec());
    }

    pub fn set_lost(&mut self, part: Part, is_lost: bool) {
        let mut key = key(LOSS, part.tid.0).to_vec();
        key.extend(part.oid.into_iter().flat_map(Oid::to_bytes));
        if is_lost {
            self.0.put(key, Bytes::new());
        } else {
            self.0.remove(key);
        }
    }

    pub fn put_meta(&mut self, meta: &Meta) {
        self.0.put(META, meta.encode());
    }
}

/// The index as of the last checkpoint.
pub(crate) struct Index(pub Arc<dyn Engine>);

impl Index {
    /// Writes and empties `changes`.
    pub fn write(&self, changes: &mut Changes) -> Result<()> {
        if !changes.0.changes.is_empty() {
            self.0.write(std::mem::take(&mut changes.0))?;
        }
        Ok(())
    }

    pub fn write_if_full(&self, changes: &mut Changes) -> Result<()> {
        if changes.is_full() {
            self.write(changes)?;
        }
        Ok(())
    }

    pub fn write_durably(&self, changes: &mut Changes) -> Result<()> {
        self.write(changes)?;
        Ok(self.0.persist()?)
    }

    /// Replaces the index by that of an empty store, atomically and durably.
    pub fn clear(&self) -> Result<()> {
        self.0.begin_resync()?;
        self.0.write_resync(Changes::of_empty_store().0)?;
        Ok(self.0.finish_resync()?)
    }

    pub fn meta(&self) -> Result<Option<Meta>> {
        self.0.get(META)?.map(Meta::decode).transpose()
    }

    pub fn files(&self) -> Result<BTreeMap<u32, FileInfo>> {
        let pairs = self.0.range(Included(&[FILE]), Excluded(&[FILE + 1]));
        pairs.map(|pair| decode_file(pair?)).collect()
    }

    pub fn losses(&self) -> Result<BTreeSet<Part>> {
        let pairs = self.0.range(Included(&[LOSS]), Excluded(&[LOSS + 1]));
        let decode = |(key, _): Pair| {
            let mut key = key_fields(key)?;
            let tid = key.tid()?;
            let oid = key.oid().ok();
            key.finish(Part { tid, oid })
        };
        pairs.map(|pair| decode(pair?)).collect()
    }

    /// The newest revision of `oid` up to `through`.
    pub fn newest(&self, oid: Oid, through: Tid) -> Result<Option<Revision>> {
        let from = revision_key(oid, Tid::ZERO);
        let to = revision_key(oid, through);
        let pair = self.0.last(Included(&from), Included(&to))?;
        let found = pair.map(decode_revision).transpose()?;
        Ok(found.map(|(_, revision)| revision))
    }

    /// Up to `limit` revisions in the range, ordered by oid and tid.
    pub fn revisions(
        &self,
        range: RangeInclusive<(Oid, Tid)>,
        limit: usize,
    ) -> Result<Vec<(Oid, Revision)>> {
        let (from, to) = range.into_inner();
        let from = revision_key(from.0, from.1);
        let to = revision_key(to.0, to.1);
        let pairs = self.0.range(Included(&from), Included(&to)).take(limit);
        pairs.map(|pair| decode_revision(pair?)).collect()
    }

    /// Up to `limit` transactions in the range, in ascending order.
    pub fn transactions(
        &self,
        range: RangeInclusive<Tid>,
        limit: usize,
    ) -> Result<Vec<(Tid, Extent)>> {
        let from = key(TRANSACTION, range.start().0);
        let to = key(TRANSACTION, range.end().0);
        let pairs = self.0.range(Included(&from), Included(&to)).take(limit);
        pairs.map(|pair| decode_transaction(pair?)).collect()
    }

    pub fn transaction_until(&self, tid: Tid) -> Result<Option<(Tid, Extent)>> {
        let to = key(TRANSACTION, tid.0);
        let pair = self.0.last(Included(&[TRANSACTION]), Included(&to))?;
        pair.map(decode_transaction).transpose()
    }

    /// Whether `pack` or an earlier one found the revision unreachable.
    pub fn is_garbage(&self, oid: Oid, tid: Tid, pack: PackPoint) -> Result<bool> {
        let applies = |mark: &PackPoint| mark.sequence <= pack.sequence && tid <= mark.tid;
        Ok(self.garbage_marks(oid)?.iter().any(applies))
    }

    pub fn garbage_marks(&self, oid: Oid) -> Result<Vec<PackPoint>> {
        decode_marks(self.0.get(&key(GARBAGE, oid.0))?.unwrap_or_default())
    }

    /// Removes the selected garbage marks of one batch that starts at `from`. Returns where the
    /// next batch starts.
    pub fn remove_garbage_marks(
        &self,
        from: Oid,
        select: impl Fn(PackPoint) -> bool,
    ) -> Result<Option<Oid>> {
        let mut changes = Changes::default();
        let mut next = None;
        let from = key(GARBAGE, from.0);
        let pairs = self.0.range(Included(&from), Excluded(&[GARBAGE + 1]));
        for (count, pair) in pairs.enumerate() {
            let (key, value) = pair?;
            let oid = key_fields(key)?.oid()?;
            if count == INDEX_BATCH {
                next = Some(oid);
                break;
            }
            let mut marks = decode_marks(value)?;
            if marks.extract_if(.., |mark| select(*mark)).count() > 0 {
                changes.set_garbage_marks(oid, &marks);
            }
        }
        self.write(&mut changes)?;
        Ok(next)
    }
}

/// Scans all revisions in batches, so that no engine snapshot is held for long.
pub(crate) struct RevisionScan {
    next: Option<(Oid, Tid)>,
    through: Oid,
}

impl RevisionScan {
    pub fn new(oids: RangeInclusive<Oid>) -> Self {
        Self {
            next: Some((*oids.start(), Tid::ZERO)),
            through: *oids.end(),
        }
    }

    pub fn all() -> Self {
        Self::new(Oid::ROOT..=Oid(u64::MAX))
    }

    pub fn is_done(&self) -> bool {
        self.next.is_none()
    }

    pub fn next_batch(&mut self, index: &Index) -> Result<Vec<(Oid, Revision)>> {
        let Some(from) = self.next else {
            return Ok(Vec::new());
        };
        let mut batch = index.revisions(from..=(self.through, Tid::MAX), INDEX_BATCH + 1)?;
        let first_of_next = (batch.len() > INDEX_BATCH).then(|| batch.pop()).flatten();
        self.next = first_of_next.map(|(oid, revision)| (oid, revision.tid));
        Ok(batch)
    }
}

fn key(kind: u8, id: u64) -> [u8; 9] {
    let mut key = [kind; 9];
    key[1..].copy_from_slice(&id.to_be_bytes());
    key
}

fn revision_key(oid: Oid, tid: Tid) -> [u8; 17] {
    let mut key = [REVISION; 17];
    key[1..9].copy_from_slice(&oid.to_bytes());
    key[9..].copy_from_slice(&tid.to_bytes());
    key
}

fn key_fields(key: Bytes) -> Result<Decoder> {
    let mut key = Decoder::new(key, "index key");
    key.u8()?;
    Ok(key)
}

fn decode_revision((key, value): Pair) -> Result<(Oid, Revision)> {
    let mut key = key_fields(key)?;
    let mut value = Decoder::new(value, "index entry");
    let oid = key.oid()?;
    let revision = Revision {
        tid: key.tid()?,
        file: value.u32()?,
        offset: value.u64()?,
        frame_len: value.u32()?,
        size: value.u32()?,
        deleted: value.flag()?,
        blob: value.flag()?,
    };
    value.finish((oid, revision))
}

fn decode_transaction((key, value): Pair) -> Result<(Tid, Extent)> {
    let mut value = Decoder::new(value, "index entry");
    let extent = Extent {
        file: value.u32()?,
        offset: value.u64()?,
        len: value.u64()?,
        records: value.u64()?,
    };
    value.finish((key_fields(key)?.tid()?, extent))
}

pub(crate) fn decode_file((key, value): Pair) -> Result<(u32, FileInfo)> {
    let mut value = Decoder::new(value, "index entry");
    let id = u32::try_from(key_fields(key)?.u64()?).map_err(|_| value.error("invalid file ID"))?;
    let file = FileInfo {
        first: value.tid()?,
        last: value.tid()?,
        len: value.u64()?,
        dead_bytes: value.u64()?,
    };
    value.finish((id, file))
}

fn decode_marks(value: Bytes) -> Result<Vec<PackPoint>> {
    let count = value.len().div_ceil(PackPoint::BYTES);
    let mut input = Decoder::new(value, "garbage marks");
    (0..count).map(|_| PackPoint::decode(&mut input)).collect()
}
