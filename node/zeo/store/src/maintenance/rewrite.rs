//! Reclaims dead space by copying the live records of a few files into a new one.
//!
//! The old and the new files are both registered while the index moves over. After a crash they
//! overlap, and the next compaction merges them. Files with a damaged live record stay as they are.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use standby_zeo_protocol::Tid;

use crate::error::{Result, StoreError};
use crate::files::FileName;
use crate::frame::{FILE_HEADER, Frame};
use crate::index::{Changes, Extent, FileInfo, Revision};
use crate::limits::{
    INDEX_BATCH, REWRITE_ALWAYS_BYTES, REWRITE_DEAD_DIVISOR, REWRITE_HEADROOM_BYTES,
    REWRITE_SYNC_BYTES,
};
use crate::part::Part;
use crate::scanner::Scanner;
use crate::store::Store;
use crate::view::{RecordFile, Shared};
use crate::walk::Walk;

/// Consecutive files that become one.
pub(super) struct Group {
    files: Vec<u32>,
    total: FileInfo,
}

impl Group {
    fn live_bytes(&self) -> u64 {
        self.total.len.saturating_sub(self.total.dead_bytes)
    }

    /// Whether a rewrite may get rid of damage, however little space it gains.
    fn is_damaged(&self, shared: &Shared) -> bool {
        let tids = Part::metadata(self.total.first)..Part::metadata(self.total.last.next());
        let has_losses = shared.damage.losses.lock().range(tids).next().is_some();
        has_losses
            || self
                .files
                .iter()
                .any(|id| shared.damage.files.lock().contains(id))
    }

    fn is_worth_rewriting(&self) -> bool {
        let FileInfo {
            len, dead_bytes, ..
        } = self.total;
        self.files.len() > 1
            || dead_bytes >= len.div_ceil(REWRITE_DEAD_DIVISOR)
            || (dead_bytes > 0 && len <= REWRITE_ALWAYS_BYTES)
    }
}

/// The groups to rewrite. The last needs the least free space and goes first.
pub(super) fn plan(shared: &Shared, packed: Tid) -> Vec<Group> {
    let view = shared.view.read();
    let files = view.files().iter().map(|(id, file)| Group {
        files: vec![*id],
        total: file.info,
    });
    let mut files: Vec<_> = files.filter(|file| file.total.first <= packed).collect();
    drop(view);
    files.sort_by_key(|file| file.total.first);
    let small = shared.options.file_bytes / 4;
    let mut groups: Vec<Group> = Vec::new();
    for file in files {
        match groups.last_mut() {
            Some(group)
                if file.total.first <= group.total.last
                    || group.live_bytes().max(file.live_bytes()) < small =>
            {
                group.files.extend(file.files);
                group.total.last = group.total.last.max(file.total.last);
                group.total.len += file.total.len;
                group.total.dead_bytes += file.total.dead_bytes;
            }
            _ => groups.push(file),
        }
    }
    groups.retain(|group| group.is_worth_rewriting() || group.is_damaged(shared));
    groups.sort_by_key(|group| std::cmp::Reverse(group.live_bytes()));
    groups
}

pub(super) fn rewrite(
    store: &Store,
    group: &Group,
    packed: Tid,
    stopping: &AtomicBool,
) -> Result<()> {
    let shared = &store.shared;
    let needed = group.live_bytes();
    let free = shared.index.0.free_bytes();
    if needed > free.saturating_sub(REWRITE_HEADROOM_BYTES) {
        tracing::warn!(
            needed,
            free,
            "too little disk space to rewrite a record file; the next pack retries"
        );
        return Ok(());
    }
    let id = store.writer.lock().appender.allocate_file();
    let copied = copy(shared, group, id, packed, stopping).inspect_err(|_| {
        // The next start removes it otherwise.
        let _ = shared.files.remove(FileName::Records(id));
    });
    let mut file = match copied {
        Err(error @ StoreError::Unreadable { .. }) => {
            shared.report(&error);
            tracing::error!(%error, "the pack leaves a damaged record file as it is");
            return Ok(());
        }
        copied => copied?,
    };
    let is_empty = file.info.len == FILE_HEADER.len() as u64;
    if !is_empty {
        // While entries point to either file, reads of both must check the index.
        let old = group
            .files
            .iter()
            .filter_map(|id| Some((*id, shared.file(*id)?)));
        let mut files: Vec<_> = old.chain([(id, file.clone())]).collect();
        for (_, file) in &mut files {
            file.info.dead_bytes = file.info.dead_bytes.max(1);
        }
        update_table(store, files, &[])?;
        index_file(shared, id, &file)?;
    }
    remove_dropped_transactions(shared, group)?;
    file.info.dead_bytes = 0;
    update_table(
        store,
        Vec::from_iter((!is_empty).then_some((id, file))),
        &group.files,
    )?;
    for id in group.files.iter().chain(is_empty.then_some(&id)) {
        shared.files.remove(FileName::Records(*id))?;
    }
    Ok(())
}

/// Writes and syncs the new file. Packed transactions without records are dropped, except the one
/// at the pack time, from which clients verify their caches.
fn copy(
    shared: &Arc<Shared>,
    group: &Group,
    id: u32,
    packed: Tid,
    stopping: &AtomicBool,
) -> Result<RecordFile> {
    let name = FileName::Records(id);
    let handle = shared.files.create(name)?;
    let mut buffer = FILE_HEADER.to_vec();
    let mut len = 0;
    let mut write = |buffer: &mut Vec<u8>, min_bytes: u64| -> io::Result<()> {
        if stopping.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::Interrupted.into());
        }
        if buffer.len() as u64 >= min_bytes {
            handle.write_at(buffer, len)?;
            len += buffer.len() as u64;
            buffer.clear();
            shared.files.sync(&[name])?;
        }
        Ok(())
    };
    let mut walk = Walk::new(shared, group.total.first..=group.total.last);
    while let Some((header, _)) = walk.next_transaction()? {
        let mut record = walk.next_record()?;
        if record.is_some() || header.value.tid >= packed {
            match header.damage {
                // Nothing else would ever clear this damage, and a packed transaction cannot be undone.
                Some(error) if error.is_corruption() && header.value.tid <= packed => {
                    shared.report(&error);
                    tracing::warn!(%error, "the pack replaces a damaged transaction header");
                }
                Some(error) => return Err(error),
                None => {}
            }
            buffer.extend_from_slice(&header.frame);
        }
        while let Some(live) = record {
            if let Some(damage) = live.damage {
                return Err(damage);
            }
            buffer.extend_from_slice(&live.frame);
            write(&mut buffer, REWRITE_SYNC_BYTES)?;
            record = walk.next_record()?;
        }
        write(&mut buffer, REWRITE_SYNC_BYTES)?;
    }
    write(&mut buffer, 0)?;
    // The range stays the group's, so that the file is never appended to.
    let info = FileInfo {
        len,
        dead_bytes: 0,
        ..group.total
    };
    Ok(RecordFile { handle, info })
}

/// Points the index to the transactions and records of a file.
fn index_file(shared: &Shared, id: u32, file: &RecordFile) -> Result<()> {
    let range = FILE_HEADER.len() as u64..file.info.len;
    let mut scanner = Scanner::new(Arc::clone(&file.handle), range);
    let mut changes = Changes::default();
    let mut tid = Tid::ZERO;
    let mut open: Option<Extent> = None;
    loop {
        let offset = scanner.offset();
        let frame = scanner.next_frame()?;
        let len = frame.as_ref().map_or(0, bytes::Bytes::len);
        let frame = frame.map(|frame| Frame::decode(frame, tid)).transpose()?;
        if let (Some(Frame::Record(record)), Some(extent)) = (&frame, &mut open) {
            changes.put_revision(record.oid, &Revision::of(record, id, offset, len));
            extent.records += 1;
        } else {
            if let Some(extent) = open {
                changes.put_transaction(
                    tid,
                    &Extent {
                        len: offset - extent.offset,
                        ..extent
                    },
                );
            }
            let Some(Frame::Header(header)) = frame else {
                return shared.index.write(&mut changes);
            };
            tid = header.tid;
            open = Some(Extent {
                file: id,
                offset,
                len: 0,
                records: 0,
            });
        }
        shared.index.write_if_full(&mut changes)?;
    }
}

fn remove_dropped_transactions(shared: &Shared, group: &Group) -> Result<()> {
    let mut from = group.total.first;
    loop {
        let batch = shared
            .index
            .transactions(from..=group.total.last, INDEX_BATCH)?;
        let Some((last, _)) = batch.last() else {
            return Ok(());
        };
        from = last.next();
        let mut changes = Changes::default();
        for (tid, extent) in batch {
            if group.files.contains(&extent.file) {
                changes.remove_transaction(tid);
            }
        }
        shared.index.write(&mut changes)?;
    }
}

fn update_table(store: &Store, set: Vec<(u32, RecordFile)>, remove: &[u32]) -> Result<()> {
    let _checkpoints = store.checkpoints.lock();
    let mut changes = Changes::default();
    for (id, file) in &set {
        changes.put_file(*id, &file.info);
    }
    for id in remove {
        changes.remove_file(*id);
    }
    store.shared.index.write_durably(&mut changes)?;
    let mut view = store.shared.view.write();
    for (id, file) in set {
        view.set_file(id, file);
    }
    for id in remove {
        view.remove_file(*id);
    }
    view.generation += 1;
    Ok(())
}
