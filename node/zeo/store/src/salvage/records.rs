//! Derives the index from the record files.

use std::collections::BTreeMap;
use std::ops::Range;

use standby_zeo_protocol::{Oid, Tid};

use super::frames::{Frames, Skipped};
use crate::error::{Result, StoreError};
use crate::files::{FileName, FileSystem, ignore_missing};
use crate::frame::{Frame, Record};
use crate::index::{Changes, Extent, FileInfo, Index, Revision};
use crate::part::Part;

/// The record files that make up the store.
#[derive(Default)]
pub(super) struct Records {
    pub files: Vec<(u32, FileInfo)>,
    pub last: Tid,
    pub next_oid: Oid,
    /// What is lost with the damaged parts of the files.
    pub losses: Vec<String>,
    /// Those parts, by file.
    pub skipped: Vec<(u32, Range<u64>)>,
    /// Whether any blob was found. Otherwise the blob directory may be the wrong one, so a missing blob
    /// is no evidence of a pack.
    has_blobs: bool,
    /// The objects whose newest revision lacks its blob although others exist, with that revision.
    pub missing_blobs: BTreeMap<Oid, Tid>,
    /// The last transaction in which any revision lacks its blob.
    pub last_without_blob: Tid,
}

impl Records {
    /// Finds the transactions up to `through`. A damaged part among them stays in its file, and is
    /// reported as a loss.
    pub fn examine(
        files: &dyn FileSystem,
        through: Tid,
        listed: &BTreeMap<u32, FileInfo>,
    ) -> Result<Self> {
        let names = files.list()?.into_iter();
        let mut ids: Vec<_> = names.filter_map(FileName::records_id).collect();
        ids.sort_unstable();
        let mut records = Self::default();
        for id in ids {
            let mut frames = Frames::open(files, id, u64::MAX)?;
            let mut info = None::<FileInfo>;
            // Whether earlier files have all of this file's transactions so far, as after a rewrite.
            let mut is_copy = true;
            let mut losses = Vec::new();
            let mut skipped = Vec::new();
            loop {
                // Whatever follows the last wanted transaction was never synced, so it may be torn.
                let last = info.map_or(records.last, |info| info.last);
                let is_at_end = last == through
                    && match (listed.get(&id), info) {
                        (Some(listed), Some(read)) => read.len >= listed.len,
                        (listed, read) => listed.is_none() && read.is_none(),
                    };
                let found = match frames.next() {
                    Ok(Some(found)) if frames.tid <= through => found,
                    Ok(_) => break,
                    Err(error) if error.is_corruption() && is_at_end => break,
                    // This is the torn end of an interrupted rewrite.
                    Err(error) if error.is_corruption() && is_copy && info.is_some() => break,
                    Err(error) if error.is_corruption() => {
                        let Skipped { bytes, loss } = frames.skip_damage()?;
                        losses.push(format!(
                            "record file {id} is damaged from byte {} to {}: {loss}",
                            bytes.start, bytes.end
                        ));
                        if let Some(info) = &mut info {
                            info.len = bytes.end;
                        }
                        skipped.push((id, bytes));
                        continue;
                    }
                    Err(error) => {
                        let what = format!("record file {id} is damaged too: {error}");
                        return Err(StoreError::damaged(what));
                    }
                };
                let tid = frames.tid;
                let len = found.offset + found.len as u64;
                match found.frame {
                    Frame::Header(_) => is_copy &= records.covers(tid),
                    Frame::Record(record) => records.note(files, &record),
                }
                info = Some(FileInfo {
                    first: info.map_or(tid, |info| info.first),
                    last: tid,
                    len,
                    dead_bytes: 0,
                });
            }
            // A file without an intact transaction counts as missing, which it was if it is only padding.
            if info.is_none() {
                records.losses.append(&mut losses);
            }
            // A copy is left out. It has a higher ID than its sources, and none of them is removed before
            // it is complete.
            if let Some(info) = info.filter(|_| !is_copy) {
                records.last = records.last.max(info.last);
                records.files.push((id, info));
                records.skipped.append(&mut skipped);
                records.losses.append(&mut losses);
            }
        }
        if !records.has_blobs {
            records.missing_blobs.clear();
        }
        Ok(records)
    }

    fn note(&mut self, files: &dyn FileSystem, record: &Record) {
        self.next_oid = self.next_oid.max(record.oid.next());
        if self.missing_blobs.get(&record.oid) > Some(&record.tid) {
            return;
        }
        if lacks_blob(files, record) {
            self.last_without_blob = self.last_without_blob.max(record.tid);
            self.missing_blobs.insert(record.oid, record.tid);
        } else {
            self.has_blobs |= record.blob.is_some();
            self.missing_blobs.remove(&record.oid);
        }
    }

    pub fn covers(&self, tid: Tid) -> bool {
        let mut files = self.files.iter();
        files.any(|(_, file)| (file.first..=file.last).contains(&tid))
    }

    /// Adds the files, their transactions and their revisions to `index`.
    pub fn index(&self, files: &dyn FileSystem, packed: Tid, index: &Index) -> Result<()> {
        let mut changes = Changes::default();
        for &(id, mut info) in &self.files {
            let mut frames = Frames::open(files, id, info.len)?;
            let mut extent = None;
            while let Some(found) = frames.next_intact()? {
                let tid = frames.tid;
                let offset = found.offset;
                let mut part = Part::metadata(tid);
                if let Frame::Record(record) = &found.frame {
                    part = Part::revision(record.oid, tid);
                    // A pack deletes a dead revision's blob long before its record.
                    let is_dead = self.has_blobs && tid <= packed && lacks_blob(files, record);
                    if !is_dead {
                        let revision = Revision::of(record, id, offset, found.len);
                        changes.put_revision(record.oid, &revision);
                    }
                }
                // A header begins a new extent, and a record extends the current one.
                let before = extent.filter(|_| part.oid.is_some());
                let start = before.map_or(offset, |before: Extent| before.offset);
                let grown = extent.insert(Extent {
                    file: id,
                    offset: start,
                    len: offset + found.len as u64 - start,
                    records: before.map_or(0, |before| before.records + 1),
                });
                changes.put_transaction(tid, grown);
                if found.is_lost {
                    changes.set_lost(part, true);
                }
                index.write_if_full(&mut changes)?;
            }
            if info.first <= packed {
                // The file may have dead records, whose size is unknown. Any size above zero makes
                // reads check each record against the index.
                info.dead_bytes = 1;
            }
            changes.put_file(id, &info);
        }
        index.write(&mut changes)
    }
}

fn lacks_blob(files: &dyn FileSystem, record: &Record) -> bool {
    let blob = FileName::Blob(record.oid, record.tid);
    record.blob.is_some() && matches!(ignore_missing(files.open(blob)), Ok(None))
}
