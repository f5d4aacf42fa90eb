//! The receiving side of a resync. Its progress is part of each checkpoint.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use standby_core::Position;
use standby_zeo_protocol::{Oid, Tid};

use super::wire::{BlobPiece, Cursor, Item, Start};
use crate::command::StageId;
use crate::error::{Result, StoreError};
use crate::files::FileName;
use crate::frame::{Frame, Header, invert_checksum};
use crate::index::{Changes, RevisionScan};
use crate::maintenance::Maintenance;
use crate::meta::{Meta, OpenBlob, Progress, Stage, Summary};
use crate::part::Part;
use crate::store::Store;
use crate::writer::Writer;

/// Describes what this node holds.
pub(crate) fn cursor(store: &Store) -> Bytes {
    let meta = &store.writer.lock().meta;
    let mut progress = progress_of(meta);
    // The source does not need them, and they are unbounded.
    progress.holes = crate::meta::Holes::default();
    let fast = store.shared.options.fast_recovery;
    let summary = meta.summary;
    Cursor {
        fast,
        summary,
        progress,
    }
    .encode()
}

fn progress_of(meta: &Meta) -> Progress {
    meta.resync.clone().unwrap_or_else(|| Progress {
        history: meta.summary.history,
        received: meta.summary.last,
        source_last: meta.summary.last,
        source_pack: meta.summary.pack.sequence,
        ..Progress::default()
    })
}

/// One connection's stream.
pub(crate) struct Receiver {
    store: Arc<Store>,
    maintenance: Maintenance,
    buffer: BytesMut,
    /// The source's summary, once the stream has started.
    source: Option<Summary>,
    /// Whether the published state was removed.
    pub cleared: bool,
    live_from: Oid,
    stages: BTreeMap<StageId, Stage>,
    ended: bool,
}

impl Receiver {
    pub fn new(store: &Arc<Store>, maintenance: &Maintenance) -> Self {
        Self {
            store: Arc::clone(store),
            maintenance: maintenance.clone(),
            buffer: BytesMut::new(),
            source: None,
            cleared: false,
            live_from: Oid::ROOT,
            stages: BTreeMap::new(),
            ended: false,
        }
    }

    /// Calls `before_clearing` before it removes the published state.
    pub fn receive(&mut self, chunk: &[u8], before_clearing: &dyn Fn()) -> Result<()> {
        self.buffer.extend_from_slice(chunk);
        let store = Arc::clone(&self.store);
        let mut writer = store.writer.lock();
        while let Some(item) = Item::take(&mut self.buffer)? {
            match (item, self.source) {
                (Item::Start(start), None) => {
                    parking_lot::MutexGuard::unlocked(&mut writer, || {
                        self.start(&start, before_clearing)
                    })?;
                }
                (Item::Start(_), _) | (_, None) => return Err(invalid("a misplaced start")),
                (Item::Frame(frame), _) => append_frame(&mut writer, &frame)?,
                (Item::Lost(frame), _) => append_loss(&mut writer, &frame)?,
                (Item::BlobPiece(piece), _) => extend_blob(&mut writer, &piece)?,
                (Item::Live { through, oids }, Some(source)) => {
                    publish(&mut writer)?;
                    parking_lot::MutexGuard::unlocked(&mut writer, || {
                        self.mark_garbage(&source, through, &oids)
                    })?;
                }
                (Item::StagePiece { stage, bytes }, _) => {
                    let extended = writer.extend_stage(self.stages.get(&stage).copied(), &bytes)?;
                    self.stages.insert(stage, extended);
                }
                (Item::End, _) => self.ended = true,
            }
        }
        publish(&mut writer)
    }

    fn start(&mut self, start: &Start, before_clearing: &dyn Fn()) -> Result<()> {
        let is_empty = self.store.writer.lock().meta.last_held() == Tid::ZERO;
        if start.reset && !is_empty {
            tracing::warn!("this node's data is of another history; removing it before the resync");
            before_clearing();
            self.cleared = true;
            self.maintenance.clear()?;
        }
        let mut writer = self.store.writer.lock();
        let mut progress = progress_of(&writer.meta);
        if progress.received != start.after || (start.continues && progress.transaction.is_none()) {
            return Err(
                std::io::Error::other("the resync was opened for an outdated cursor").into(),
            );
        }
        if !start.continues {
            progress.transaction = None;
        }
        let Summary {
            history,
            last,
            pack,
            ..
        } = start.summary;
        (progress.history, progress.source_last, progress.source_pack) =
            (history, last, pack.sequence);
        start.holes.iter().for_each(|hole| progress.holes.add(hole));
        writer.meta.resync = Some(progress);
        writer.publish()?;
        drop(writer);
        self.source = Some(start.summary);
        tracing::info!(after = %start.after, through = %last, "receiving transactions");
        self.store.discard_tail()
    }

    /// Marks the objects up to `through` that the source's pack removed.
    fn mark_garbage(&mut self, source: &Summary, through: Oid, live: &[Oid]) -> Result<()> {
        if self.live_from == Oid::ROOT {
            self.store.checkpoint()?;
        }
        let index = &self.store.shared.index;
        let mut scan = RevisionScan::new(self.live_from..=through);
        let mut changes = Changes::default();
        while !scan.is_done() {
            let batch = scan.next_batch(index)?;
            let _checkpoints = self.store.checkpoints.lock();
            for (oid, revision) in batch {
                if revision.tid <= source.pack.tid && live.binary_search(&oid).is_err() {
                    // Earlier marks stay, because this one is removed if the resync is abandoned.
                    let mut marks = index.garbage_marks(oid)?;
                    marks.retain(|mark| *mark != source.pack);
                    marks.push(source.pack);
                    changes.set_garbage_marks(oid, &marks);
                }
            }
            index.write(&mut changes)?;
        }
        self.live_from = through.next();
        Ok(())
    }

    /// Publishes everything received, as the state at `position`.
    pub fn finish(self, position: Position) -> Result<()> {
        let (Some(source), true) = (self.source, self.ended && self.buffer.is_empty()) else {
            return Err(invalid("a premature end"));
        };
        let mut writer = self.store.writer.lock();
        writer.appender.finish();
        let progress = writer.meta.resync.take().unwrap_or_default();
        if let Some(blob) = progress.blob {
            writer.release_stage(blob.stage);
        }
        writer.drop_stages();
        let meta = &mut writer.meta;
        progress.holes.iter().for_each(|hole| meta.holes.add(hole));
        (meta.applied, meta.summary, meta.stages) = (position, source, self.stages);
        writer.expect_unseen_revisions();
        writer.publish()?;
        drop(writer);
        // A transaction with a loss may have been received again after an interruption, this time from
        // an intact source.
        self.store.recheck_losses()?;
        self.store.checkpoint()
    }

    /// Ends an unfinished stream. Open stages are sent again, since they change in the meantime.
    pub fn suspend(self) -> Result<()> {
        let mut writer = self.store.writer.lock();
        for stage in self.stages.into_values() {
            writer.release_stage(stage);
        }
        writer.publish()?;
        drop(writer);
        self.store.checkpoint()
    }
}

fn publish(writer: &mut Writer) -> Result<()> {
    if let Some(progress) = &mut writer.meta.resync {
        progress.transaction = writer.appender.open;
    }
    writer.publish()
}

fn progress(writer: &mut Writer) -> Result<&mut Progress> {
    writer
        .meta
        .resync
        .as_mut()
        .ok_or_else(|| invalid("a misplaced start"))
}

fn append_frame(writer: &mut Writer, frame: &Bytes) -> Result<()> {
    let open = writer.appender.open.map_or(Tid::ZERO, |open| open.tid);
    match Frame::decode(frame.clone(), open)? {
        Frame::Header(header) => begin_transaction(writer, &header, None),
        Frame::Record(record) => {
            if let Some(info) = record.blob {
                let blob = progress(writer)?.blob.take();
                let blob = blob.filter(|blob| {
                    (blob.oid, blob.tid, blob.stage.contents) == (record.oid, open, info)
                });
                let stage = blob
                    .ok_or_else(|| invalid("a missing or damaged blob"))?
                    .stage;
                writer.link_blob(stage, FileName::Blob(record.oid, open))?;
                writer.release_stage(stage);
            }
            writer.appender.push(&record, Some(frame))
        }
    }
}

fn begin_transaction(writer: &mut Writer, header: &Header, frame: Option<&[u8]>) -> Result<()> {
    if let Some(tid) = writer.appender.finish() {
        progress(writer)?.received = tid;
    }
    if header.tid <= progress(writer)?.received {
        return Err(invalid("transactions out of order"));
    }
    writer
        .appender
        .begin(header, frame, writer.meta.summary.pack.tid)
}

/// Stores a part that the source has lost, so that it is just as unreadable here: a lost frame gets a
/// wrong checksum, and a lost blob gets no file.
fn append_loss(writer: &mut Writer, frame: &Bytes) -> Result<()> {
    let open = writer.appender.open.map_or(Tid::ZERO, |open| open.tid);
    let placeholder = invert_checksum(frame);
    let part = match Frame::decode(frame.clone(), open)? {
        Frame::Header(header) => {
            begin_transaction(writer, &header, Some(&placeholder))?;
            Part::metadata(header.tid)
        }
        Frame::Record(record) => {
            if let Some(partial) = progress(writer)?.blob.take() {
                writer.release_stage(partial.stage);
            }
            let stored = if record.blob.is_some() {
                frame
            } else {
                &placeholder
            };
            writer.appender.push(&record, Some(stored))?;
            Part::revision(record.oid, open)
        }
    };
    tracing::error!("the source has lost {part}, so this copy lacks it too");
    writer.shared.set_lost(part, true)
}

fn extend_blob(writer: &mut Writer, piece: &BlobPiece) -> Result<()> {
    let (oid, tid, offset) = (piece.oid, piece.tid, piece.offset);
    let held = match progress(writer)?.blob.take() {
        Some(open) if (open.oid, open.tid, open.stage.contents.size) == (oid, tid, offset) => {
            Some(open.stage)
        }
        _ if offset > 0 => return Err(invalid("a gap in a blob")),
        other => {
            if let Some(other) = other {
                writer.release_stage(other.stage);
            }
            None
        }
    };
    let stage = writer.extend_stage(held, &piece.bytes)?;
    progress(writer)?.blob = Some(OpenBlob { oid, tid, stage });
    Ok(())
}

fn invalid(what: &str) -> StoreError {
    std::io::Error::other(format!("the resync stream has {what}")).into()
}
