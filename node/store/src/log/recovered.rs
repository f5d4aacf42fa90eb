//! What opening the log reports.

use standby_core::{Epoch, Index, Position};

use super::error::Damage;

/// The state of the log after recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The position before the first entry: [`Position::START`], a snapshot's position, or the last
    /// released entry.
    pub base: Position,
    /// The position of the last entry, or `base` if the log is empty.
    pub last: Position,
    /// Each epoch in the log with its first index, in ascending order.
    pub epochs: Vec<(Epoch, Index)>,
    /// The torn tail that was truncated, if a crash interrupted a write.
    pub torn: Option<TornTail>,
    /// Corruption of data known to be durable. The log serves only the entries before it and
    /// rejects appends. The node must not become primary, and must fetch the lost entries from a
    /// peer under a new volume identity. See `LogWriter::truncate_after` and
    /// `LogWriter::reset`.
    pub damaged: Option<Damage>,
}

/// A torn write at the end of the log, truncated by recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// The last entry that was kept.
    pub after: Position,
    /// Bytes truncated, as far as they can be distinguished from stale data in a recycled file.
    pub bytes: u64,
}
