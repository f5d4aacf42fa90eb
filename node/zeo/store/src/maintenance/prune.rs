//! Removes the revisions that a pack made dead from the index, and deletes their blobs. This reads
//! no record and needs almost no free space. An object's revisions go oldest first, so an
//! interruption never makes an older one current.

use std::collections::BTreeMap;

use standby_zeo_protocol::{Oid, Tid};

use crate::error::Result;
use crate::files::FileName;
use crate::index::{Changes, Revision, RevisionScan};
use crate::meta::PackPoint;
use crate::store::Store;

pub(super) struct Prune {
    pack: PackPoint,
    /// Objects that were created after this are not counted.
    count_through: Tid,
    scan: RevisionScan,
    /// The last revision scanned. Its fate depends on the next one.
    held: Option<(Oid, Revision)>,
    last_counted: Option<Oid>,
    objects: u64,
}

impl Prune {
    pub fn new(pack: PackPoint, count_through: Tid) -> Self {
        Self {
            pack,
            count_through,
            scan: RevisionScan::all(),
            held: None,
            last_counted: None,
            objects: 0,
        }
    }

    /// Handles one batch. Returns the number of remaining objects after the last one.
    pub fn step(&mut self, store: &Store) -> Result<Option<u64>> {
        let index = &store.shared.index;
        let batch = self.scan.next_batch(index)?.into_iter().map(Some);
        let end = self.scan.is_done().then_some(None);
        let mut dead = Vec::new();
        for next in batch.chain(end) {
            let Some((oid, revision)) = std::mem::replace(&mut self.held, next) else {
                continue;
            };
            let superseded =
                next.is_some_and(|(of, newer)| of == oid && newer.tid <= self.pack.tid);
            if revision.tid <= self.pack.tid
                && (superseded
                    || revision.deleted
                    || index.is_garbage(oid, revision.tid, self.pack)?)
            {
                dead.push((oid, revision));
            } else if revision.tid <= self.count_through && self.last_counted != Some(oid) {
                self.last_counted = Some(oid);
                self.objects += 1;
            }
        }
        if !dead.is_empty() {
            remove(store, &dead)?;
        }
        Ok(self.scan.is_done().then_some(self.objects))
    }
}

fn remove(store: &Store, dead: &[(Oid, Revision)]) -> Result<()> {
    let shared = &store.shared;
    let mut changes = Changes::default();
    let mut dead_bytes = BTreeMap::new();
    for (oid, revision) in dead {
        // Before the index entry, without which nothing would remove the file after a crash.
        if revision.blob {
            shared.files.remove(FileName::Blob(*oid, revision.tid))?;
        }
        changes.remove_revision(*oid, revision.tid);
        *dead_bytes.entry(revision.file).or_insert(0) += u64::from(revision.frame_len);
    }
    let _checkpoints = store.checkpoints.lock();
    for (id, bytes) in dead_bytes {
        if let Some(mut file) = shared.file(id) {
            file.info.dead_bytes += bytes;
            changes.put_file(id, &file.info);
            shared.view.write().set_file(id, file);
        }
    }
    shared.index.write(&mut changes)?;
    let mut view = shared.view.write();
    view.generation += 1;
    for (oid, revision) in dead {
        if shared
            .heads
            .peek(oid)
            .is_some_and(|head| head.tid == revision.tid)
        {
            shared.heads.remove(oid);
        }
    }
    Ok(())
}
