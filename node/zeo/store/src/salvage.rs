//! Salvages a store that no other copy can replace, for `standby-node repair`.
//!
//! A damaged or outdated index is derived again from the record files. They have all that it had, except
//! for the metadata and for the fact that a pack has removed some revisions. Each checkpoint stores the
//! whole metadata, so any readable version of it will do if the log continues from there.
//!
//! A damaged stage file is written again from the log, which has the same data until it is released.

mod frames;
mod records;
mod stages;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use standby_core::{Entry, Index as LogIndex, Position};
use standby_store::engine::{
    AfterBreak, Batch, Engine as _, FjallEngine, FjallOptions, Gap, Remains,
};
use standby_store::volume::FileRange;
use standby_zeo_protocol::Tid;

use self::frames::Frames;
use self::records::Records;
use self::stages::{Blocked, Stages, command};
use crate::command::Command;
use crate::error::{Result, StoreError};
use crate::files::{Directory, FileName};
use crate::index::{Changes, FILE, FileInfo, HOT_KEYS_FROM, Index, META, decode_file};
use crate::inventory::{Inventory, is_intact};
use crate::limits::INDEX_BATCH;
use crate::meta::{Meta, PackPoint};
use crate::store::INDEX_EMPTY;

/// Passes each readable log entry after a position to a function.
pub type ReadLog<'a> = &'a dyn Fn(Position, &mut dyn FnMut(Entry)) -> io::Result<()>;

/// The work that a damaged store needs.
pub struct Salvage {
    /// What can be read of the index.
    remains: Remains,
    files: Directory,
    meta: Meta,
    /// The record files, if the index must be derived from them.
    records: Option<Records>,
    stages: Stages,
    /// The position from which the log continues the store. `None` if it does not.
    pub applied: Option<Position>,
    /// What is or may be lost, besides log entries.
    pub losses: Vec<String>,
}

impl Salvage {
    /// The index's key under which each checkpoint is stored.
    pub const CHECKPOINT_KEY: &[u8] = META;

    /// The position in a value of that key.
    pub fn position_in(checkpoint: &Bytes) -> Option<Position> {
        Some(Meta::decode(checkpoint.clone()).ok()?.applied)
    }

    /// Whether a stage of `checkpoint` must be salvaged before the log is replayed.
    pub fn is_needed_for_stages(
        dir: &Path,
        blob_dir: Option<&Path>,
        checkpoint: Bytes,
        base: Position,
        log: ReadLog<'_>,
    ) -> Result<bool> {
        let meta = Meta::decode(checkpoint)?;
        if meta.stages.is_empty() {
            return Ok(false);
        }
        let files = Directory::open(dir, blob_dir)?;
        Ok(!Stages::examine(&files, &meta, base, log)?.are_intact())
    }

    /// The files of the store in `dir` with data that a start would discard, each with the offset of that.
    pub fn leftovers(dir: &Path, blob_dir: Option<&Path>) -> Result<Vec<(PathBuf, u64)>> {
        let (files, _, inventory) = take_inventory(dir, blob_dir)?;
        let locate = |(name, offset)| (files.locate(name), offset);
        Ok(inventory.leftovers().map(locate).collect())
    }

    /// Makes the store in `dir` open although files are short or missing. A start would otherwise
    /// quarantine it if its view lists another node. Returns the stage files that stay damaged.
    pub fn patch_files(dir: &Path, blob_dir: Option<&Path>) -> Result<Vec<PathBuf>> {
        let (files, meta, inventory) = take_inventory(dir, blob_dir)?;
        for file in inventory.listed {
            if file.damage().is_some() {
                file.patch(&files)?;
            }
        }
        let mut damaged = Vec::new();
        for stage in meta.stage_files() {
            if !is_intact(&files, stage)? {
                damaged.push(files.locate(FileName::Stage(stage.file)));
            }
        }
        Ok(damaged)
    }

    /// Whether the store in `dir` has any record file, even if it has no index.
    pub fn has_record_files(dir: &Path) -> bool {
        std::fs::read_dir(dir.join("records")).is_ok_and(|mut files| files.next().is_some())
    }

    /// Whether the index in `dir` may have lost its position, and the record files have a transaction
    /// that `log` lacks. The log must begin with the first entry.
    pub fn is_ahead_of_log(dir: &Path, blob_dir: Option<&Path>, log: ReadLog<'_>) -> Result<bool> {
        let index = dir.join("index");
        if !Self::has_record_files(dir) || Remains::has_latest(&index, HOT_KEYS_FROM, META)? {
            return Ok(false);
        }
        let logged = Logged::read(&Meta::default(), log)?.last;
        let files = Directory::open(dir, blob_dir)?;
        let stored = Records::examine(&files, Tid::MAX, &BTreeMap::new())?.last;
        Ok(stored > logged)
    }

    /// Examines the store in `dir`, whose log begins after `base`. Returns `None` if its index and
    /// its stages are intact. `is_ahead_of_log` is the result of [`Salvage::is_ahead_of_log`].
    pub fn plan(
        dir: &Path,
        blob_dir: Option<&Path>,
        base: Position,
        log: ReadLog<'_>,
        is_ahead_of_log: bool,
    ) -> Result<Option<Self>> {
        let index_dir = dir.join("index");
        if !FjallEngine::exists(&index_dir) {
            // A start would create this empty index too.
            FjallEngine::open(&index_dir, &FjallOptions::with_hot_keys_from(HOT_KEYS_FROM))?;
        }
        let mut remains = Remains::read(&index_dir, HOT_KEYS_FROM, AfterBreak::Keep)?;
        let mut stored = None;
        let mut listed = BTreeMap::new();
        for pair in remains.pairs() {
            let (key, value) = pair?;
            if key == META {
                stored = Some(Meta::decode(value)?);
            } else if key.starts_with(&[FILE]) {
                let (id, info) = decode_file((key, value))?;
                listed.insert(id, info);
            }
        }
        let files = Directory::open(dir, blob_dir)?;
        let meta = stored.clone().unwrap_or_default();
        let stages = Stages::examine(&files, &meta, base, log)?;
        let inventory = Inventory::take(&files, &meta, &listed)?;
        let has_moved =
            inventory.may_have_moved_records() && !are_replayed(&files, &inventory, &meta, log)?;
        let is_reached = stored.is_some() && meta.applied.index >= base.index && !is_ahead_of_log;
        let logged = if has_moved && is_reached && remains.gaps.is_empty() {
            Some(Logged::read(&meta, log)?)
        } else {
            None
        };
        let is_current = is_reached && !has_moved;
        let is_continued = is_current && stages.blocked.is_none();
        let has_later_records = inventory
            .leftovers()
            .any(|(name, _)| name.records_id().is_some());
        if !is_current && remains.gaps.is_empty() && has_later_records {
            let outdated = "the index and the record files are from different moments";
            remains.is_damaged = true;
            remains.gaps.push(Gap {
                cause: stored.map_or(INDEX_EMPTY, |_| outdated).to_owned(),
                from: Bytes::new(),
                through: None,
            });
        }
        if !remains.is_damaged && stages.are_intact() {
            return Ok(None);
        }
        let mut salvage = Self {
            applied: Some(meta.applied),
            remains,
            files,
            meta,
            records: None,
            stages,
            losses: Vec::new(),
        };
        if !salvage.remains.gaps.is_empty() {
            salvage.plan_index(is_continued, has_moved, &listed, logged)?;
            salvage.describe_missing_files(&inventory, &listed);
        }
        if let Some(Blocked { tid, .. }) = salvage.stages.blocked {
            salvage.losses.push(format!(
                "transaction {tid} has a damaged stage file, so it and all later ones are lost"
            ));
        }
        Ok(Some(salvage))
    }

    /// Plans to derive the index from the record files. `is_continued` says whether the log continues from
    /// the stored metadata, and `has_moved` whether a pack has replaced files since or before then. `listed`
    /// is what is left of the index's list of files. `logged` is given if the log follows an intact index.
    fn plan_index(
        &mut self,
        is_continued: bool,
        has_moved: bool,
        listed: &BTreeMap<u32, FileInfo>,
        logged: Option<Logged>,
    ) -> Result<()> {
        let meta = &mut self.meta;
        let through = if is_continued {
            meta.summary.last
        } else {
            Tid::MAX
        };
        let records = Records::examine(&self.files, through, listed)?;
        // Only a pack removes files and transactions. It removes none after the pack time, and never the
        // last transaction.
        let pack = meta.summary.pack;
        let must_exist = |tid: Tid| tid <= through && (pack.sequence == 0 || tid > pack.tid);
        let is_missing = |file: &FileInfo| must_exist(file.last) && !records.covers(file.last);
        let is_short = listed.values().any(is_missing);
        if !has_moved && (is_short || records.last < meta.summary.last) {
            return Err(StoreError::damaged("a record file is short or missing too"));
        }
        self.losses.extend_from_slice(&records.losses);
        // The compaction runs again, because the files still have some packed revisions.
        meta.compacted = PackPoint::default();
        meta.resync = None;
        if meta.summary.pack.sequence > 0 || !is_continued {
            let loss = "objects that a pack has removed may be back until the next pack";
            self.losses.push(loss.to_owned());
        }
        if !is_continued {
            let summary = &mut meta.summary;
            let logged = logged.filter(|logged| logged.explains(&records, listed, summary.last));
            summary.last = summary.last.max(records.last);
            summary.next_oid = summary.next_oid.max(records.next_oid);
            self.losses.push(format!(
                "the store's position is lost, so transaction {} may be incomplete, and any later \
                 ones are lost",
                records.last
            ));
            // Without the log's evidence, any transaction may have been packed. Undoing one would take a
            // missing earlier revision for the creation of its object, and delete that.
            summary.pack = PackPoint {
                tid: logged.map_or(summary.last, |logged| logged.packed.min(summary.last)),
                sequence: summary.pack.sequence + 1,
            };
            if logged.is_none() {
                let loss = "the time of the last pack is lost, so all history counts as packed: older \
                            revisions are removed, and no earlier transaction can be undone";
                self.losses.push(loss.to_owned());
            }
            let loss =
                "the list of record files is lost, so a missing or outdated one goes unnoticed";
            self.losses.push(loss.to_owned());
            meta.stages.clear();
            self.applied = None;
            self.stages = Stages::default();
        }
        if !self.losses.is_empty() {
            let causes = self.remains.gaps.iter().map(|gap| gap.cause.clone());
            self.losses.splice(..0, causes.collect::<BTreeSet<_>>());
        }
        self.records = Some(records);
        Ok(())
    }

    /// Reports what a derived index leaves out. Only the old index knew whether a pack had removed it.
    fn describe_missing_files(&mut self, inventory: &Inventory, listed: &BTreeMap<u32, FileInfo>) {
        for id in inventory.short_records() {
            let FileInfo { first, last, .. } = listed[&id];
            self.losses.push(format!(
                "record file {id} is short or missing, so transactions {first} to {last} may be \
                 lost, unless a pack has copied them"
            ));
        }
        let missing = self
            .records
            .iter()
            .flat_map(|records| &records.missing_blobs);
        let dropped = missing.filter(|(_, tid)| **tid <= self.meta.summary.pack.tid);
        // No reported range covers these objects, so all of them are named.
        let names: Vec<_> = dropped.map(|(oid, _)| format!("object {oid}")).collect();
        if !names.is_empty() {
            self.losses.push(format!(
                "revisions without their blob count as packed, which reverts or removes {}",
                names.join(", ")
            ));
        }
    }

    /// The last log entry that the store can apply, if there is a limit.
    pub fn applies_through(&self) -> Option<LogIndex> {
        self.stages.blocked.map(|blocked| blocked.last_applicable)
    }

    /// The parts of record files that the new index leaves out, so that the next pack erases them.
    pub fn skipped(&self) -> Vec<FileRange> {
        let skipped = self
            .records
            .iter()
            .flat_map(|records| records.skipped.clone());
        let locate = |(id, bytes)| (self.files.locate(FileName::Records(id)), bytes);
        skipped.map(locate).collect()
    }

    /// Whether [`Salvage::write_index`] is needed.
    pub fn has_damaged_index(&self) -> bool {
        self.remains.is_damaged
    }

    /// Durably rewrites the damaged stage files that the log has, and returns their number.
    pub fn refill_stages(&self, base: Position, log: ReadLog<'_>) -> Result<usize> {
        self.stages.refill(&self.files, base, log)
    }

    /// Durably writes a new index in `dir`. A store that the log does not continue moves to
    /// `jumps_to` and begins a new history. It then skips the oids that `lost_entries` log entries could
    /// have handed out.
    pub fn write_index(
        &self,
        dir: &Path,
        jumps_to: Option<Position>,
        lost_entries: u64,
    ) -> Result<()> {
        let options = FjallOptions::with_hot_keys_from(HOT_KEYS_FROM);
        let engine = Arc::new(FjallEngine::open(dir, &options)?);
        let Some(records) = &self.records else {
            // No entry of the index is missing, so it is only copied.
            let mut pairs = self.remains.pairs().peekable();
            while pairs.peek().is_some() {
                let mut batch = Batch::default();
                for pair in pairs.by_ref().take(INDEX_BATCH) {
                    let (key, value) = pair?;
                    batch.put(key, value);
                }
                engine.write(batch)?;
            }
            return Ok(engine.persist()?);
        };
        let index = Index(engine);
        let mut meta = self.meta.clone();
        if let Some(position) = jumps_to {
            meta.applied = position;
            meta.summary.begin_history(lost_entries);
        }
        records.index(&self.files, meta.summary.pack.tid, &index)?;
        let mut changes = Changes::default();
        changes.put_meta(&meta);
        index.write_durably(&mut changes)
    }
}

/// The last transaction and the pack time that a replay of the log would reach.
#[derive(Clone, Copy)]
struct Logged {
    last: Tid,
    packed: Tid,
}

impl Logged {
    fn read(meta: &Meta, log: ReadLog<'_>) -> Result<Self> {
        let mut last = meta.summary.last;
        let mut packed = meta.summary.pack.tid;
        log(meta.applied, &mut |entry| match command(entry) {
            Some(Command::Commit(commit)) if commit.previous == last => last = commit.tid,
            Some(Command::Pack { tid }) if tid <= last => packed = packed.max(tid),
            _ => {}
        })?;
        Ok(Self { last, packed })
    }

    /// Whether `records` show no trace of a pack that the log does not know, as they may in a copy of a
    /// running node. `indexed` is the index's last transaction.
    fn explains(self, records: &Records, listed: &BTreeMap<u32, FileInfo>, indexed: Tid) -> bool {
        let mut files = records.files.iter();
        records.last <= self.last
            && records.last_without_blob <= self.packed
            && files.all(|(id, file)| listed.contains_key(id) || file.first > indexed)
    }
}

/// Whether replaying the log after `meta` writes every transaction of the unlisted record files again.
fn are_replayed(
    files: &Directory,
    inventory: &Inventory,
    meta: &Meta,
    log: ReadLog<'_>,
) -> Result<bool> {
    let last = Logged::read(meta, log)?.last;
    for id in inventory.unlisted_records() {
        let mut frames = Frames::open(files, id, u64::MAX)?;
        while frames.next_intact()?.is_some() {
            if !(meta.summary.last.next()..=last).contains(&frames.tid) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

fn take_inventory(dir: &Path, blob_dir: Option<&Path>) -> Result<(Directory, Meta, Inventory)> {
    let options = FjallOptions::with_hot_keys_from(HOT_KEYS_FROM);
    let index = Index(Arc::new(FjallEngine::open(&dir.join("index"), &options)?));
    let files = Directory::open(dir, blob_dir)?;
    let meta = index.meta()?.unwrap_or_default();
    let inventory = Inventory::take(&files, &meta, &index.files()?)?;
    Ok((files, meta, inventory))
}
