//! Commit log entries and their positions. Payloads belong to the client protocol (etcd, ZEO) and
//! are opaque here.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ids::{Epoch, Index};

/// A log index and the epoch in which its entry was written. Two logs that contain the same
/// position are identical up to it, because an epoch has one primary and a primary writes each
/// index once (V6).
///
/// Positions order by epoch first: the log with the later last epoch is the newer one.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Position {
    /// The epoch the entry was written in.
    pub epoch: Epoch,
    /// The entry's index.
    pub index: Index,
}

impl Position {
    /// Before the first entry of any log.
    pub const START: Self = Self {
        epoch: Epoch(0),
        index: Index(0),
    };

    /// The position of the entry written at `index` in `epoch`.
    #[must_use]
    pub const fn new(epoch: Epoch, index: Index) -> Self {
        Self { epoch, index }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.epoch)
    }
}

/// The kind of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum EntryKind {
    /// Opens an epoch (V6). The payload is empty, or a [`NewHistory`] after approved data loss.
    Open,
    /// A command of the client protocol.
    Data,
    /// The primary's wall clock, for restores to a point in time. It changes no state.
    Clock,
}

/// A command is proposed less than this long after the clock entry that precedes it.
pub const CLOCK_EVERY_MS: u64 = 100;

impl EntryKind {
    /// The kind's encoding on disk and on the wire.
    #[must_use]
    pub const fn as_byte(self) -> u8 {
        match self {
            Self::Open => 1,
            Self::Data => 2,
            Self::Clock => 3,
        }
    }

    /// Decodes a kind; `None` for an unknown byte.
    #[must_use]
    pub const fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            1 => Some(Self::Open),
            2 => Some(Self::Data),
            3 => Some(Self::Clock),
            _ => None,
        }
    }
}

/// The payload of an epoch's opening entry after approved data loss. Every later opening entry
/// repeats it; only the first occurrence takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewHistory {
    /// The epoch of the view that carries the data-loss approval. Identifies the history.
    pub epoch: Epoch,
    /// Upper bound on how many entries any abandoned history had beyond those that precede this
    /// entry.
    pub beyond: u64,
}

impl NewHistory {
    /// Upper bound of `beyond`. Keeps the counters that jump by it far below 2^63, even after
    /// repeated losses.
    pub const BEYOND_MAX: u64 = 1 << 56;
    const VERSION: u8 = 1;
    const BYTES: usize = 17;

    /// Encodes the payload: a version byte, then `epoch` and `beyond`, little-endian.
    #[must_use]
    pub fn encode(self) -> Bytes {
        let mut bytes = Vec::with_capacity(Self::BYTES);
        bytes.push(Self::VERSION);
        bytes.extend(self.epoch.0.to_le_bytes());
        bytes.extend(self.beyond.to_le_bytes());
        bytes.into()
    }

    /// Decodes a payload; `None` if it is not a `NewHistory`.
    #[must_use]
    pub fn decode(payload: &[u8]) -> Option<Self> {
        let (&version, rest) = payload.split_first()?;
        let (epoch, beyond) = rest.split_at_checked(8)?;
        let number = |bytes: &[u8]| Some(u64::from_le_bytes(bytes.try_into().ok()?));
        (version == Self::VERSION).then_some(())?;
        Some(Self {
            epoch: Epoch(number(epoch)?),
            beyond: number(beyond)?,
        })
    }
}

/// One entry of the commit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The entry's position in the log.
    pub position: Position,
    /// The entry's kind.
    pub kind: EntryKind,
    /// The client protocol's payload. Shared, never copied.
    pub payload: Bytes,
}

impl Entry {
    /// The entry that opens `position.epoch`.
    #[must_use]
    pub const fn open(position: Position) -> Self {
        Self {
            position,
            kind: EntryKind::Open,
            payload: Bytes::new(),
        }
    }

    /// The entry that opens `position.epoch` after approved data loss.
    #[must_use]
    pub fn open_history(position: Position, history: NewHistory) -> Self {
        Self {
            payload: history.encode(),
            ..Self::open(position)
        }
    }

    /// A command of the client protocol.
    #[must_use]
    pub const fn data(position: Position, payload: Bytes) -> Self {
        Self {
            position,
            kind: EntryKind::Data,
            payload,
        }
    }

    /// A clock entry. The payload is the milliseconds since 1970, little-endian.
    #[must_use]
    pub fn clock(position: Position, unix_ms: u64) -> Self {
        Self {
            position,
            kind: EntryKind::Clock,
            payload: Bytes::copy_from_slice(&unix_ms.to_le_bytes()),
        }
    }

    /// The time in a clock entry.
    #[must_use]
    pub fn unix_ms(&self) -> Option<u64> {
        let bytes = self.payload.first_chunk()?;
        (self.kind == EntryKind::Clock).then(|| u64::from_le_bytes(*bytes))
    }

    /// The new history that an epoch's opening entry records.
    #[must_use]
    pub fn new_history(&self) -> Option<NewHistory> {
        (self.kind == EntryKind::Open).then(|| NewHistory::decode(&self.payload))?
    }
}

#[cfg(test)]
mod tests;
