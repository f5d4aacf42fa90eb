//! Tells from a record's location whether it is its object's current revision. One sequential scan
//! of the index replaces most of the lookups that a fast resync would make for each record.

use std::collections::BTreeMap;
use std::ops::Range;

use standby_zeo_protocol::{Oid, Tid};

use crate::error::Result;
use crate::index::{Index, Revision, RevisionScan};
use crate::limits::{BLOCK_MAP_BLOCKS_MAX, BLOCK_MAP_MIN_SHARE_DIVISOR};
use crate::view::Shared;

const CURRENT: u8 = 1;
const SUPERSEDED: u8 = 2;

/// For each block of the record files, which kinds of revisions start in it. Valid only while no
/// compaction moves records.
pub(super) struct BlockMap {
    through: Tid,
    block_bytes: u64,
    files: BTreeMap<u32, Vec<u8>>,
    scan: RevisionScan,
    /// The last revision scanned. It is current unless the next one has the same oid.
    held: Option<(Oid, Revision)>,
}

impl BlockMap {
    /// Prepares a map of the revisions up to `through`, unless the transactions after `after` are
    /// too few to justify the scan.
    pub fn new(shared: &Shared, after: Tid, through: Tid) -> Option<Self> {
        let view = shared.view.read();
        let files = || view.files().iter().map(|(id, file)| (*id, file.info));
        let total: u64 = files().map(|(_, file)| file.len).sum();
        let unsent = files().filter(|(_, file)| file.first > after);
        let unsent: u64 = unsent.map(|(_, file)| file.len).sum();
        if unsent < total / BLOCK_MAP_MIN_SHARE_DIVISOR {
            return None;
        }
        let block_bytes = total.div_ceil(BLOCK_MAP_BLOCKS_MAX).max(1);
        let blocks = |len: u64| usize::try_from(len.div_ceil(block_bytes)).unwrap_or_default();
        Some(Self {
            through,
            block_bytes,
            files: files()
                .map(|(id, file)| (id, vec![0; blocks(file.len)]))
                .collect(),
            scan: RevisionScan::all(),
            held: None,
        })
    }

    /// Scans one more batch of the index, if any is left.
    pub fn advance(&mut self, index: &Index) -> Result<()> {
        if self.scan.is_done() {
            return Ok(());
        }
        let through = self.through;
        let batch = self.scan.next_batch(index)?.into_iter();
        let batch = batch
            .filter(|(_, revision)| revision.tid <= through)
            .map(Some);
        for next in batch.chain(self.scan.is_done().then_some(None)) {
            let Some((oid, revision)) = std::mem::replace(&mut self.held, next) else {
                continue;
            };
            let superseded = next.is_some_and(|(of, _)| of == oid);
            let block = self.block(revision.offset);
            let flags = self.files.get_mut(&revision.file);
            if let Some(flags) = flags.and_then(|blocks| blocks.get_mut(block)) {
                *flags |= if superseded { SUPERSEDED } else { CURRENT };
            }
        }
        Ok(())
    }

    /// Whether the records that start in `range` of `file` are all current or all superseded.
    /// `None` if they are mixed, or the scan is unfinished.
    pub fn are_current(&self, file: u32, range: Range<u64>) -> Option<bool> {
        if !self.scan.is_done() {
            return None;
        }
        let blocks = self.block(range.start)..=self.block(range.end.checked_sub(1)?);
        let blocks = self.files.get(&file)?.get(blocks)?;
        match blocks.iter().fold(0, |all, flags| all | flags) {
            CURRENT => Some(true),
            SUPERSEDED => Some(false),
            _ => None,
        }
    }

    fn block(&self, offset: u64) -> usize {
        usize::try_from(offset / self.block_bytes).unwrap_or(usize::MAX)
    }
}
