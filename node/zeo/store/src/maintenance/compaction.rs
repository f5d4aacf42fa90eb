//! The phases of a compaction. Each can be repeated, so one that is interrupted starts over.

use std::sync::atomic::AtomicBool;

use standby_zeo_protocol::Oid;

use super::prune::Prune;
use super::rewrite::{self, Group, Progress};
use crate::damage::FailedCompaction;
use crate::error::Result;
use crate::meta::{PackPoint, Summary};
use crate::store::Store;

enum Phase {
    /// Remove dead revisions from the index, their blobs, and the directories that are then empty.
    Prune(Prune),
    /// Reclaim their space in the record files.
    Rewrite(Vec<Group>),
    /// Remove the garbage marks from this oid on.
    Unmark(Oid),
}

pub(super) struct Compaction {
    pub pack: PackPoint,
    phase: Phase,
    /// The summary when the compaction started.
    start: Summary,
    /// The dead bytes in files that the disk had no room to rewrite.
    unfreed_bytes: u64,
}

impl Compaction {
    pub fn start(store: &Store, pack: PackPoint) -> Result<Self> {
        let start = store.shared.view.read().summary;
        // The scan counts the objects, so it must find all of them in the engine.
        store.checkpoint()?;
        Ok(Self {
            pack,
            phase: Phase::Prune(Prune::new(pack, start.last)),
            start,
            unfreed_bytes: 0,
        })
    }

    /// Returns whether there is more to do.
    pub fn step(&mut self, store: &Store, stopping: &AtomicBool) -> Result<bool> {
        let pack = self.pack;
        match &mut self.phase {
            Phase::Prune(prune) => {
                if let Some(objects) = prune.step(store)? {
                    let mut writer = store.writer.lock();
                    let count = &mut writer.meta.summary.objects;
                    *count = objects + count.saturating_sub(self.start.objects);
                    writer.publish()?;
                    drop(writer);
                    store.shared.files.remove_empty_directories();
                    self.phase = Phase::Rewrite(rewrite::plan(&store.shared, pack.tid));
                }
            }
            Phase::Rewrite(groups) => match groups.pop() {
                Some(group) => match rewrite::rewrite(store, &group, pack.tid, stopping)? {
                    Progress::Done => {}
                    Progress::Partial(rest) => groups.push(rest),
                    Progress::NoRoom(dead_bytes) => self.unfreed_bytes += dead_bytes,
                },
                None => self.phase = Phase::Unmark(Oid::ROOT),
            },
            Phase::Unmark(from) => {
                let used = |mark: PackPoint| mark.sequence <= pack.sequence;
                let checkpoints = store.checkpoints.lock();
                let next = store.shared.index.remove_garbage_marks(*from, used)?;
                drop(checkpoints);
                let Some(next) = next else {
                    return finish(store, pack, self.unfreed_bytes).map(|()| false);
                };
                *from = next;
            }
        }
        Ok(true)
    }
}

fn finish(store: &Store, pack: PackPoint, unfreed_bytes: u64) -> Result<()> {
    store.recheck_losses()?;
    if unfreed_bytes > 0 {
        let cause = format!(
            "{unfreed_bytes} bytes stay in use, because the disk has too little space to copy a \
             large transaction. Enlarge the volume or delete blobs, and pack again"
        );
        tracing::warn!(cause, "cannot free the space of the packed revisions");
        *store.shared.damage.failed_compaction.lock() = Some(FailedCompaction { pack, cause });
    }
    let mut writer = store.writer.lock();
    writer.meta.compacted = pack;
    writer.meta.holes.remove_through(pack.tid);
    tracing::info!(tid = %pack.tid, "removed the packed revisions");
    writer.publish()
}
