//! Keeps writes clear of fjall's write halt, which begins when level 0 has too many runs.

use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use fjall::{AbstractTree, Keyspace, PersistMode};

use super::store::Store;
use crate::limits::{ENGINE_FLUSH_POLL_MS, ENGINE_HALT_RUNS, ENGINE_SEALED_MAX};

/// The most runs that level 0 can have after the pending flushes.
fn runs(keyspace: &Keyspace) -> usize {
    // In this order, a concurrent flush is not missed.
    keyspace.sealed_memtable_count() + keyspace.tree.l0_run_count()
}

impl Store {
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
            if is_halted && self.database.active_compactions() == 0 {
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
