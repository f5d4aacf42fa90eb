//! Remembers the last clock entry before each segment, which outlasts the release of that entry.
//!
//! A volume that is copied back repeats positions, but not the milliseconds in its clock entries. So
//! the last clock entry identifies a log's history, even if none of its entries is left.

use std::collections::VecDeque;
use std::io;

use standby_core::{Entry, Epoch, Index, Position};

use super::frame::FrameContext;
use crate::disk::DiskFile;
use crate::limits::RECENT_CLOCKS_MAX;

/// Builds up to 0.8.0 leave these bytes of a segment unused.
const RECORD_AT: u64 = 1024;
const RECORD_BYTES: usize = 28;

/// A clock entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockEntry {
    /// The position before the entry.
    pub after: Position,
    /// The entry's time.
    pub unix_ms: u64,
}

impl ClockEntry {
    /// Records the entry as the last one before a segment. It is durable after the file is synced.
    pub(super) fn write(&self, file: &dyn DiskFile, context: FrameContext) -> io::Result<()> {
        let numbers = [self.after.index.0, self.after.epoch.0, self.unix_ms];
        let mut bytes = numbers.map(u64::to_le_bytes).concat();
        bytes.extend(crc32c::crc32c_append(context.seed, &bytes).to_le_bytes());
        file.write_at(&bytes, RECORD_AT)
    }

    /// Reads a segment's record. The seed rejects the one that a recycled file had before.
    pub(super) fn read(file: &dyn DiskFile, context: FrameContext) -> io::Result<Option<Self>> {
        let mut bytes = [0; RECORD_BYTES];
        let is_complete = file.read_at(&mut bytes, RECORD_AT)? == RECORD_BYTES;
        let (numbers, crc) = bytes.as_chunks::<8>();
        let expected = crc32c::crc32c_append(context.seed, numbers.as_flattened());
        let [index, epoch, unix_ms] = [0, 1, 2].map(|at| u64::from_le_bytes(numbers[at]));
        let after = Position::new(Epoch(epoch), Index(index));
        Ok((is_complete && *crc == expected.to_le_bytes()).then_some(Self { after, unix_ms }))
    }
}

/// The log's latest clock entries, oldest first. None is missing between the first of them and the
/// end of the log, so after a truncation the last one is either right or unknown.
#[derive(Debug, Default)]
pub(super) struct RecentClocks(VecDeque<ClockEntry>);

impl RecentClocks {
    /// Those of a log without entries, whose base follows `released`.
    pub fn following(released: Option<ClockEntry>) -> Self {
        Self(released.into_iter().collect())
    }

    /// Takes the log's next entry, which follows `after`.
    pub fn record(&mut self, after: Position, entry: &Entry) {
        if let Some(unix_ms) = entry.unix_ms() {
            if self.0.len() == RECENT_CLOCKS_MAX {
                self.0.pop_front();
            }
            self.0.push_back(ClockEntry { after, unix_ms });
        }
    }

    /// Forgets the entries after `index`, and returns the last one that remains.
    pub fn truncate_after(&mut self, index: Index) -> Option<ClockEntry> {
        let kept = self.0.partition_point(|clock| clock.after.index < index);
        self.0.truncate(kept);
        self.last()
    }

    /// The log's last clock entry, if it is known.
    pub fn last(&self) -> Option<ClockEntry> {
        self.0.back().copied()
    }
}
