//! Opens the store, checkpoints it, and discards records that were never published.
//!
//! Locks are taken in this order: `checkpoints`, `writer`, the view.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use quick_cache::sync::Cache;
use standby_core::Position;
use standby_store::engine::Engine;
use standby_zeo_protocol::{Oid, Tid};

use crate::damage::Damage;
use crate::error::{Result, StoreError};
use crate::files::{FileName, FileSystem, ignore_missing};
use crate::frame::{FILE_HEADER, Frame, invert_checksum};
use crate::index::{Changes, Index};
use crate::inventory::Inventory;
use crate::limits::{
    CACHE_ENTRY_BYTES, IO_BYTES, MAINTENANCE_MIN_FREE_BYTES, RECENT_BYTES_MAX, RECENT_CACHE_DIVISOR,
};
use crate::meta::{Meta, PackPoint};
use crate::options::StoreOptions;
use crate::recent::Recent;
use crate::scanner::Scanner;
use crate::view::{Overlay, RecordFile, Shared, View};
use crate::writer::{Unsynced, Writer};

pub(crate) const INDEX_EMPTY: &str = "the index is empty, although there are record files";

/// What the last checkpoint stored.
#[derive(Clone, Copy, Default)]
pub(crate) struct Durable {
    pub applied: Position,
    pub pack: PackPoint,
}

pub(crate) struct Store {
    pub shared: Arc<Shared>,
    pub writer: Mutex<Writer>,
    /// Held while the stored metadata or file table changes. Guards the released stage files that
    /// a snapshot still needs.
    pub checkpoints: Mutex<Vec<u64>>,
    pub durable: Mutex<Durable>,
    /// For each open snapshot, a number above the stage files that it may read.
    pub snapshots: Mutex<Vec<u64>>,
    /// Why a checkpoint has failed. The changes that it took are not stored, so no later checkpoint may
    /// succeed.
    checkpoint_failure: Mutex<Option<(io::ErrorKind, String)>>,
}

impl Store {
    pub fn open(
        engine: Arc<dyn Engine>,
        files: Arc<dyn FileSystem>,
        options: StoreOptions,
    ) -> Result<Self> {
        let index = Index(engine);
        let meta = load_meta(&index, &*files)?;
        let mut view = View::default();
        view.publish(&meta);
        let damage = Damage::default();
        *damage.losses.lock() = index.losses()?;
        let records = index.files()?;
        let inventory = Inventory::take(&*files, &meta, &records)?;
        for file in &inventory.listed {
            let Some(error) = file.damage() else { continue };
            if !options.is_only_copy {
                return Err(error);
            }
            tracing::error!(%error, "a file is damaged; serving what is intact");
            damage.files.lock().extend(file.name.records_id());
        }
        if !options.keeps_leftovers {
            inventory.discard_leftovers(&*files)?;
        }
        for (id, info) in records {
            if let Some(handle) = ignore_missing(files.open(FileName::Records(id)))? {
                view.set_file(id, RecordFile { handle, info });
            }
        }
        let recent_bytes = RECENT_BYTES_MAX.min(options.cache_bytes / RECENT_CACHE_DIVISOR);
        let heads = (options.cache_bytes - recent_bytes) / CACHE_ENTRY_BYTES;
        let heads = usize::try_from(heads).unwrap_or(usize::MAX);
        let shared = Arc::new(Shared {
            index,
            files,
            options,
            view: RwLock::new(view),
            heads: Cache::new(heads.max(1)),
            recent: Mutex::new(Recent::new(recent_bytes)),
            damage,
        });
        let store = Self {
            durable: Mutex::new(Durable::of(&meta)),
            writer: Mutex::new(Writer::new(&shared, meta)),
            checkpoints: Mutex::default(),
            snapshots: Mutex::default(),
            checkpoint_failure: Mutex::default(),
            shared,
        };
        if !store.shared.options.keeps_leftovers {
            store.discard_tail()?;
        }
        Ok(store)
    }

    /// Whether the disk can take a write to the index. The node checks this itself before it applies.
    pub fn has_space(&self) -> bool {
        self.shared.index.0.free_bytes() >= MAINTENANCE_MIN_FREE_BYTES
    }

    /// Makes everything applied so far durable: first the files, then the index and the metadata
    /// in one batch. Applying continues meanwhile.
    pub fn checkpoint(&self) -> Result<()> {
        let mut released = self.checkpoints.lock();
        if let Some((kind, cause)) = &*self.checkpoint_failure.lock() {
            let message = format!("an earlier checkpoint failed: {cause}");
            return Err(io::Error::new(*kind, message).into());
        }
        let mut writer = self.writer.lock();
        let unsynced = std::mem::take(&mut writer.unsynced);
        let meta = writer.meta.clone();
        if !unsynced.any {
            return Ok(());
        }
        let mut changes = Changes::default();
        let frozen = self.freeze(&unsynced.files, &mut changes);
        drop(writer);

        let stored = self.store(&unsynced, &frozen, &meta, changes);
        stored.inspect_err(|error| {
            let kind = if error.is_disk_full() {
                io::ErrorKind::StorageFull
            } else {
                io::ErrorKind::Other
            };
            *self.checkpoint_failure.lock() = Some((kind, error.to_string()));
        })?;

        let mut view = self.shared.view.write();
        view.frozen = Arc::default();
        view.generation += 1;
        drop(view);
        *self.durable.lock() = Durable::of(&meta);
        released.extend(unsynced.released_stages);
        let needed_below = self.snapshots.lock().iter().copied().max().unwrap_or(0);
        for file in released.extract_if(.., |file| *file >= needed_below) {
            self.shared.files.remove(FileName::Stage(file))?;
        }
        Ok(())
    }

    fn store(
        &self,
        unsynced: &Unsynced,
        frozen: &Overlay,
        meta: &Meta,
        mut changes: Changes,
    ) -> Result<()> {
        let index = &self.shared.index;
        self.sync(&unsynced.files.iter().copied().collect::<Vec<_>>())?;
        // Marks have no effect until the stored pack sequence reaches theirs.
        let mut marks = Changes::default();
        for (pack, oids) in &unsynced.garbage {
            for oid in oids {
                marks.set_garbage_marks(*oid, &[*pack]);
                index.write_if_full(&mut marks)?;
            }
        }
        index.write(&mut marks)?;
        for ((oid, _), revision) in &frozen.revisions {
            changes.put_revision(*oid, revision);
        }
        for (tid, extent) in &frozen.transactions {
            changes.put_transaction(*tid, extent);
        }
        changes.put_meta(meta);
        index.write_durably(&mut changes)
    }

    /// Syncs files, and writes any record file again that was deleted meanwhile. Deleted files are looked
    /// for after the sync, so that one which made the sync fail is certain to be found.
    fn sync(&self, names: &[FileName]) -> Result<()> {
        let files = &self.shared.files;
        let synced = match files.sync(names) {
            // A repeated sync could succeed although the data is lost.
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
            synced => synced,
        };
        let mut has_rewritten = false;
        for name in names {
            if let FileName::Records(id) = *name
                && files
                    .open(*name)
                    .is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
            {
                self.rewrite_deleted(id)?;
                has_rewritten = true;
            }
        }
        if has_rewritten {
            return Ok(files.sync(names)?);
        }
        Ok(synced?)
    }

    /// Copies a record file that was deleted under the store from its open handle. Otherwise the
    /// next exit would lose it, with every transaction that is appended until then.
    fn rewrite_deleted(&self, id: u32) -> Result<()> {
        let mut writer = self.writer.lock();
        let Some(mut file) = self.shared.file(id) else {
            return Ok(());
        };
        let name = FileName::Records(id);
        let size = file.handle.size()?;
        tracing::error!(file = ?name, "a record file was deleted; writing it again");
        let copy = self.shared.files.create(name)?;
        for offset in (0..size).step_by(IO_BYTES) {
            let len = usize::try_from(size - offset).map_or(IO_BYTES, |left| left.min(IO_BYTES));
            copy.write_at(&file.read(offset, len)?, offset)?;
        }
        writer.appender.replace_handle(id, &copy);
        file.handle = copy;
        self.shared.view.write().set_file(id, file);
        Ok(())
    }

    fn freeze(&self, files: &BTreeSet<FileName>, changes: &mut Changes) -> Arc<Overlay> {
        let mut view = self.shared.view.write();
        for name in files {
            if let FileName::Records(id) = name
                && let Some(file) = view.files().get(id)
            {
                changes.put_file(*id, &file.info);
            }
        }
        view.frozen = Arc::new(std::mem::take(&mut view.overlay));
        Arc::clone(&view.frozen)
    }

    /// Removes the transactions after [`Meta::last_held`]: a partly applied commit, or what an
    /// abandoned resync received. The metadata is stored first, so a start finishes the job.
    pub fn discard_tail(&self) -> Result<()> {
        let held = {
            let mut writer = self.writer.lock();
            writer.abandon_commit();
            writer.meta.last_held()
        };
        self.checkpoint()?;
        let _checkpoints = self.checkpoints.lock();
        let mut files: BTreeMap<_, _> = self.shared.view.read().files().clone();
        files.retain(|_, file| file.info.last > held);
        for (id, file) in files {
            self.truncate_file(id, file, held)?;
        }
        let mut writer = self.writer.lock();
        let open = writer
            .meta
            .resync
            .as_ref()
            .and_then(|progress| progress.transaction);
        writer.appender.resume(open);
        Ok(())
    }

    fn truncate_file(&self, id: u32, mut file: RecordFile, held: Tid) -> Result<()> {
        let Shared { index, files, .. } = &*self.shared;
        let kept = index
            .transaction_until(held)?
            .filter(|(_, extent)| extent.file == id);
        let end = kept.map_or(FILE_HEADER.len() as u64, |(_, extent)| extent.range().end);
        let mut scanner = Scanner::new(Arc::clone(&file.handle), end..file.info.len);
        let mut changes = Changes::default();
        let mut tid = Tid::ZERO;
        while let Some(frame) = scanner.next_frame()? {
            let placeholder = |_| Frame::decode(invert_checksum(&frame), tid);
            match Frame::decode(frame.clone(), tid).or_else(placeholder)? {
                Frame::Header(header) => {
                    tid = header.tid;
                    changes.remove_transaction(tid);
                }
                Frame::Record(record) => {
                    changes.remove_revision(record.oid, tid);
                    if record.blob.is_some() && files.owns_blobs() {
                        files.remove(FileName::Blob(record.oid, tid))?;
                    }
                }
            }
            index.write_if_full(&mut changes)?;
        }
        if let Some((last, _)) = kept {
            (file.info.last, file.info.len) = (last, end);
            changes.put_file(id, &file.info);
            index.write_durably(&mut changes)?;
            file.handle.truncate(end)?;
            // A new handle shows a scrub that the file has changed under it.
            file.handle = files.open(FileName::Records(id))?;
            self.shared.view.write().set_file(id, file);
        } else {
            changes.remove_file(id);
            index.write_durably(&mut changes)?;
            self.shared.view.write().remove_file(id);
            files.remove(FileName::Records(id))?;
        }
        Ok(())
    }

    /// Drops what an unfinished resync has received, because the log continues the state instead.
    pub fn abandon_resync(&self) -> Result<()> {
        let own = self.writer.lock().meta.summary.pack.sequence;
        let mut next = Some(Oid::ROOT);
        while let Some(from) = next {
            let received = |mark: PackPoint| mark.sequence > own;
            next = self.shared.index.remove_garbage_marks(from, received)?;
        }
        let mut writer = self.writer.lock();
        if let Some(blob) = writer.meta.resync.take().and_then(|progress| progress.blob) {
            writer.release_stage(blob.stage);
        }
        writer.publish()?;
        drop(writer);
        self.discard_tail()?;
        self.recheck_losses()
    }

    /// Durably removes everything. No compaction may be running.
    pub fn clear(&self) -> Result<()> {
        let mut released = self.checkpoints.lock();
        let mut writer = self.writer.lock();
        let mut view = self.shared.view.write();
        let generation = view.generation + 1;
        *view = View::default();
        view.generation = generation;
        self.shared.heads.clear();
        drop(view);
        self.shared.recent.lock().clear();
        self.shared.index.clear()?;
        self.shared.damage.clear();
        *writer = Writer::new(&self.shared, Meta::default());
        *self.durable.lock() = Durable::default();
        released.clear();
        for name in self.shared.files.list()? {
            self.shared.files.remove(name)?;
        }
        if self.shared.files.owns_blobs() {
            self.shared.files.remove_blobs()?;
        }
        Ok(())
    }
}

impl Durable {
    fn of(meta: &Meta) -> Self {
        Self {
            applied: meta.applied,
            pack: meta.summary.pack,
        }
    }
}

/// Reads the metadata, or stores that of an empty store. A store has metadata before it has its first
/// file, so files without metadata mean that the index was lost. They must not be taken for the
/// leftovers of a crash, which are deleted.
fn load_meta(index: &Index, files: &dyn FileSystem) -> Result<Meta> {
    if let Some(meta) = index.meta()? {
        return Ok(meta);
    }
    if files.list()?.iter().any(|name| name.records_id().is_some()) {
        return Err(StoreError::damaged(INDEX_EMPTY));
    }
    index.write_durably(&mut Changes::of_empty_store())?;
    Ok(Meta::default())
}
