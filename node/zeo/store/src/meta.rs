//! The part of the state that is neither a record nor an index entry. Each checkpoint stores it.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes};
use standby_core::{Epoch, Index, Position};
use standby_zeo_protocol::{Oid, Tid};

use crate::command::StageId;
use crate::decode::{Decoder, put_list, put_option};
use crate::error::Result;
use crate::frame::BlobInfo;
use crate::limits::{OID_BLOCK, OID_JUMP_MAX};

/// The version of the metadata and of all index entries.
const VERSION: u8 = 1;

/// How far packing has gone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PackPoint {
    pub tid: Tid,
    /// The number of `Pack` and `Garbage` commands that took effect.
    pub sequence: u64,
}

impl PackPoint {
    pub const BYTES: usize = 16;

    pub fn encode(self, out: &mut Vec<u8>) {
        out.put_u64(self.tid.0);
        out.put_u64(self.sequence);
    }

    pub fn decode(input: &mut Decoder) -> Result<Self> {
        Ok(Self {
            tid: input.tid()?,
            sequence: input.u64()?,
        })
    }
}

/// A range of transactions of which this node holds only some revisions, including all that were
/// current at its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Hole {
    pub after: Tid,
    pub through: Tid,
}

/// Sorted, disjoint holes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Holes(Vec<Hole>);

impl Holes {
    pub fn add(&mut self, hole: Hole) {
        if hole.after >= hole.through {
            return;
        }
        self.0.push(hole);
        self.0.sort_unstable();
        self.0.dedup_by(|next, merged| {
            let overlaps = next.after <= merged.through;
            if overlaps {
                merged.through = merged.through.max(next.through);
            }
            overlaps
        });
    }

    pub fn containing(&self, tid: Tid) -> Option<Hole> {
        self.iter()
            .find(|hole| hole.after < tid && tid <= hole.through)
    }

    pub fn iter(&self) -> impl Iterator<Item = Hole> {
        self.0.iter().copied()
    }

    /// Forgets the holes that a finished pack covers.
    pub fn remove_through(&mut self, tid: Tid) {
        self.0.retain(|hole| hole.through > tid);
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        put_list(out, self.0.iter(), |hole, out| {
            out.put_u64(hole.after.0);
            out.put_u64(hole.through.0);
        });
    }

    pub fn decode(input: &mut Decoder) -> Result<Self> {
        let hole = |input: &mut Decoder| {
            let after = input.tid()?;
            let through = input.tid()?;
            Ok(Hole { after, through })
        };
        input.list(hole).map(Self)
    }
}

/// The values that are equal on all nodes at the same log position, except that `objects` drops
/// when the local compaction ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Summary {
    /// The last published transaction.
    pub last: Tid,
    pub next_oid: Oid,
    pub objects: u64,
    /// The epoch of the last forced promotion; zero if there was none.
    pub history: Epoch,
    /// Whether no transaction has followed that promotion yet.
    pub new_history: bool,
    pub pack: PackPoint,
}

impl Summary {
    /// Skips the oids that `lost_entries` may have reserved, and makes the next primary write the
    /// transaction that drops the clients' caches.
    pub fn begin_history(&mut self, lost_entries: u64) {
        let skipped = lost_entries.saturating_mul(OID_BLOCK);
        let next = self.next_oid.0.saturating_add(skipped).min(OID_JUMP_MAX);
        self.next_oid = self.next_oid.max(Oid(next));
        self.new_history = true;
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        for value in [self.last.0, self.next_oid.0, self.objects, self.history.0] {
            out.put_u64(value);
        }
        out.put_u8(self.new_history.into());
        self.pack.encode(out);
    }

    pub fn decode(input: &mut Decoder) -> Result<Self> {
        Ok(Self {
            last: input.tid()?,
            next_oid: input.oid()?,
            objects: input.u64()?,
            history: Epoch(input.u64()?),
            new_history: input.flag()?,
            pack: PackPoint::decode(input)?,
        })
    }
}

/// A stage's local file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stage {
    pub file: u64,
    pub contents: BlobInfo,
}

impl Stage {
    fn encode(self, out: &mut Vec<u8>) {
        out.put_u64(self.file);
        self.contents.encode(out);
    }

    fn decode(input: &mut Decoder) -> Result<Self> {
        Ok(Self {
            file: input.u64()?,
            contents: BlobInfo::decode(input)?,
        })
    }
}

/// A transaction whose records are still being appended to the newest record file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OpenTransaction {
    pub tid: Tid,
    /// The offset of its header.
    pub offset: u64,
    pub records: RecordDigest,
}

/// Identifies the first records of a transaction. Nodes store them in the same order, but may each
/// lack some.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RecordDigest {
    pub count: u64,
    pub oids_checksum: u32,
}

impl RecordDigest {
    pub fn add(&mut self, oid: Oid) {
        self.count += 1;
        self.oids_checksum = crc32c::crc32c_append(self.oids_checksum, &oid.to_bytes());
    }
}

/// A blob that is being received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OpenBlob {
    pub oid: Oid,
    pub tid: Tid,
    pub stage: Stage,
}

/// What an unfinished resync has received. None of it is published.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The history of the sources.
    pub history: Epoch,
    /// The last whole transaction.
    pub received: Tid,
    /// The last tid and pack sequence of the latest source. A later source must not be behind it,
    /// because revisions that it had superseded were not sent.
    pub source_last: Tid,
    pub source_pack: u64,
    pub holes: Holes,
    pub transaction: Option<OpenTransaction>,
    pub blob: Option<OpenBlob>,
}

impl Progress {
    pub fn encode(&self, out: &mut Vec<u8>) {
        let history = self.history.0;
        let received = self.received.0;
        for value in [history, received, self.source_last.0, self.source_pack] {
            out.put_u64(value);
        }
        self.holes.encode(out);
        put_option(out, self.transaction, |open, out| {
            for value in [open.tid.0, open.offset, open.records.count] {
                out.put_u64(value);
            }
            out.put_u32(open.records.oids_checksum);
        });
        put_option(out, self.blob, |blob, out| {
            out.put_u64(blob.oid.0);
            out.put_u64(blob.tid.0);
            blob.stage.encode(out);
        });
    }

    pub fn decode(input: &mut Decoder) -> Result<Self> {
        Ok(Self {
            history: Epoch(input.u64()?),
            received: input.tid()?,
            source_last: input.tid()?,
            source_pack: input.u64()?,
            holes: Holes::decode(input)?,
            transaction: input.option(|input| {
                Ok(OpenTransaction {
                    tid: input.tid()?,
                    offset: input.u64()?,
                    records: RecordDigest {
                        count: input.u64()?,
                        oids_checksum: input.u32()?,
                    },
                })
            })?,
            blob: input.option(|input| {
                Ok(OpenBlob {
                    oid: input.oid()?,
                    tid: input.tid()?,
                    stage: Stage::decode(input)?,
                })
            })?,
        })
    }
}

/// The stored metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Meta {
    pub applied: Position,
    pub summary: Summary,
    /// The last pack whose revisions this node has removed.
    pub compacted: PackPoint,
    pub holes: Holes,
    pub stages: BTreeMap<StageId, Stage>,
    pub resync: Option<Progress>,
}

impl Meta {
    /// The last transaction whose records are valid, whether or not they are published.
    pub fn last_held(&self) -> Tid {
        match &self.resync {
            Some(progress) => progress
                .transaction
                .map_or(progress.received, |open| open.tid),
            None => self.summary.last,
        }
    }

    /// All stage files in use.
    pub fn stage_files(&self) -> impl Iterator<Item = Stage> {
        let blob = self.resync.as_ref().and_then(|progress| progress.blob);
        self.stages
            .values()
            .copied()
            .chain(blob.map(|blob| blob.stage))
    }

    pub fn encode(&self) -> Bytes {
        let mut out = vec![VERSION];
        out.put_u64(self.applied.epoch.0);
        out.put_u64(self.applied.index.0);
        self.summary.encode(&mut out);
        self.compacted.encode(&mut out);
        self.holes.encode(&mut out);
        put_list(&mut out, self.stages.iter(), |(id, stage), out| {
            out.put_u64(id.0);
            stage.encode(out);
        });
        put_option(&mut out, self.resync.as_ref(), Progress::encode);
        out.into()
    }

    pub fn decode(bytes: Bytes) -> Result<Self> {
        let mut input = Decoder::new(bytes, "store metadata");
        input.version(VERSION)?;
        let meta = Self {
            applied: Position::new(Epoch(input.u64()?), Index(input.u64()?)),
            summary: Summary::decode(&mut input)?,
            compacted: PackPoint::decode(&mut input)?,
            holes: Holes::decode(&mut input)?,
            stages: input.list(|input| Ok((StageId(input.u64()?), Stage::decode(input)?)))?,
            resync: input.option(Progress::decode)?,
        };
        input.finish(meta)
    }
}
