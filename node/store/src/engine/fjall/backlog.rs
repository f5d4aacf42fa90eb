//! Keeps writes clear of fjall's write halt, which begins when level 0 has too many runs.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::Duration;

use fjall::{AbstractTree, Keyspace, PersistMode};

use super::store::Store;
use crate::engine::error::EngineError;
use crate::limits::{
    ENGINE_BACKLOG_RUNS, ENGINE_FLUSH_POLL_MS, ENGINE_HALT_RUNS, ENGINE_HOT_RUNS_MAX,
    ENGINE_SEALED_MAX,
};

/// The most runs that level 0 can have after the pending flushes.
fn runs(keyspace: &Keyspace) -> usize {
    // In this order, a concurrent flush is not missed.
    keyspace.sealed_memtable_count() + keyspace.tree.l0_run_count()
}

impl Store {
    fn is_merging(&self) -> bool {
        self.merging.load(Ordering::Relaxed) || self.database.active_compactions() > 0
    }

    /// Whether runs pile up behind a running merge. If none is running, waiting would not help,
    /// because only a flush starts one.
    pub fn is_backlogged(&self) -> bool {
        self.is_merging() && runs(&self.keyspaces.main) >= ENGINE_BACKLOG_RUNS
    }

    /// Merges the hot keyspace if it has too many runs. A full merge blocks fjall's workers, while each
    /// flush adds a run to that keyspace. Too many would stop all writes until the merge ends.
    pub(super) fn limit_hot_runs(&self) -> Result<(), EngineError> {
        let hot = &self.keyspaces.hot;
        if self.merging.load(Ordering::Relaxed) && hot.tree.l0_run_count() >= ENGINE_HOT_RUNS_MAX {
            self.merge(hot)?;
        }
        Ok(())
    }

    /// Waits until fjall accepts a write to the keyspace. Its own wait would never end after a failed
    /// flush, or after a long merge during which it dropped the requests for the next one.
    pub(super) fn await_capacity(&self, keyspace: &Keyspace) -> fjall::Result<()> {
        loop {
            let is_halted = runs(keyspace) >= ENGINE_HALT_RUNS;
            if !is_halted && keyspace.sealed_memtable_count() < ENGINE_SEALED_MAX {
                return Ok(());
            }
            // This reports a failed flush or merge.
            self.database.persist(PersistMode::Buffer)?;
            if is_halted && !self.is_merging() {
                let strategy = Arc::clone(&keyspace.config.compaction_strategy);
                let snapshots = &self.database.supervisor.snapshot_tracker;
                let watermark = snapshots.get_seqno_safe_to_gc();
                keyspace.tree.compact(strategy, watermark)?;
            }
            sleep(Duration::from_millis(ENGINE_FLUSH_POLL_MS));
        }
    }
}

#[cfg(test)]
mod tests;
