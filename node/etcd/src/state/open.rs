//! Rebuilds the in-memory state with one scan of the engine.

use std::ops::Bound;
use std::sync::Arc;

use prost::Message;
use standby_core::Position;
use standby_interface::MachineError;
use standby_store::engine::{Batch, Engine};

use super::alarms::Alarms;
use super::core::{Core, NOT_COMPACTED, Sweep};
use super::index::Rev;
use super::write::Head;
use super::{rebuild, records, storage, undecodable};
use crate::auth::{self, AuthStore};
use crate::limits::RECORDS_PER_PART;
use crate::pb::statepb;

/// Loads the state from `engine`, initializing it if it has no format record.
pub(super) fn load(engine: &dyn Engine) -> Result<(Core, Head), MachineError> {
    let mut core = Core::empty();
    let Some(format) = number(engine, records::META_FORMAT)? else {
        let mut batch = Batch::default();
        batch.put(
            records::META_FORMAT,
            records::encode_number(records::FORMAT),
        );
        engine.write(batch).map_err(storage)?;
        return Ok((core, Head::EMPTY));
    };
    if format != records::FORMAT {
        return Err(MachineError::Newer {
            found: format,
            known: records::FORMAT,
        });
    }
    if let Some(applied) = engine.get(records::META_APPLIED).map_err(storage)? {
        core.applied = records::decode_position(&applied)
            .ok_or_else(|| undecodable(Position::START, "the applied position is damaged"))?;
    }
    let head = head(engine)?;
    core.readable = head.revision;
    core.compacted = head.compacted;
    if swept(engine)? != head.compacted {
        core.sweep = Some(Sweep {
            revision: head.compacted,
            after: None,
        });
    }
    remove_partial_entry(engine, head.revision)?;
    load_leases(engine, &mut core)?;
    rebuild::index(engine, &mut core)?;
    core.alarms = Alarms::load(engine)?;
    core.mirroring = super::mirror::load(engine)?;
    Ok((core, head))
}

/// Reads the current and the compacted revision.
pub(super) fn head(engine: &dyn Engine) -> Result<Head, MachineError> {
    Ok(Head {
        revision: number(engine, records::META_REVISION)?.unwrap_or(Head::EMPTY.revision),
        compacted: number(engine, records::META_COMPACTED)?.unwrap_or(Head::EMPTY.compacted),
    })
}

/// Removes the records of a group that a crash left partly written. The log has its entries.
fn remove_partial_entry(engine: &dyn Engine, revision: i64) -> Result<(), MachineError> {
    if engine
        .get(records::META_PARTIAL)
        .map_err(storage)?
        .is_none()
    {
        return Ok(());
    }
    let mut after = records::record_key(Rev::end_of(revision));
    loop {
        let mut batch = Batch::default();
        let rest = engine.range(
            Bound::Excluded(&after),
            Bound::Excluded(&[records::RECORD + 1]),
        );
        for pair in rest.take(RECORDS_PER_PART as usize) {
            after = pair.map_err(storage)?.0;
            batch.remove(after.clone());
        }
        if batch.changes.is_empty() {
            batch.remove(records::META_PARTIAL);
            return engine.write(batch).map_err(storage);
        }
        engine.write(batch).map_err(storage)?;
    }
}

/// Loads the users and roles.
pub(super) fn auth(engine: &dyn Engine) -> Result<Arc<AuthStore>, MachineError> {
    let mut store = AuthStore::default();
    let from = &[auth::KEY_PREFIX][..];
    let to = &[auth::KEY_PREFIX + 1][..];
    for pair in engine.range(Bound::Included(from), Bound::Excluded(to)) {
        let (key, value) = pair.map_err(storage)?;
        let set = store.set(&key, Some(&value));
        set.map_err(|reason| undecodable(Position::START, reason))?;
    }
    Ok(Arc::new(store))
}

/// Reads the epoch that identifies the stored history.
pub(super) fn history(engine: &dyn Engine) -> Result<u64, MachineError> {
    let epoch = number(engine, records::META_HISTORY)?.unwrap_or(0);
    Ok(u64::try_from(epoch).unwrap_or(0))
}

/// Reads the revision of the last compaction whose deletions are complete.
pub(super) fn swept(engine: &dyn Engine) -> Result<i64, MachineError> {
    Ok(number(engine, records::META_SWEPT)?.unwrap_or(NOT_COMPACTED))
}

fn number(engine: &dyn Engine, name: &'static [u8]) -> Result<Option<i64>, MachineError> {
    let Some(bytes) = engine.get(name).map_err(storage)? else {
        return Ok(None);
    };
    let reason = || format!("{} is damaged", String::from_utf8_lossy(name));
    let number =
        records::decode_number(&bytes).ok_or_else(|| undecodable(Position::START, reason()))?;
    Ok(Some(number))
}

fn load_leases(engine: &dyn Engine, core: &mut Core) -> Result<(), MachineError> {
    let from = &[records::LEASE][..];
    let to = &[records::LEASE + 1][..];
    for pair in engine.range(Bound::Included(from), Bound::Excluded(to)) {
        let (key, value) = pair.map_err(storage)?;
        let id = records::lease_id(&key).ok_or_else(|| {
            undecodable(core.applied, format!("{key:?} is not a valid lease key"))
        })?;
        let lease = statepb::Lease::decode(value)
            .map_err(|error| undecodable(core.applied, format!("lease {id}: {error}")))?;
        core.leases.grant(id, lease.ttl_s, lease.granted_index);
    }
    Ok(())
}
