//! What readers see: the published summary, the open record files, and index lookups that include
//! the entries which no checkpoint has stored yet.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quick_cache::sync::Cache;
use standby_core::Epoch;
use standby_zeo_protocol::{Oid, Tid};

use crate::command::StageId;
use crate::damage::Damage;
use crate::error::{Result, StoreError};
use crate::files::{File, FileSystem};
use crate::frame::Record;
use crate::framed::Framed;
use crate::index::{Extent, FileInfo, Index, Revision};
use crate::limits::READ_ATTEMPTS;
use crate::meta::{Holes, Meta, PackPoint, Summary};
use crate::options::StoreOptions;
use crate::part::Part;
use crate::recent::Recent;

/// The store's counters and flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Info {
    /// The last committed transaction.
    pub last: Tid,
    /// The number of objects.
    pub objects: u64,
    /// The size of the records, without blobs.
    pub bytes: u64,
    /// The first oid above all reserved and stored ones.
    pub next_oid: Oid,
    /// The time of the last pack.
    pub packed: Tid,
    /// Whether this node has yet to remove revisions for the last pack.
    pub compacting: bool,
    /// Whether no transaction has been committed since a forced promotion, a restore or a repair.
    pub new_history: bool,
    /// The epoch of the last forced promotion; zero if there was none.
    pub history: Epoch,
    /// The number of ranges after the last pack in which a fast recovery skipped revisions.
    pub holes: usize,
    /// Whether an import has begun and not ended.
    pub importing: bool,
}

/// Index entries that are not in the engine yet. Their tids are above all stored ones.
#[derive(Default)]
pub(crate) struct Overlay {
    pub revisions: BTreeMap<(Oid, Tid), Revision>,
    pub transactions: BTreeMap<Tid, Extent>,
}

/// An open record file.
#[derive(Clone)]
pub(crate) struct RecordFile {
    pub handle: Arc<dyn File>,
    pub info: FileInfo,
}

impl RecordFile {
    pub fn read(&self, offset: u64, len: usize) -> Result<Bytes> {
        let mut bytes = vec![0; len];
        self.handle.read_at(&mut bytes, offset)?;
        Ok(bytes.into())
    }
}

#[derive(Default)]
pub(crate) struct View {
    pub summary: Summary,
    pub compacted: PackPoint,
    pub holes: Holes,
    pub resyncing: bool,
    importing: bool,
    pub overlay: Overlay,
    /// The entries that the running checkpoint is storing.
    pub frozen: Arc<Overlay>,
    /// Changes whenever a lookup may have become stale for a reason that the overlays do not show.
    pub generation: u64,
    files: BTreeMap<u32, RecordFile>,
    live_bytes: u64,
}

impl View {
    pub fn publish(&mut self, meta: &Meta) {
        self.summary = meta.summary;
        self.compacted = meta.compacted;
        self.holes.clone_from(&meta.holes);
        self.resyncing = meta.resync.is_some();
        self.importing = meta.stages.contains_key(&StageId::IMPORT);
    }

    pub fn info(&self) -> Info {
        let Summary { pack, .. } = self.summary;
        Info {
            last: self.summary.last,
            objects: self.summary.objects,
            bytes: self.live_bytes,
            next_oid: self.summary.next_oid,
            packed: pack.tid,
            compacting: self.compacted != pack,
            new_history: self.summary.new_history,
            history: self.summary.history,
            holes: self
                .holes
                .iter()
                .filter(|hole| hole.through > pack.tid)
                .count(),
            importing: self.importing,
        }
    }

    pub fn files(&self) -> &BTreeMap<u32, RecordFile> {
        &self.files
    }

    pub fn set_file(&mut self, id: u32, file: RecordFile) {
        self.remove_file(id);
        self.live_bytes += file.info.len.saturating_sub(file.info.dead_bytes);
        self.files.insert(id, file);
    }

    pub fn remove_file(&mut self, id: u32) {
        if let Some(RecordFile { info, .. }) = self.files.remove(&id) {
            self.live_bytes -= info.len.saturating_sub(info.dead_bytes);
        }
    }

    /// The newest revision of `oid` up to `through` in the overlays.
    fn newest(&self, oid: Oid, through: Tid) -> Option<Revision> {
        [&self.overlay, &self.frozen].into_iter().find_map(|layer| {
            let mut revisions = layer.revisions.range((oid, Tid::ZERO)..=(oid, through));
            revisions.next_back().map(|(_, revision)| *revision)
        })
    }
}

/// The parts of the store that all threads use.
///
/// Lookups read the overlays before the engine, so they cannot miss an entry that a checkpoint
/// moves in between.
pub(crate) struct Shared {
    pub index: Index,
    pub files: Arc<dyn FileSystem>,
    pub options: StoreOptions,
    pub view: RwLock<View>,
    /// The newest published revision of recently used objects. Changed under the view's lock.
    pub heads: Cache<Oid, Revision>,
    /// Locked before the view.
    pub recent: Mutex<Recent>,
    pub damage: Damage,
}

impl Shared {
    pub fn file(&self, id: u32) -> Option<RecordFile> {
        self.view.read().files.get(&id).cloned()
    }

    /// The file `id`, unless a rewrite has removed it or cut it off before `offset`.
    pub fn file_with(&self, id: u32, offset: u64) -> Option<RecordFile> {
        self.file(id).filter(|file| offset < file.info.len)
    }

    /// The newest published revision of `oid` up to `through`.
    pub fn newest(&self, oid: Oid, through: Tid) -> Result<Option<Revision>> {
        let view = self.view.read();
        if let Some(head) = self.heads.get(&oid).filter(|head| head.tid <= through) {
            return Ok(Some(head));
        }
        let last = view.summary.last;
        let generation = view.generation;
        let in_memory = view.newest(oid, through.min(last));
        let unfinished_pack = Some(view.summary.pack).filter(|pack| *pack != view.compacted);
        drop(view);
        if in_memory.is_some() {
            return Ok(in_memory);
        }
        let stored = self.index.newest(oid, through.min(last))?;
        // After a resync, only a mark shows that the object was deleted and packed meanwhile.
        if let (Some(pack), Some(revision)) = (unfinished_pack, stored)
            && revision.tid <= pack.tid
            && self.index.is_garbage(oid, revision.tid, pack)?
        {
            return Ok(None);
        }
        if let Some(head) = stored.filter(|_| through >= last) {
            let view = self.view.read();
            if view.generation == generation && view.newest(oid, Tid::MAX).is_none() {
                self.heads.insert(oid, head);
            }
        }
        Ok(stored)
    }

    /// Reads a revision's record, without reporting damage; `None` if a pack has just removed it.
    pub fn read_record(&self, oid: Oid, mut revision: Revision) -> Result<Option<Framed<Record>>> {
        let tid = revision.tid;
        let part = Part::revision(oid, revision.tid);
        revision.check_size(oid, self.options.record_bytes_max)?;
        for _ in 0..READ_ATTEMPTS {
            let file = || self.file_with(revision.file, revision.offset);
            let read = file().map(|file| -> Result<_> {
                let frame = file.read(revision.offset, revision.frame_len as usize)?;
                Ok((Record::decode(frame.clone(), tid)?, frame))
            });
            // The file may have been cut off during the read.
            if let Some(read) = read.filter(|read| read.is_ok() || file().is_some()) {
                let (record, frame) = read.map_err(|error| error.reading(part))?;
                if record.oid != oid {
                    break;
                }
                return Ok(Some(Framed::new(
                    record,
                    frame,
                    revision.file,
                    revision.offset,
                )));
            }
            // A rewrite has moved the record.
            self.heads.remove(&oid);
            match self.newest(oid, tid)? {
                Some(moved) if moved.tid == tid => revision = moved,
                _ => return Ok(None),
            }
        }
        Err(StoreError::damaged("the index entry does not lead to the record").reading(part))
    }

    /// The first revision in the range, published or not.
    pub fn first_revision(
        &self,
        range: RangeInclusive<(Oid, Tid)>,
    ) -> Result<Option<(Oid, Revision)>> {
        if range.is_empty() {
            return Ok(None);
        }
        let view = self.view.read();
        let in_memory = [&view.overlay, &view.frozen].map(|layer| {
            let first = layer.revisions.range(range.clone()).next();
            first.map(|((oid, _), revision)| (*oid, *revision))
        });
        drop(view);
        let stored = self.index.revisions(range, 1)?;
        let found = in_memory.into_iter().flatten().chain(stored);
        Ok(found.min_by_key(|(oid, revision)| (*oid, revision.tid)))
    }

    /// Up to `limit` transactions in the range, in ascending order.
    pub fn transactions(
        &self,
        range: RangeInclusive<Tid>,
        limit: usize,
    ) -> Result<BTreeMap<Tid, Extent>> {
        let mut found = BTreeMap::new();
        if range.is_empty() {
            return Ok(found);
        }
        let view = self.view.read();
        for layer in [&view.overlay, &view.frozen] {
            found.extend(layer.transactions.range(range.clone()).take(limit));
        }
        drop(view);
        found.extend(self.index.transactions(range, limit)?);
        Ok(found.into_iter().take(limit).collect())
    }

    /// The greatest transaction up to `tid`.
    pub fn transaction_until(&self, tid: Tid) -> Result<Option<Tid>> {
        let view = self.view.read();
        let in_memory = [&view.overlay, &view.frozen]
            .into_iter()
            .find_map(|layer| layer.transactions.range(..=tid).next_back())
            .map(|(tid, _)| *tid);
        drop(view);
        match in_memory {
            Some(tid) => Ok(Some(tid)),
            None => Ok(self.index.transaction_until(tid)?.map(|(tid, _)| tid)),
        }
    }
}
