//! The resync formats: the receiver's cursor, and the stream's items. Chunks split the stream at
//! any byte.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use standby_zeo_protocol::{Oid, Tid};

use crate::command::StageId;
use crate::decode::{Decoder, put_list, stored_len};
use crate::error::Result;
use crate::meta::{Holes, Progress, Summary};

const VERSION: u8 = 1;

const START: u8 = 1;
const FRAME: u8 = 2;
const BLOB_PIECE: u8 = 3;
const LIVE: u8 = 4;
const STAGE_PIECE: u8 = 5;
const END: u8 = 6;
/// What precedes the frame of a loss. Releases before 0.3.0 take it for the start of a stream of
/// version 2, and so report a newer format instead of damage.
const LOST: [u8; 2] = [START, 2];

/// What a receiver holds and wants.
#[derive(Debug, Default)]
pub(super) struct Cursor {
    /// Whether it wants only current revisions.
    pub fast: bool,
    /// Its published state.
    pub summary: Summary,
    pub progress: Progress,
}

impl Cursor {
    pub fn encode(&self) -> Bytes {
        let mut out = vec![VERSION, self.fast.into()];
        self.summary.encode(&mut out);
        self.progress.encode(&mut out);
        out.into()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let mut input = Decoder::new(Bytes::copy_from_slice(bytes), "resync cursor");
        input.version(VERSION)?;
        let cursor = Self {
            fast: input.flag()?,
            summary: Summary::decode(&mut input)?,
            progress: Progress::decode(&mut input)?,
        };
        input.finish(cursor)
    }
}

/// The first item of a stream.
#[derive(Debug)]
pub(super) struct Start {
    /// Whether the receiver's data is of another history and must be removed.
    pub reset: bool,
    /// The last whole transaction that the stream builds on.
    pub after: Tid,
    /// Whether the stream begins inside the receiver's open transaction.
    pub continues: bool,
    pub summary: Summary,
    /// The ranges in which the stream lacks revisions.
    pub holes: Holes,
}

/// A part of the blob of the next record.
#[derive(Debug)]
pub(super) struct BlobPiece {
    pub oid: Oid,
    pub tid: Tid,
    pub offset: u64,
    pub bytes: Bytes,
}

#[derive(Debug)]
pub(super) enum Item {
    Start(Start),
    /// A frame of a record file.
    Frame(Bytes),
    /// A frame that stands for a part which the source cannot read. It is the stored record if only
    /// the blob is lost, and otherwise a substitute without data.
    Lost(Bytes),
    BlobPiece(BlobPiece),
    /// The objects that survived the last pack, after the previous such item and up to `through`.
    Live {
        through: Oid,
        oids: Vec<Oid>,
    },
    StagePiece {
        stage: StageId,
        bytes: Bytes,
    },
    End,
}

impl Item {
    pub fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.put_u32(0);
        match self {
            Self::Start(start) => {
                out.extend([START, VERSION, start.reset.into(), start.continues.into()]);
                out.put_u64(start.after.0);
                start.summary.encode(out);
                start.holes.encode(out);
            }
            Self::Frame(frame) => {
                out.put_u8(FRAME);
                out.put_slice(frame);
            }
            Self::Lost(frame) => {
                out.extend(LOST);
                out.put_slice(frame);
            }
            Self::BlobPiece(piece) => {
                out.put_u8(BLOB_PIECE);
                for field in [piece.oid.0, piece.tid.0, piece.offset] {
                    out.put_u64(field);
                }
                out.put_slice(&piece.bytes);
            }
            Self::Live { through, oids } => {
                out.put_u8(LIVE);
                out.put_u64(through.0);
                put_list(out, oids.iter(), |oid, out| out.put_u64(oid.0));
            }
            Self::StagePiece { stage, bytes } => {
                out.put_u8(STAGE_PIECE);
                out.put_u64(stage.0);
                out.put_slice(bytes);
            }
            Self::End => out.put_u8(END),
        }
        let len = stored_len(out.len() - start - 4);
        out[start..start + 4].copy_from_slice(&len.to_be_bytes());
    }

    /// Removes the first item from `buffer`, if it is complete.
    pub fn take(buffer: &mut BytesMut) -> Result<Option<Self>> {
        let len = buffer
            .first_chunk()
            .map(|len| u32::from_be_bytes(*len) as usize);
        let Some(len) = len.filter(|len| buffer.len() - 4 >= *len) else {
            return Ok(None);
        };
        buffer.advance(4);
        let bytes = buffer.split_to(len).freeze();
        if bytes.starts_with(&LOST) {
            return Ok(Some(Self::Lost(bytes.slice(LOST.len()..))));
        }
        let mut input = Decoder::new(bytes, "resync stream");
        let item = match input.u8()? {
            START => {
                input.version(VERSION)?;
                Self::Start(Start {
                    reset: input.flag()?,
                    continues: input.flag()?,
                    after: input.tid()?,
                    summary: Summary::decode(&mut input)?,
                    holes: Holes::decode(&mut input)?,
                })
            }
            FRAME => Self::Frame(input.rest()),
            BLOB_PIECE => Self::BlobPiece(BlobPiece {
                oid: input.oid()?,
                tid: input.tid()?,
                offset: input.u64()?,
                bytes: input.rest(),
            }),
            LIVE => Self::Live {
                through: input.oid()?,
                oids: input.list(Decoder::oid)?,
            },
            STAGE_PIECE => Self::StagePiece {
                stage: StageId(input.u64()?),
                bytes: input.rest(),
            },
            END => Self::End,
            _ => return Err(input.error("unknown item")),
        };
        input.finish(Some(item))
    }
}
