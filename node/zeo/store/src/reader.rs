//! Reads of objects and transactions. `as_of` hides later transactions, which lets a server order
//! its replies with its invalidations without holding a lock.

mod blob;
mod scrub;
mod transactions;

use std::sync::Arc;

use bytes::Bytes;
use standby_zeo_protocol::{Oid, Tid};

pub use blob::Blob;
pub use transactions::{Records, Scan, Scanned, Transaction};

use crate::command::StageId;
use crate::error::Result;
use crate::files::FileName;
use crate::frame::Record;
use crate::index::Revision;
use crate::store::Store;
use crate::view::{Info, Shared};

/// The result of a load.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Load {
    /// The revision that was current at the requested time.
    Found {
        /// The record.
        data: Bytes,
        /// The transaction that wrote it.
        start: Tid,
        /// The transaction from which it is no longer known to be current.
        end: Option<Tid>,
    },
    /// The object exists, but all its revisions are newer, or the requested one is in a hole.
    NoRevision,
    /// The object does not exist or is deleted.
    NoObject,
}

/// Reads the store from any thread. Methods may wait for the disk unless they say otherwise.
#[derive(Clone)]
pub struct Reader {
    store: Arc<Store>,
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Reader").field(&self.info()).finish()
    }
}

impl Reader {
    pub(crate) fn new(store: Arc<Store>) -> Self {
        Self { store }
    }

    fn shared(&self) -> &Arc<Shared> {
        &self.store.shared
    }

    /// The current counters and flags. Never waits.
    pub fn info(&self) -> Info {
        self.shared().view.read().info()
    }

    /// The last committed transaction. Never waits.
    pub fn last_tid(&self) -> Tid {
        self.shared().view.read().summary.last
    }

    /// [`Reader::load_before`] for a current revision in memory; otherwise `None`. Never waits.
    pub fn try_load_before(&self, oid: Oid, before: Tid, as_of: Tid) -> Option<Load> {
        let head = self.cached_revision(oid)??;
        if head.tid >= before || head.tid > as_of {
            return None;
        }
        let file = self.shared().file(head.file)?;
        let mut frame = vec![0; head.frame_len as usize];
        file.handle
            .read_cached_at(&mut frame, head.offset)
            .then_some(())?;
        let record = Record::decode(frame.into(), head.tid).ok();
        Some(load_of(record.filter(|record| record.oid == oid)?, None))
    }

    /// Loads the newest revision of `oid` that is older than `before`.
    pub fn load_before(&self, oid: Oid, before: Tid, as_of: Tid) -> Result<Load> {
        let as_of = as_of.min(self.last_tid());
        let Some(head) = self.revision(oid, as_of)? else {
            return Ok(Load::NoObject);
        };
        if head.tid < before {
            let record = self.read(oid, head)?;
            return Ok(record.map_or(Load::NoObject, |record| load_of(record, None)));
        }
        let at = before.previous();
        let Some(found) = self.revision(oid, at)? else {
            return Ok(Load::NoRevision);
        };
        let later = (oid, found.tid.next())..=(oid, head.tid);
        let next = self.shared().first_revision(later)?;
        let mut end = next.map_or(head.tid, |(_, next)| next.tid);
        // Skipped revisions may precede one in a hole, so `found` is known only up to the hole.
        if let Some(hole) = self.shared().view.read().holes.containing(end) {
            end = found.tid.max(hole.after).next();
        }
        if at >= end {
            return Ok(Load::NoRevision);
        }
        let record = self.read(oid, found)?;
        Ok(record.map_or(Load::NoRevision, |record| load_of(record, Some(end))))
    }

    /// The newest revision of `oid`, if that is known without the disk. Never waits.
    pub fn cached_revision(&self, oid: Oid) -> Option<Option<Revision>> {
        let view = self.shared().view.read();
        match self.shared().heads.get(&oid) {
            None => (oid >= view.summary.next_oid && oid.next() > oid).then_some(None),
            head => Some(head),
        }
    }

    /// The newest revision of `oid` up to `as_of`, which may be a deletion.
    pub fn revision(&self, oid: Oid, as_of: Tid) -> Result<Option<Revision>> {
        self.shared().newest(oid, as_of)
    }

    /// The revision of `oid` that transaction `tid` wrote.
    pub fn record(&self, oid: Oid, tid: Tid) -> Result<Option<Record>> {
        match self.revision(oid, tid)? {
            Some(revision) if revision.tid == tid => self.read(oid, revision),
            _ => Ok(None),
        }
    }

    /// Up to `limit` revisions of `oid`, newest first. Stops where revisions may be missing.
    pub fn history(&self, oid: Oid, mut as_of: Tid, limit: usize) -> Result<Vec<Revision>> {
        let mut history = Vec::new();
        while history.len() < limit
            && let Some(revision) = self.revision(oid, as_of)?
        {
            history.push(revision);
            if self.in_hole(revision.tid) {
                break;
            }
            as_of = revision.tid.previous();
        }
        Ok(history)
    }

    /// The least object from `from` on, with its newest revision, which may be a deletion.
    pub fn next_object(&self, mut from: Oid, as_of: Tid) -> Result<Option<(Oid, Revision)>> {
        let end = (Oid(u64::MAX), Tid::MAX);
        while let Some((oid, _)) = self.shared().first_revision((from, Tid::ZERO)..=end)? {
            if let Some(revision) = self.revision(oid, as_of)? {
                return Ok(Some((oid, revision)));
            }
            if oid == end.0 {
                break;
            }
            from = oid.next();
        }
        Ok(None)
    }

    /// Opens the blob of one revision.
    pub fn open_blob(&self, oid: Oid, tid: Tid) -> Result<Option<Blob>> {
        let Some(info) = self.record(oid, tid)?.and_then(|record| record.blob) else {
            return Ok(None);
        };
        match Blob::open(self.shared(), FileName::Blob(oid, tid), info) {
            // A running compaction removes a blob before its index entry.
            Err(error) if error.is_corruption() && !self.keeps(oid, tid)? => Ok(None),
            opened => self.shared().checked(opened).map(Some),
        }
    }

    /// Like [`Reader::open_blob`], but damage is only returned. Reporting it may stop the node,
    /// which would end the export or the check that is looking for it.
    pub fn inspect_blob(&self, oid: Oid, tid: Tid) -> Result<Option<Blob>> {
        let Some(info) = self.record(oid, tid)?.and_then(|record| record.blob) else {
            return Ok(None);
        };
        match Blob::open(self.shared(), FileName::Blob(oid, tid), info) {
            Err(_) if !self.keeps(oid, tid)? => Ok(None),
            opened => opened?.inspected().map(Some),
        }
    }

    /// Whether a revision exists, and outlasts the compaction of the last pack.
    pub fn keeps(&self, oid: Oid, tid: Tid) -> Result<bool> {
        let pack = self.shared().view.read().summary.pack;
        // A compaction removes an object's revisions before its marks, so the marks are read first.
        if self.shared().index.is_garbage(oid, tid, pack)? {
            return Ok(false);
        }
        let newest = self.revision(oid, tid.max(pack.tid))?;
        Ok(newest.is_some_and(|newest| newest.tid == tid))
    }

    /// Reads applied bytes of a stage. Fails with an I/O error if they are not there.
    pub fn read_stage(&self, id: StageId, offset: u64, len: usize) -> Result<Bytes> {
        let writer = self.store.writer.lock();
        let covers = |size: u64| offset.saturating_add(len as u64) <= size;
        let stage = writer.meta.stages.get(&id);
        let stage = stage.filter(|stage| covers(stage.contents.size));
        let stage = stage.ok_or_else(|| std::io::Error::other("the stage was dropped"))?;
        let file = self.shared().files.open(FileName::Stage(stage.file))?;
        drop(writer);
        let mut bytes = vec![0; len];
        file.read_at(&mut bytes, offset)?;
        Ok(bytes.into())
    }

    /// Whether a fast recovery may have skipped revisions that were current at or after `tid`.
    pub fn has_holes_after(&self, tid: Tid) -> bool {
        let view = self.shared().view.read();
        view.holes.iter().any(|hole| hole.through > tid)
    }

    /// Why this node cannot remove the revisions of the last pack.
    pub fn compaction_failure(&self) -> Option<String> {
        if self.info().compacting && !self.store.has_space() {
            return Some(format!(
                "the disk has less than {} MiB of free space. Enlarge the volume or remove other \
                 files from it, and the pack continues by itself",
                crate::limits::MAINTENANCE_MIN_FREE_BYTES >> 20
            ));
        }
        let pack = self.shared().view.read().summary.pack;
        self.shared().damage.compaction_failure(pack)
    }

    fn in_hole(&self, tid: Tid) -> bool {
        self.shared().view.read().holes.containing(tid).is_some()
    }

    /// Reads a revision's record; `None` if a pack has just removed it.
    pub(crate) fn read(&self, oid: Oid, revision: Revision) -> Result<Option<Record>> {
        let read = self.shared().read_record(oid, revision);
        Ok(self.shared().checked(read)?.map(|framed| framed.value))
    }
}

fn load_of(record: Record, end: Option<Tid>) -> Load {
    let start = record.tid;
    record
        .data
        .map_or(Load::NoObject, |data| Load::Found { data, start, end })
}
