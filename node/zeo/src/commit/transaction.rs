//! An open transaction: its encoded changes, and the serials that its vote checks.

use std::collections::BTreeMap;
use std::mem;
use std::ops::Range;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use standby_zeo_protocol::{Oid, Tid, record};
use standby_zeo_store::limits::PIECE_BYTES;
use standby_zeo_store::{Change, Command, Commit, Metadata, Revision, StageId};

use super::{Conflict, Refusal};
use crate::limits::{
    CONFLICT_BYTES_MAX, CONFLICTS_MAX, LOCK_KEPT, OID_MAX, RECORD_BYTES_MAX,
    TRANSACTION_OBJECTS_MAX, VOTES_MAX,
};

/// The newest published revision of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Current {
    /// Its serial.
    pub tid: Tid,
    /// Whether it deletes the object.
    pub deleted: bool,
}

impl From<Revision> for Current {
    fn from(revision: Revision) -> Self {
        Self {
            tid: revision.tid,
            deleted: revision.deleted,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lookup {
    Pending,
    Absent,
    /// The serial is kept as bytes, which need no padding in a [`Write`].
    Found {
        tid: [u8; 8],
        deleted: bool,
    },
}

impl Lookup {
    fn current(self, oid: Oid) -> Result<Option<Current>, Refusal> {
        match self {
            Self::Pending => Err(Refusal::Invalid(format!("object {oid} was not looked up"))),
            _ => Ok(self.found()),
        }
    }

    fn found(self) -> Option<Current> {
        let Self::Found { tid, deleted } = self else {
            return None;
        };
        let tid = Tid(u64::from_be_bytes(tid));
        Some(Current { tid, deleted })
    }
}

/// An object's last change. It has flags in place of options, so that it fits in
/// [`TRANSACTION_OBJECT_BYTES`](crate::limits::TRANSACTION_OBJECT_BYTES) even in a half-empty tree.
#[derive(Debug)]
struct Write {
    /// The revision that the client read. For a restore, the one whose data it repeats, or zero.
    basis: Tid,
    is_restore: bool,
    lookup: Lookup,
    /// Where the data starts in the encoded changes.
    offset: u64,
    size: u32,
    is_deletion: bool,
}

const _: () = assert!(size_of::<Write>() == 32);

impl Write {
    /// The revision that the client read; `None` for a restore, which is not checked.
    fn serial(&self) -> Option<Tid> {
        (!self.is_restore).then_some(self.basis)
    }

    /// `None` for a deletion.
    fn size(&self) -> Option<u32> {
        (!self.is_deletion).then_some(self.size)
    }
}

/// The changes of one transaction. Only an index of them and the last piece stay in memory.
#[derive(Debug)]
pub struct Transaction {
    metadata: Metadata,
    tid: Option<Tid>,
    stage: StageId,
    /// The number of encoded bytes that were taken as pieces. `buffer` holds the rest.
    staged: u64,
    buffer: BytesMut,
    writes: BTreeMap<Oid, Write>,
    reads: BTreeMap<Oid, (Tid, Lookup)>,
    blobs: BTreeMap<Oid, StageId>,
    /// Includes the stages of replaced blobs.
    blob_stages: Vec<StageId>,
    oldest_undone: Option<Tid>,
    votes: u32,
    /// The votes that hand out the first merge, which may need several batches.
    first_merge_votes: u32,
}

impl Transaction {
    /// Begins a transaction. `tid` is given when history is copied from another storage.
    pub fn new(metadata: Metadata, tid: Option<Tid>, stage: StageId) -> Self {
        Self {
            metadata,
            tid,
            stage,
            staged: 0,
            buffer: BytesMut::new(),
            writes: BTreeMap::new(),
            reads: BTreeMap::new(),
            blobs: BTreeMap::new(),
            blob_stages: Vec::new(),
            oldest_undone: None,
            votes: 0,
            first_merge_votes: 1,
        }
    }

    /// Writes an object that the client read at `serial`. A blob that it already has is kept.
    pub fn store(&mut self, oid: Oid, serial: Tid, data: Bytes) -> Result<(), Refusal> {
        let change = Change {
            oid,
            data: Some(data),
            data_txn: None,
            blob: self.blob(oid),
        };
        self.write(&change, Some(serial))
    }

    /// Writes an object with a staged blob. After a restore of the object, it is a restore too.
    pub fn store_blob(
        &mut self,
        oid: Oid,
        serial: Tid,
        data: Bytes,
        blob: StageId,
    ) -> Result<(), Refusal> {
        let restored = self.writes.get(&oid).filter(|write| write.is_restore);
        let change = Change {
            oid,
            data: Some(data),
            data_txn: (restored.map(|write| write.basis)).filter(|tid| *tid != Tid::ZERO),
            blob: Some(blob),
        };
        self.write(&change, restored.is_none().then_some(serial))
    }

    /// Deletes an object whose newest revision must be `serial`.
    pub fn delete(&mut self, oid: Oid, serial: Tid) -> Result<(), Refusal> {
        let change = Change {
            oid,
            data: None,
            data_txn: None,
            blob: None,
        };
        self.write(&change, Some(serial))
    }

    /// Adds a change, replacing an earlier one of the object. Without `serial` it is not checked.
    pub fn write(&mut self, change: &Change, serial: Option<Tid>) -> Result<(), Refusal> {
        let oid = change.oid;
        let size = (change.data.as_ref()).map(|data| record_size(oid, data));
        let size = size.transpose()?;
        if oid.0 > OID_MAX {
            let problem = format!("object ID {oid} is above the limit of {}", Oid(OID_MAX));
            return Err(Refusal::Invalid(problem));
        }
        let write = Write {
            basis: serial.or(change.data_txn).unwrap_or(Tid::ZERO),
            is_restore: serial.is_none(),
            lookup: Lookup::Pending,
            offset: self.size() + Change::HEADER_BYTES as u64,
            size: size.unwrap_or(0),
            is_deletion: size.is_none(),
        };
        change.encode(&mut self.buffer);
        self.writes.insert(oid, write);
        match change.blob {
            Some(stage) if self.blobs.insert(oid, stage) != Some(stage) => {
                self.blob_stages.push(stage);
            }
            Some(_) => {}
            None => drop(self.blobs.remove(&oid)),
        }
        self.check_count()
    }

    /// Requires that `serial` is still the object's newest revision at the commit.
    pub fn check_current(&mut self, oid: Oid, serial: Tid) -> Result<(), Refusal> {
        // Of two different serials the older one cannot be current.
        let (read, _) = self.reads.entry(oid).or_insert((serial, Lookup::Pending));
        *read = serial.min(*read);
        self.check_count()
    }

    /// Records that the changes undo `tid`, whose objects must survive until the commit.
    pub fn note_undo(&mut self, tid: Tid) {
        self.oldest_undone = Some(self.oldest_undone.map_or(tid, |oldest| oldest.min(tid)));
    }

    /// The next piece to submit, if at least `min_bytes` are buffered.
    pub fn take_piece(&mut self, min_bytes: usize) -> Option<Command> {
        let bytes = split_piece(&mut self.buffer, min_bytes)?;
        self.staged += bytes.len() as u64;
        let stage = self.stage;
        Some(Command::Piece { stage, bytes })
    }

    /// The number of objects that it writes or checks.
    pub fn objects(&self) -> usize {
        self.writes.len() + self.reads.len()
    }

    /// The number of blobs that it has staged.
    pub(crate) fn staged_blobs(&self) -> usize {
        self.blob_stages.len()
    }

    /// The commands that drop what the transaction has staged.
    pub fn abort(&mut self) -> Vec<Command> {
        let own = (mem::take(&mut self.staged) > 0).then_some(self.stage);
        (own.into_iter().chain(mem::take(&mut self.blob_stages)))
            .map(|stage| Command::DropStage { stage })
            .collect()
    }

    /// The size of the encoded changes, without blobs.
    pub fn size(&self) -> u64 {
        self.staged + self.buffer.len() as u64
    }

    /// The number of changed objects.
    pub(crate) fn written(&self) -> usize {
        self.writes.len()
    }

    /// The objects that get a blob, in ascending order.
    pub(crate) fn blob_oids(&self) -> impl Iterator<Item = Oid> {
        self.blobs.keys().copied()
    }

    /// The number of bytes that were taken as pieces.
    pub fn staged(&self) -> u64 {
        self.staged
    }

    /// The serial that the object's change was based on; `None` if there is no checked change.
    pub fn serial(&self, oid: Oid) -> Option<Tid> {
        self.writes.get(&oid)?.serial()
    }

    /// The size of the object's new data.
    pub(crate) fn record_bytes(&self, oid: Oid) -> usize {
        self.writes.get(&oid).map_or(0, |write| write.size as usize)
    }

    /// The stage of the object's new blob.
    pub fn blob(&self, oid: Oid) -> Option<StageId> {
        self.blobs.get(&oid).copied()
    }

    /// Locates an object's new data: a range of the stage, followed by buffered bytes. `None` if the
    /// object is deleted or not written.
    pub fn locate(&self, oid: Oid) -> Option<(StageId, Range<u64>, &[u8])> {
        let write = self.writes.get(&oid)?;
        let start = write.offset;
        let end = write.offset + u64::from(write.size()?);
        let in_buffer = |at: u64| usize::try_from(at.saturating_sub(self.staged)).ok();
        let buffered = self.buffer.get(in_buffer(start)?..in_buffer(end)?)?;
        let staged = start.min(self.staged)..end.min(self.staged);
        Some((self.stage, staged, buffered))
    }

    /// The objects whose newest revision must be looked up before [`Transaction::conflicts`].
    pub(super) fn pending(&self) -> Vec<Oid> {
        let writes = self.writes.iter().map(|(oid, write)| (*oid, write.lookup));
        let reads = self.reads.iter().map(|(oid, (_, lookup))| (*oid, *lookup));
        (writes.chain(reads))
            .filter_map(|(oid, lookup)| (lookup == Lookup::Pending).then_some(oid))
            .collect()
    }

    /// Records the newest published revision of an object.
    pub fn set_current(&mut self, oid: Oid, current: Option<Current>) {
        let found = |Current { tid, deleted }| Lookup::Found {
            tid: tid.to_bytes(),
            deleted,
        };
        self.set_lookup(oid, current.map_or(Lookup::Absent, found));
    }

    /// Discards the lookups of objects that a published commit has changed.
    pub(super) fn forget(&mut self, changed: &[Oid]) {
        for oid in changed {
            self.set_lookup(*oid, Lookup::Pending);
        }
    }

    /// Compares the serials with the lookups, and returns the conflicts that may be resolvable.
    pub(super) fn conflicts(&self) -> Result<Vec<Conflict>, Refusal> {
        for (&oid, &(read, lookup)) in &self.reads {
            let current = lookup.current(oid)?.filter(|current| !current.deleted);
            let committed = current.ok_or(Refusal::Missing(oid))?.tid;
            if committed != read {
                return Err(Refusal::ReadConflict(Conflict {
                    oid,
                    committed,
                    read,
                }));
            }
        }
        let mut conflicts = Vec::new();
        let mut bytes = 0;
        for (&oid, write) in &self.writes {
            let Some(read) = write.serial() else { continue };
            let current = match write.lookup.current(oid)? {
                None if write.is_deletion => return Err(Refusal::Missing(oid)),
                Some(current) if current.tid != read => current,
                _ => continue,
            };
            let committed = current.tid;
            let conflict = Conflict {
                oid,
                committed,
                read,
            };
            let size = write.size().filter(|_| self.can_merge(&conflict, current));
            bytes += size.ok_or(Refusal::Conflict(conflict))? as usize;
            let too_large = bytes > CONFLICT_BYTES_MAX && !conflicts.is_empty();
            if too_large || conflicts.len() == CONFLICTS_MAX {
                return Err(Refusal::Conflict(conflict));
            }
            conflicts.push(conflict);
        }
        Ok(conflicts)
    }

    /// The conflicts that the lookups so far show, and that may be resolvable. Without the lock
    /// there may be more.
    pub(crate) fn known_conflicts(&self) -> Vec<Conflict> {
        let conflict = |(&oid, write): (&Oid, &Write)| {
            let current = write.lookup.found()?;
            let conflict = Conflict {
                oid,
                committed: current.tid,
                read: write.serial().filter(|read| *read != current.tid)?,
            };
            (!write.is_deletion && self.can_merge(&conflict, current)).then_some(conflict)
        };
        let conflicts = self.writes.iter().filter_map(conflict);
        conflicts.take(CONFLICTS_MAX).collect()
    }

    /// Whether a conflict could be merged. That needs the old, the committed and the new state of the
    /// object, and it cannot be done for a blob.
    fn can_merge(&self, conflict: &Conflict, current: Current) -> bool {
        !current.deleted && conflict.read != Tid::ZERO && self.blob(conflict.oid).is_none()
    }

    /// Replaces an object's change by its merge with the committed revision.
    ///
    /// The lookup stays as it is. If a later commit has discarded it, the vote finds the next conflict.
    pub fn store_merged(&mut self, conflict: &Conflict, data: Bytes) -> Result<(), Refusal> {
        let lookup = self.writes.get(&conflict.oid).map(|write| write.lookup);
        self.store(conflict.oid, conflict.committed, data)?;
        self.set_lookup(conflict.oid, lookup.unwrap_or(Lookup::Pending));
        Ok(())
    }

    /// Counts a vote, and returns whether the client would send another one.
    pub fn count_vote(&mut self) -> bool {
        self.votes += 1;
        self.votes < VOTES_MAX
    }

    /// Notes that the current vote leaves some of its conflicts to the next one.
    pub(crate) fn split_merge(&mut self) {
        if self.votes + 1 == self.first_merge_votes {
            self.first_merge_votes += 1;
        }
    }

    /// Whether storing a merged object renews the lock. The first merge may be long, and goes on
    /// without the lock; later ones cover only what others have changed again meanwhile.
    pub fn merges_under_lock(&self) -> bool {
        self.votes > self.first_merge_votes
    }

    /// How long the lock is kept for the client's next merged object or vote.
    pub(super) fn merge_timeout(&self) -> Duration {
        LOCK_KEPT * (1 + self.votes.saturating_sub(self.first_merge_votes))
    }

    /// The ID of a transaction that is copied from another storage.
    pub(crate) fn tid(&self) -> Option<Tid> {
        self.tid
    }

    pub(super) fn oldest_undone(&self) -> Option<Tid> {
        self.oldest_undone
    }

    /// Whether the vote checks the serial of an object in `others`, which are sorted.
    pub(super) fn checks_any(&self, others: &[Oid]) -> bool {
        let checks = |oid: &Oid| self.serial(*oid).is_some() || self.reads.contains_key(oid);
        if others.len() < self.writes.len() + self.reads.len() {
            return others.iter().any(checks);
        }
        let checked = self.writes.iter().filter(|(_, write)| !write.is_restore);
        (checked.map(|(oid, _)| oid).chain(self.reads.keys()))
            .any(|oid| others.binary_search(oid).is_ok())
    }

    /// Returns the commit, and the objects that it writes in ascending order.
    pub(super) fn take_commit(
        &mut self,
        previous: Tid,
        tid: Tid,
        is_queued: impl Fn(Oid) -> bool,
    ) -> (Commit, Vec<Oid>) {
        // Only a restore can write an object that a queued commit creates.
        let is_new = |(oid, write): &(&Oid, &Write)| {
            write.lookup == Lookup::Absent && (!write.is_restore || !is_queued(**oid))
        };
        let commit = Commit {
            previous,
            tid,
            metadata: self.metadata.clone(),
            new_objects: self.writes.iter().filter(is_new).count() as u64,
            stage: (mem::take(&mut self.staged) > 0).then_some(self.stage),
            changes: mem::take(&mut self.buffer).freeze(),
        };
        self.blob_stages.clear();
        (commit, mem::take(&mut self.writes).into_keys().collect())
    }

    fn set_lookup(&mut self, oid: Oid, lookup: Lookup) {
        if let Some(write) = self.writes.get_mut(&oid) {
            write.lookup = lookup;
        }
        if let Some(read) = self.reads.get_mut(&oid) {
            read.1 = lookup;
        }
    }

    fn check_count(&self) -> Result<(), Refusal> {
        if self.objects() <= TRANSACTION_OBJECTS_MAX {
            return Ok(());
        }
        Err(Refusal::Invalid(format!(
            "a transaction may write and check at most {TRANSACTION_OBJECTS_MAX} objects"
        )))
    }
}

/// Takes a piece from a buffer that has at least `min_bytes`.
pub(crate) fn split_piece(buffer: &mut BytesMut, min_bytes: usize) -> Option<Bytes> {
    let size = buffer.len().min(PIECE_BYTES);
    if size < min_bytes {
        return None;
    }
    let piece = buffer.split_to(size).freeze();
    if buffer.len() < PIECE_BYTES {
        // The rest must not keep a large record's allocation alive.
        *buffer = BytesMut::from(&buffer[..]);
    }
    Some(piece)
}

fn record_size(oid: Oid, data: &[u8]) -> Result<u32, Refusal> {
    let size = u32::try_from(data.len()).ok();
    size.filter(|_| data.len() <= RECORD_BYTES_MAX)
        .ok_or_else(|| {
            Refusal::Invalid(format!(
                "{} has {} bytes, but the limit is {RECORD_BYTES_MAX}; use a blob",
                record::describe(oid, data),
                data.len()
            ))
        })
}
