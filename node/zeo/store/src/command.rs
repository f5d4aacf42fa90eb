//! The commands in the log. The primary decides everything that is not deterministic, and applying
//! a command never reads history, because nodes differ in how much of it they hold.

use bytes::{BufMut, Bytes, BytesMut};
use standby_zeo_protocol::{Oid, Tid};

use crate::decode::{Decoder, put_list, put_option, stored_len};
use crate::error::Result;

const VERSION: u8 = 1;

const BEGIN_TERM: u8 = 1;
const RESERVE_OIDS: u8 = 2;
const PIECE: u8 = 3;
const DROP_STAGE: u8 = 4;
const COMMIT: u8 = 5;
const PACK: u8 = 6;
const GARBAGE: u8 = 7;

/// Identifies a stage: a blob or the changes of a large transaction, sent through the log in
/// pieces before the commit. Unique within one term of a primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StageId(pub u64);

impl StageId {
    /// The empty stage that exists while an import is in progress. It alone outlives terms and
    /// restores. As a stage it needs no format of its own, so earlier builds can read it.
    pub(crate) const IMPORT: Self = Self(u64::MAX);
}

/// A transaction's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Metadata {
    /// The status character as in `Data.fs`: a space, or `p` for a packed transaction.
    pub status: u8,
    /// The user's name.
    pub user: Bytes,
    /// The description.
    pub description: Bytes,
    /// A pickled dict, or empty.
    pub extension: Bytes,
}

impl Default for Metadata {
    fn default() -> Self {
        Self {
            status: b' ',
            user: Bytes::new(),
            description: Bytes::new(),
            extension: Bytes::new(),
        }
    }
}

impl Metadata {
    /// The status and the three lengths, which precede the fields.
    pub(crate) const HEADER_BYTES: usize = 13;

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let fields = [&self.user, &self.description, &self.extension];
        out.put_u8(self.status);
        for field in fields {
            out.put_u32(stored_len(field.len()));
        }
        for field in fields {
            out.put_slice(field);
        }
    }

    pub(crate) fn decode(input: &mut Decoder) -> Result<Self> {
        let status = input.u8()?;
        let lens = [input.u32()?, input.u32()?, input.u32()?];
        Ok(Self {
            status,
            user: input.take(lens[0])?,
            description: input.take(lens[1])?,
            extension: input.take(lens[2])?,
        })
    }
}

/// A new revision of one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The object.
    pub oid: Oid,
    /// The record; `None` deletes the object.
    pub data: Option<Bytes>,
    /// The earlier transaction whose data an undo or a restore repeats.
    pub data_txn: Option<Tid>,
    /// The stage that holds the object's blob.
    pub blob: Option<StageId>,
}

impl Change {
    /// Size of the encoded header, which the data follows.
    pub const HEADER_BYTES: usize = 29;

    const HAS_DATA: u8 = 1;
    const HAS_DATA_TXN: u8 = 2;
    const HAS_BLOB: u8 = 4;

    /// Appends the encoded change to `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        let data = self.data.as_deref().unwrap_or_default();
        out.reserve(Self::HEADER_BYTES + data.len());
        out.put_u32(stored_len(data.len()));
        out.put_u64(self.oid.0);
        out.put_u8(
            (u8::from(self.data.is_some()) * Self::HAS_DATA)
                | (u8::from(self.data_txn.is_some()) * Self::HAS_DATA_TXN)
                | (u8::from(self.blob.is_some()) * Self::HAS_BLOB),
        );
        out.put_u64(self.data_txn.map_or(0, |tid| tid.0));
        out.put_u64(self.blob.map_or(0, |stage| stage.0));
        out.put_slice(data);
    }

    /// The size of the change that starts with `prefix`; `None` if the prefix is too short.
    pub(crate) fn encoded_len(prefix: &[u8]) -> Option<usize> {
        Some(Self::HEADER_BYTES + u32::from_be_bytes(*prefix.first_chunk()?) as usize)
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self> {
        let mut input = Decoder::new(bytes, "change");
        let len = input.u32()?;
        let oid = input.oid()?;
        let flags = input.u8()?;
        let data_txn = input.tid()?;
        let blob = StageId(input.u64()?);
        let data = input.take(len)?;
        if flags & !(Self::HAS_DATA | Self::HAS_DATA_TXN | Self::HAS_BLOB) != 0 {
            return Err(input.error("unknown flags"));
        }
        input.finish(Self {
            oid,
            data: (flags & Self::HAS_DATA != 0).then_some(data),
            data_txn: (flags & Self::HAS_DATA_TXN != 0).then_some(data_txn),
            blob: (flags & Self::HAS_BLOB != 0).then_some(blob),
        })
    }
}

/// A transaction. A later change of an object replaces an earlier one. The commit consumes its
/// stage and the blob stages of all its changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    /// The transaction before this one. The commit is skipped if that is not the last one.
    pub previous: Tid,
    /// This transaction's ID.
    pub tid: Tid,
    /// The metadata.
    pub metadata: Metadata,
    /// The number of changed objects that had no revision.
    pub new_objects: u64,
    /// A stage with encoded [`Change`]s.
    pub stage: Option<StageId>,
    /// Encoded [`Change`]s that continue those of the stage.
    pub changes: Bytes,
}

/// A command in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// A primary's first command. Drops the stages of earlier terms.
    BeginTerm,
    /// Reserves the oids below `end`, so that no later primary hands them out again.
    ReserveOids {
        /// The first oid that is not reserved.
        end: Oid,
    },
    /// Appends to a stage, creating it if needed.
    Piece {
        /// The stage.
        stage: StageId,
        /// The bytes to append.
        bytes: Bytes,
    },
    /// Drops the stage of an aborted transaction.
    DropStage {
        /// The stage.
        stage: StageId,
    },
    /// Commits a transaction.
    Commit(Commit),
    /// Removes the revisions that were superseded at `tid`. Ignored if an earlier pack went further.
    Pack {
        /// The pack time, at most the last tid.
        tid: Tid,
    },
    /// Removes all revisions of unreachable objects up to the last pack's tid.
    Garbage {
        /// The objects.
        oids: Vec<Oid>,
    },
}

impl Command {
    /// The command that sets [`Info::importing`](crate::Info::importing).
    pub fn set_importing(importing: bool) -> Self {
        let stage = StageId::IMPORT;
        let bytes = Bytes::new();
        if importing {
            Self::Piece { stage, bytes }
        } else {
            Self::DropStage { stage }
        }
    }

    /// Encodes the command as a log entry's payload.
    pub fn encode(&self) -> Bytes {
        let bulk = match self {
            Self::Piece { bytes, .. } => bytes.len(),
            Self::Commit(commit) => commit.changes.len(),
            _ => 0,
        };
        let mut out = Vec::with_capacity(128 + bulk);
        out.put_u8(VERSION);
        match self {
            Self::BeginTerm => out.put_u8(BEGIN_TERM),
            Self::ReserveOids { end } => put_tagged(&mut out, RESERVE_OIDS, end.0),
            Self::Piece { stage, bytes } => {
                put_tagged(&mut out, PIECE, stage.0);
                out.put_slice(bytes);
            }
            Self::DropStage { stage } => put_tagged(&mut out, DROP_STAGE, stage.0),
            Self::Commit(commit) => {
                put_tagged(&mut out, COMMIT, commit.previous.0);
                out.put_u64(commit.tid.0);
                commit.metadata.encode(&mut out);
                out.put_u64(commit.new_objects);
                put_option(&mut out, commit.stage, |stage, out| out.put_u64(stage.0));
                out.put_slice(&commit.changes);
            }
            Self::Pack { tid } => put_tagged(&mut out, PACK, tid.0),
            Self::Garbage { oids } => {
                out.put_u8(GARBAGE);
                put_list(&mut out, oids.iter(), |oid, out| out.put_u64(oid.0));
            }
        }
        out.into()
    }

    /// Decodes a log entry's payload.
    pub fn decode(payload: Bytes) -> Result<Self> {
        let mut input = Decoder::new(payload, "command");
        input.version(VERSION)?;
        let command = match input.u8()? {
            BEGIN_TERM => Self::BeginTerm,
            RESERVE_OIDS => Self::ReserveOids { end: input.oid()? },
            PIECE => Self::Piece {
                stage: StageId(input.u64()?),
                bytes: input.rest(),
            },
            DROP_STAGE => Self::DropStage {
                stage: StageId(input.u64()?),
            },
            COMMIT => Self::Commit(Commit {
                previous: input.tid()?,
                tid: input.tid()?,
                metadata: Metadata::decode(&mut input)?,
                new_objects: input.u64()?,
                stage: input.option(|input| input.u64().map(StageId))?,
                changes: input.rest(),
            }),
            PACK => Self::Pack { tid: input.tid()? },
            GARBAGE => Self::Garbage {
                oids: input.list(Decoder::oid)?,
            },
            _ => return Err(input.error("unknown kind")),
        };
        input.finish(command)
    }
}

fn put_tagged(out: &mut Vec<u8>, tag: u8, value: u64) {
    out.put_u8(tag);
    out.put_u64(value);
}
