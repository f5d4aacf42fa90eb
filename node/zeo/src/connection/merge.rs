//! Merges conflicts on counters and BTrees leaves, which spares the client two round trips for each.
//!
//! Merges run in batches on a blocking thread. A large transaction merges before it takes the commit
//! lock, so under the lock it only merges again what others have changed meanwhile.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use standby_interface::budget::{Priority, Reservation};
use standby_zeo_protocol::limits::LEAF_BYTES_MAX;
use standby_zeo_protocol::record;
use standby_zeo_store::Reader;

use super::draft::NewData;
use super::loads::size;
use super::{Connection, Outcome};
use crate::commit::Conflict;
use crate::limits::{
    BATCH_BYTES, BATCH_ITEMS, LOCKED_MERGE_TIME, LOCKED_MERGES_MAX, MERGE_BATCH_TIME,
    UNRESERVED_BYTES,
};
use crate::shared::Shared;

impl Connection {
    /// Merges the known conflicts of a large transaction before it takes the commit lock. A small one
    /// merges only under the lock, because under contention it would otherwise merge twice.
    pub(super) async fn merge_before_lock(&mut self) -> Outcome {
        let transaction = &self.draft()?.transaction;
        if transaction.written() <= LOCKED_MERGES_MAX && transaction.staged() == 0 {
            return Ok(());
        }
        let mut conflicts = transaction.known_conflicts();
        let mut rest = &conflicts[..];
        while !rest.is_empty() {
            rest = &rest[self.merge_batch(rest).await?..];
            self.keep_alive().await?;
        }
        let draft = self.draft()?;
        let found = conflicts.len();
        conflicts.retain(|conflict| draft.transaction.serial(conflict.oid) == Some(conflict.read));
        draft.conflicts += (found - conflicts.len()) as u64;
        draft.declined = conflicts;
        Ok(())
    }

    /// Merges as many of `conflicts` as the time allows, except those that were declined before the lock.
    /// Afterwards, the serial of a merged object is that of the committed revision.
    pub(super) async fn merge_under_lock(&mut self, conflicts: &[Conflict]) -> Outcome {
        let draft = self.draft()?;
        let declined = std::mem::take(&mut draft.declined);
        let before = draft.transaction.size();
        let is_new = |conflict: &Conflict| {
            let found = declined.binary_search_by_key(&conflict.oid, |declined| declined.oid);
            !found.is_ok_and(|at| declined[at] == *conflict)
        };
        let conflicts: Vec<_> = conflicts.iter().copied().filter(is_new).collect();
        let mut rest = &conflicts[..];
        let start = Instant::now();
        while !rest.is_empty() && start.elapsed() < LOCKED_MERGE_TIME {
            rest = &rest[self.merge_batch(rest).await?..];
        }
        let draft = self.draft()?;
        if draft.transaction.size() > before {
            draft.claim_space().await?;
        }
        Ok(())
    }

    /// Tries to merge one batch from the start of `conflicts`. Returns how many it tried, which is at
    /// least one.
    async fn merge_batch(&mut self, conflicts: &[Conflict]) -> Outcome<usize> {
        let shared = Arc::clone(&self.shared);
        let draft = self.draft()?;
        let mut inputs = Vec::new();
        let mut bytes = 0;
        for &conflict in conflicts.iter().take(BATCH_ITEMS) {
            let new = draft.locate(conflict.oid).await?;
            let new = new.filter(|new| new.size() <= LEAF_BYTES_MAX);
            bytes += new.as_ref().map_or(0, NewData::size);
            inputs.push((conflict, new));
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        let mut batch = Batch {
            memory: shared.memory.replies.reservation(),
            shared: Arc::clone(&shared),
            results: Vec::new(),
            bytes,
        };
        let run = move |reader: &Reader| batch.run(reader, inputs).map(|()| batch);
        let batch = shared.read(run).await?;
        for (conflict, merged) in conflicts.iter().zip(&batch.results) {
            if let Some(merged) = merged {
                draft.transaction.store_merged(conflict, merged.clone())?;
                draft.resolved.push(conflict.oid);
            }
        }
        let tried = batch.results.len();
        // Staging may wait, and others need the memory.
        drop(batch);
        draft.stage_pieces().await?;
        Ok(tried)
    }
}

/// The merges of one call on a blocking thread.
struct Batch {
    shared: Arc<Shared>,
    /// The merged record of each conflict that was tried.
    results: Vec<Option<Bytes>>,
    /// The size of the inputs and the results.
    bytes: usize,
    memory: Reservation,
}

impl Batch {
    fn run(&mut self, reader: &Reader, inputs: Vec<(Conflict, Option<NewData>)>) -> Outcome {
        let limit = self.bytes + BATCH_BYTES;
        let start = Instant::now();
        for (conflict, new) in inputs {
            let merged = match new {
                Some(new) => self.merge(reader, &conflict, &new.read(reader)?)?,
                None => None,
            };
            self.bytes += merged.as_ref().map_or(0, Bytes::len);
            self.results.push(merged);
            // Compressed records take far longer than their size suggests.
            if self.bytes >= limit || start.elapsed() >= MERGE_BATCH_TIME {
                break;
            }
        }
        Ok(())
    }

    fn merge(
        &mut self,
        reader: &Reader,
        conflict: &Conflict,
        new: &[u8],
    ) -> Outcome<Option<Bytes>> {
        let is_length = record::is_length(new);
        if !(is_length || (self.shared.options.merge_btrees && record::is_btrees(new))) {
            return Ok(None);
        }
        // Waiting for memory would hold up other commits, so a merge that does not fit is declined.
        let mut bytes = self.bytes;
        let mut reserve = |more: usize| {
            bytes += more;
            bytes <= UNRESERVED_BYTES || self.memory.try_grow_to(bytes as u64, Priority::High)
        };
        let mut load = |tid| -> Outcome<Option<Bytes>> {
            let size = size(reader, conflict.oid, tid)?;
            if size > LEAF_BYTES_MAX || !reserve(size) {
                return Ok(None);
            }
            Ok(reader
                .record(conflict.oid, tid)?
                .and_then(|found| found.data))
        };
        let states = load(conflict.read)?.zip(load(conflict.committed)?);
        if is_length {
            return Ok(
                states.and_then(|(old, committed)| record::resolve_length(&old, &committed, new))
            );
        }
        let merged = states
            .and_then(|(old, committed)| record::resolve_leaf(&old, &committed, new, reserve));
        match merged {
            Some(_) => self.shared.metrics.btrees_merged.inc(),
            None => self.shared.metrics.btrees_declined.inc(),
        }
        Ok(merged)
    }
}
