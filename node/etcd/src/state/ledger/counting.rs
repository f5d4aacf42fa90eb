//! Counts what the regions hold from the index, after a start or a change of permissions.

use std::ops::ControlFlow;

use bytes::Bytes;
use standby_interface::MachineError;
use standby_store::engine::{Engine, EngineError};

use super::{Ledger, Region, SharedLedger, Stored, record_cost};
use crate::limits::LEDGER_VERSIONS_PER_STEP;
use crate::state::core::Core;
use crate::state::index::{KeyRange, Rev};
use crate::state::{EtcdState, records, storage};

impl Region {
    /// Counts further keys, until they have `versions_max` versions.
    fn count(
        &mut self,
        core: &Core,
        engine: &dyn Engine,
        versions_max: usize,
    ) -> Result<(), EngineError> {
        let Some(from) = self.uncounted_from.take() else {
            return Ok(());
        };
        let end = self.end.clone();
        let range = KeyRange::new(&from, end.as_deref().unwrap_or(&[0]));
        let mut versions = 0;
        let walked = core.index.visit_retained(range, |key, revs, memory_bytes| {
            if versions >= versions_max {
                return ControlFlow::Break(Ok(Bytes::copy_from_slice(key)));
            }
            versions += revs.len();
            match self.count_key(core, engine, key, revs, memory_bytes) {
                Ok(()) => ControlFlow::Continue(()),
                Err(error) => ControlFlow::Break(Err(error)),
            }
        });
        self.uncounted_from = walked.break_value().transpose()?;
        Ok(())
    }

    fn count_key(
        &mut self,
        core: &Core,
        engine: &dyn Engine,
        key: &[u8],
        revs: &[Rev],
        memory_bytes: u64,
    ) -> Result<(), EngineError> {
        let (history, newest) = revs.split_at(revs.len().saturating_sub(1));
        let history_bytes = disk_bytes(engine, key, history)?;
        self.inherited_bytes += history_bytes.unsigned_abs();
        self.stored += Stored {
            disk_bytes: history_bytes + disk_bytes(engine, key, newest)?,
            memory_bytes: (memory_bytes + core.leases.memory_of_key(key)).cast_signed(),
        };
        Ok(())
    }
}

/// What the versions `revs` of `key` count. Their records must be in the engine. This reads none of them.
pub(in crate::state) fn disk_bytes(
    engine: &dyn Engine,
    key: &[u8],
    revs: &[Rev],
) -> Result<i64, EngineError> {
    // A tombstone's record has only the key with its tag and length, so every put's is larger.
    let tombstone_bytes = record_cost(1 + prost::length_delimiter_len(key.len()) + key.len());
    let size = |rev: &Rev| {
        let stored = engine.value_bytes(&records::lookup_key(*rev))?;
        let bytes = stored.map_or(0, record_cost);
        Ok(if bytes > tombstone_bytes { bytes } else { 0 })
    };
    revs.iter().map(size).sum()
}

impl EtcdState {
    /// Counts what each tenant stores, now and from now on.
    pub(crate) fn count_tenants(&mut self) -> Result<(), MachineError> {
        self.shared.ledger.get_or_init(SharedLedger::default);
        self.rebuild_ledger(&self.shared.core.read())
    }

    /// Counts all of `core` at once, so that the quota holds from the first request after a start or a resync.
    pub(in crate::state) fn rebuild_ledger(&self, core: &Core) -> Result<(), MachineError> {
        let Some(shared) = self.shared.ledger.get() else {
            return Ok(());
        };
        let mut ledger = Ledger::default().with_tenants_of(&self.auth);
        for region in &mut ledger.regions {
            region
                .count(core, &*self.shared.engine, usize::MAX)
                .map_err(storage)?;
        }
        *shared.write() = ledger;
        Ok(())
    }

    /// Follows a change of users or roles.
    pub(in crate::state) fn update_tenants(&self) {
        if let Some(shared) = self.shared.ledger.get() {
            let ledger = shared.read().with_tenants_of(&self.auth);
            *shared.write() = ledger;
        }
    }

    /// Takes one step in counting the new regions, and returns whether there was any.
    pub(in crate::state) fn continue_counting(&self) -> Result<bool, MachineError> {
        let Some(shared) = self.shared.ledger.get() else {
            return Ok(false);
        };
        let is_unfinished = |region: &Region| region.uncounted_from.is_some();
        let Some(at) = shared.read().regions.iter().position(is_unfinished) else {
            return Ok(false);
        };
        let mut region = shared.read().regions[at].clone();
        let counted = region.count(
            &self.shared.core.read(),
            &*self.shared.engine,
            LEDGER_VERSIONS_PER_STEP,
        );
        counted.map_err(storage)?;
        shared.write().regions[at] = region;
        Ok(true)
    }
}
