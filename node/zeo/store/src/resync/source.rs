//! The sending side of a resync.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use standby_core::Position;
use standby_interface::{MachineError, SnapshotChunk, SnapshotSource};
use standby_zeo_protocol::{Oid, Tid};

use super::block_map::BlockMap;
use super::wire::{BlobPiece, Cursor, Item, Start};
use crate::command::StageId;
use crate::error::{Result, StoreError};
use crate::files::FileName;
use crate::frame::{Header, Record};
use crate::framed::Framed;
use crate::index::{Revision, RevisionScan};
use crate::limits::PIECE_BYTES;
use crate::meta::{Hole, Holes, Meta, OpenTransaction, RecordDigest, Stage};
use crate::reader::Blob;
use crate::store::Store;
use crate::walk::Walk;

enum Phase {
    Start,
    Records,
    /// Holds the newest packed revision that was scanned last.
    Live(RevisionScan, Option<(Oid, Revision)>),
    Stages(Option<(StageId, Blob)>),
    Done,
}

/// Streams the state at one position while writes continue.
pub(crate) struct Source {
    store: Arc<Store>,
    /// This snapshot's entry in [`Store::snapshots`].
    pin: u64,
    meta: Meta,
    unsent_stages: BTreeMap<StageId, Stage>,
    cursor: Cursor,
    reset: bool,
    phase: Phase,
    walk: Walk,
    blocks: Option<BlockMap>,
    /// The current transaction's header, until one of its records is sent.
    header: Option<Framed<Header>>,
    /// The blob being sent, and the record that follows it.
    blob: Option<(Blob, Framed<Record>)>,
    /// Whether the blob being sent continues a prefix that the receiver already holds.
    is_resumed: bool,
    /// The number of parts sent as lost.
    losses: u64,
    /// The stream's next bytes: `unsent`, then `encoded`.
    unsent: Bytes,
    encoded: Vec<u8>,
}

impl Source {
    /// Opens a stream for the receiver with this cursor. An empty cursor gets everything.
    pub fn open(store: &Arc<Store>, cursor: &[u8]) -> Result<Self> {
        let cursor = (!cursor.is_empty())
            .then(|| Cursor::decode(cursor))
            .transpose()?;
        let writer = store.writer.lock();
        let mut meta = writer.meta.clone();
        let pin = writer.stage_file_bound();
        store.snapshots.lock().push(pin);
        drop(writer);
        Ok(Self {
            store: Arc::clone(store),
            pin,
            unsent_stages: std::mem::take(&mut meta.stages),
            meta,
            reset: cursor.is_none(),
            cursor: cursor.unwrap_or_default(),
            phase: Phase::Start,
            walk: Walk::new(&store.shared, Tid::MAX..=Tid::ZERO),
            blocks: None,
            header: None,
            blob: None,
            is_resumed: false,
            losses: 0,
            unsent: Bytes::new(),
            encoded: Vec::new(),
        })
    }

    fn emit(&mut self, item: &Item) {
        item.encode(&mut self.encoded);
    }

    fn step(&mut self) -> Result<()> {
        self.phase = match std::mem::replace(&mut self.phase, Phase::Done) {
            Phase::Start => self.start().map(|()| Phase::Records)?,
            Phase::Records if self.send_record()? => Phase::Records,
            Phase::Records if self.cursor.summary.pack != self.meta.summary.pack => {
                Phase::Live(RevisionScan::all(), None)
            }
            Phase::Records => Phase::Stages(None),
            Phase::Live(scan, held) => self.send_live(scan, held)?,
            Phase::Stages(open) => self.send_stage(open)?,
            Phase::Done => Phase::Done,
        };
        Ok(())
    }

    fn start(&mut self) -> Result<()> {
        // A fast resync looks up every revision in the engine. Any other stream, such as a base
        // backup, looks up only what the last pack covers, so it can do without writing.
        if self.store.has_space() {
            self.store.checkpoint()?;
        } else if self.cursor.fast || self.store.durable.lock().pack != self.meta.summary.pack {
            return Err(std::io::Error::from(std::io::ErrorKind::StorageFull).into());
        }
        self.reset = self.reset || !self.shares_history()?;
        if self.reset {
            let fast = self.cursor.fast;
            self.cursor = Cursor {
                fast,
                ..Cursor::default()
            };
        }
        let summary = self.meta.summary;
        let after = self.cursor.progress.received;
        self.walk = Walk::new(&self.store.shared, after.next()..=summary.last);
        // No compaction starts while this snapshot is open.
        if self.cursor.fast && self.meta.compacted == summary.pack {
            self.blocks = BlockMap::new(&self.store.shared, after, summary.last);
        }
        let continues = match self.cursor.progress.transaction {
            Some(open) => self.skip_held_records(open)?,
            None => false,
        };
        let held = self.cursor.summary.last;
        let skipped = if self.cursor.fast {
            summary.last
        } else {
            summary.pack.tid
        };
        let mut holes = Holes::default();
        holes.add(Hole {
            after: held,
            through: skipped,
        });
        for Hole { after, through } in self.meta.holes.iter() {
            holes.add(Hole {
                after: after.max(held),
                through,
            });
        }
        let reset = self.reset;
        self.emit(&Item::Start(Start {
            reset,
            after,
            continues,
            summary,
            holes,
        }));
        Ok(())
    }

    fn shares_history(&self) -> Result<bool> {
        let own = &self.meta.summary;
        let progress = &self.cursor.progress;
        if progress.history < own.history {
            return Ok(false);
        }
        if progress.history > own.history
            || progress.source_last > own.last
            || progress.source_pack > own.pack.sequence
        {
            return Err(StoreError::Behind);
        }
        let tid = progress.received;
        Ok(tid <= own.pack.tid
            || self.meta.holes.containing(tid).is_some()
            || self.store.shared.transaction_until(tid)? == Some(tid))
    }

    /// Moves past the records that the receiver holds of its open transaction, if they are the
    /// first ones that this source would send.
    fn skip_held_records(&mut self, open: OpenTransaction) -> Result<bool> {
        let mut walk = self.walk.clone();
        let mut digest = RecordDigest::default();
        loop {
            let Some((header, _)) = walk.next_transaction()? else {
                return Ok(false);
            };
            if header.value.tid == open.tid {
                break;
            }
            // An earlier transaction may be passed over only if nothing of it would be sent.
            while let Some(record) = walk.next_record()? {
                if self.wants(&record)? {
                    return Ok(false);
                }
            }
            if header.value.tid > open.tid || !self.may_omit(header.value.tid) {
                return Ok(false);
            }
        }
        while digest.count < open.records.count {
            match walk.next_record()? {
                Some(record) if self.wants(&record)? => digest.add(record.value.oid),
                Some(_) => {}
                None => return Ok(false),
            }
        }
        if digest == open.records {
            self.walk = walk;
        }
        Ok(digest == open.records)
    }

    /// Whether a transaction without wanted records is left out.
    fn may_omit(&self, tid: Tid) -> bool {
        let summary = &self.meta.summary;
        tid != summary.last && (self.cursor.fast || tid < summary.pack.tid)
    }

    fn are_current(&self, file: u32, range: Range<u64>) -> Option<bool> {
        self.blocks.as_ref()?.are_current(file, range)
    }

    fn wants(&self, framed: &Framed<Record>) -> Result<bool> {
        if let Some(current) = self.are_current(framed.file, framed.offset..framed.offset + 1) {
            return Ok(current);
        }
        let record = &framed.value;
        let index = &self.store.shared.index;
        let summary = &self.meta.summary;
        let is_newest = |through| -> Result<bool> {
            let newest = index.newest(record.oid, through)?;
            Ok(newest.is_some_and(|newest| newest.tid == record.tid))
        };
        // The blobs of dead revisions may be gone already.
        let may_be_dead = record.tid <= summary.pack.tid && self.meta.compacted != summary.pack;
        if may_be_dead
            && (record.data.is_none()
                || index.is_garbage(record.oid, record.tid, summary.pack)?
                || !is_newest(summary.pack.tid)?)
        {
            return Ok(false);
        }
        Ok(!self.cursor.fast || is_newest(summary.last)?)
    }

    /// Returns `false` after the last transaction.
    fn send_record(&mut self) -> Result<bool> {
        // The scan alternates with sending, so that the receiver does not wait for all of it.
        if let Some(blocks) = &mut self.blocks {
            blocks.advance(&self.store.shared.index)?;
        }
        if let Some((mut blob, record)) = self.blob.take() {
            let (Record { oid, tid, .. }, offset) = (record.value.clone(), blob.offset());
            let bytes = match blob.read_chunk(self.piece_bytes()) {
                Ok(bytes) => bytes.unwrap_or_default(),
                // The receiver's prefix may have come from a damaged file on another node, so the blob is
                // sent again from its start.
                Err(_) if self.is_resumed => return self.begin_record(record).map(|()| true),
                Err(error) => return self.send_frame(record.frame, Some(error)).map(|()| true),
            };
            self.emit(&Item::BlobPiece(BlobPiece {
                oid,
                tid,
                offset,
                bytes,
            }));
            if blob.is_done() {
                self.emit(&Item::Frame(record.frame));
            } else {
                self.blob = Some((blob, record));
            }
        } else if let Some(record) = self.walk.next_record()? {
            if self.wants(&record)? {
                self.send_header()?;
                self.begin_record(record)?;
            }
        } else if let Some((header, extent)) = self.walk.next_transaction()? {
            if self.are_current(extent.file, extent.range()) == Some(false) {
                self.walk.skip_records();
            }
            let may_omit = self.may_omit(header.value.tid);
            self.header = Some(header);
            if !may_omit {
                self.send_header()?;
            }
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn send_header(&mut self) -> Result<()> {
        match self.header.take() {
            Some(header) => self.send_frame(header.frame, header.damage),
            None => Ok(()),
        }
    }

    /// Sends a frame, as a loss if there is `damage`.
    fn send_frame(&mut self, frame: Bytes, damage: Option<StoreError>) -> Result<()> {
        let Some(error) = damage else {
            self.emit(&Item::Frame(frame));
            return Ok(());
        };
        // If another copy can replace this state, the node exits here.
        self.store.shared.report(&error);
        let StoreError::Unreadable { part, .. } = &error else {
            return Err(error);
        };
        tracing::error!(%error, "sending a snapshot without a damaged part");
        self.losses += 1;
        self.store.shared.set_lost(*part, true)?;
        self.emit(&Item::Lost(frame));
        Ok(())
    }

    fn begin_record(&mut self, record: Framed<Record>) -> Result<()> {
        let Record { oid, tid, blob, .. } = record.value;
        let Some(info) = blob else {
            return self.send_frame(record.frame, record.damage);
        };
        let mut blob = match Blob::open(&self.store.shared, FileName::Blob(oid, tid), info) {
            Ok(blob) => blob,
            Err(error) => return self.send_frame(record.frame, Some(error)),
        };
        let held = self.cursor.progress.blob.take();
        if let Some(held) = held.filter(|held| (held.oid, held.tid) == (oid, tid)) {
            blob.skip(held.stage.contents);
        }
        self.is_resumed = blob.offset() > 0;
        self.blob = Some((blob, record));
        Ok(())
    }

    fn send_live(
        &mut self,
        mut scan: RevisionScan,
        mut held: Option<(Oid, Revision)>,
    ) -> Result<Phase> {
        let index = &self.store.shared.index;
        let pack = self.meta.summary.pack;
        let batch = scan.next_batch(index)?.into_iter();
        let packed = batch.filter(|(_, revision)| revision.tid <= pack.tid);
        let mut oids = Vec::new();
        let mut through = None;
        for next in packed.map(Some).chain(scan.is_done().then_some(None)) {
            if let Some((oid, revision)) = std::mem::replace(&mut held, next)
                && next.is_none_or(|(next, _)| next != oid)
            {
                through = Some(oid);
                // A deleted object is not live, whether or not this node has removed the deletion yet.
                if !revision.deleted && !index.is_garbage(oid, revision.tid, pack)? {
                    oids.push(oid);
                }
            }
        }
        if scan.is_done() {
            self.emit(&Item::Live {
                through: Oid(u64::MAX),
                oids,
            });
            return Ok(Phase::Stages(None));
        }
        if let Some(through) = through {
            self.emit(&Item::Live { through, oids });
        }
        Ok(Phase::Live(scan, held))
    }

    fn send_stage(&mut self, open: Option<(StageId, Blob)>) -> Result<Phase> {
        let (stage, mut file) = if let Some(open) = open {
            open
        } else if let Some((id, Stage { file, contents })) = self.unsent_stages.pop_first() {
            (
                id,
                Blob::open(&self.store.shared, FileName::Stage(file), contents)?,
            )
        } else {
            self.emit(&Item::End);
            return Ok(Phase::Done);
        };
        let bytes = file.next_chunk(self.piece_bytes())?.unwrap_or_default();
        self.emit(&Item::StagePiece { stage, bytes });
        Ok(Phase::Stages((!file.is_done()).then_some((stage, file))))
    }

    fn piece_bytes(&self) -> usize {
        self.store.shared.options.chunk_bytes.min(PIECE_BYTES)
    }
}

impl SnapshotSource for Source {
    fn position(&self) -> Position {
        self.meta.applied
    }

    fn losses(&self) -> u64 {
        self.losses
    }

    fn next_chunk(&mut self) -> std::result::Result<Option<SnapshotChunk>, MachineError> {
        let size = self.store.shared.options.chunk_bytes.max(1);
        if self.unsent.is_empty() {
            while self.encoded.len() < size && !matches!(self.phase, Phase::Done) {
                self.step().map_err(|error| error.at(self.meta.applied))?;
            }
            self.unsent = std::mem::take(&mut self.encoded).into();
        }
        // Slightly more than `size` is sent whole, to avoid a tiny chunk.
        let len = if self.unsent.len() > 2 * size {
            size
        } else {
            self.unsent.len()
        };
        Ok((len > 0).then(|| self.unsent.split_to(len)))
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        let mut snapshots = self.store.snapshots.lock();
        if let Some(at) = snapshots.iter().position(|pin| *pin == self.pin) {
            snapshots.swap_remove(at);
        }
    }
}
