//! The in-memory state shared by readers and the apply thread, and helpers for fetching records.

use std::ops::Bound;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use standby_core::Position;
use standby_store::engine::{Engine, EngineSnapshot};

use super::alarms::Alarms;
use super::index::{Key, KeyIndex, Rev};
use super::leases::Leases;
use super::ledger::SharedLedger;
use super::pins::Pins;
use super::record_cache::RecordCache;
use super::records;
use super::space::Space;
use super::timeline::Timeline;
use crate::auth::Published;
use crate::error::EtcdError;
use crate::memory::{Footprint, Memory};
use crate::pb::mirrorpb::Mirroring;
use crate::pb::mvccpb::KeyValue;

/// The revision of an empty store.
pub(crate) const FIRST_REVISION: i64 = 1;
/// The compacted revision before the first compaction.
pub(crate) const NOT_COMPACTED: i64 = -1;

/// Progress of a compaction's deletions: the keys after `after` are still to be visited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Sweep {
    pub revision: i64,
    pub after: Option<Key>,
}

/// The in-memory part of the state.
#[derive(Debug)]
pub(crate) struct Core {
    pub index: KeyIndex,
    pub leases: Leases,
    pub alarms: Alarms,
    pub mirroring: Option<Mirroring>,
    pub cache: RecordCache,
    /// The newest revision that readers may see. Everything up to it is in the engine.
    pub readable: i64,
    /// The applied position that corresponds to `readable`.
    pub applied: Position,
    /// The compacted revision. It is readable; earlier ones are not.
    pub compacted: i64,
    pub sweep: Option<Sweep>,
    /// The highest revision for which a sweep has begun. The index is complete from this revision on,
    /// even if that is below the compacted one.
    pub complete_from: i64,
    /// A snapshot is replacing the state, which cannot be read. `readable` and `applied` keep their
    /// previous values until it finishes.
    pub restoring: bool,
    /// Number of times that a restore replaced the state. Readers that bypass the index compare it to detect a concurrent
    /// restore.
    pub restores: u64,
}

impl Core {
    pub fn empty() -> Self {
        Self {
            index: KeyIndex::default(),
            leases: Leases::default(),
            alarms: Alarms::default(),
            mirroring: None,
            cache: RecordCache::default(),
            readable: FIRST_REVISION,
            applied: Position::START,
            compacted: NOT_COMPACTED,
            sweep: None,
            complete_from: NOT_COMPACTED,
            restoring: false,
            restores: 0,
        }
    }

    pub fn footprint(&self) -> Footprint {
        self.index.footprint() + Footprint::live(self.leases.memory_bytes())
    }
}

/// Shared by the apply thread and all readers.
pub(crate) struct Shared {
    pub core: RwLock<Core>,
    pub engine: Arc<dyn Engine>,
    pub space: Space,
    pub pins: Pins,
    pub memory: Memory,
    /// The epoch that identifies the current history; 0 if no data was ever lost.
    pub history: AtomicU64,
    /// Whether the readable state follows another etcd, for threads that must not wait for `core`.
    pub is_mirroring: AtomicBool,
    /// Set under the write lock of `core`, together with the revision that it belongs to.
    pub auth: Published,
    /// Set if tenants have a quota. Never wait for `core` while holding it.
    pub ledger: OnceLock<SharedLedger>,
    pub timeline: Mutex<Timeline>,
}

impl Shared {
    pub fn publish_mirroring(&self, core: &Core) {
        self.is_mirroring
            .store(core.mirroring.is_some(), Ordering::Release);
    }
}

/// Reads the record of `rev` from the engine. Returns `None` if a compaction deleted it.
pub(crate) fn fetch(engine: &dyn Engine, rev: Rev) -> Result<Option<KeyValue>, EtcdError> {
    match engine.get(&records::lookup_key(rev))? {
        Some(record) => decode(rev, record).map(Some),
        None => Ok(None),
    }
}

/// Reads the record of `rev` from an engine snapshot, which later compactions do not affect.
pub(crate) fn fetch_from(
    image: &dyn EngineSnapshot,
    rev: Rev,
) -> Result<Option<KeyValue>, EtcdError> {
    let key = records::record_key(rev);
    let only = Bound::Included(&key[..]);
    match image.range(only, only).next() {
        Some(pair) => decode(rev, pair?.1).map(Some),
        None => Ok(None),
    }
}

/// The error for an indexed version that has no record.
pub(crate) fn missing(rev: Rev) -> EtcdError {
    let Rev { main, sub } = rev;
    EtcdError::Storage(format!("revision {main}.{sub} is indexed but missing"))
}

/// Decodes a record, reporting corruption as a storage error.
pub(crate) fn decode(rev: Rev, record: Bytes) -> Result<KeyValue, EtcdError> {
    records::decode_record(rev, record).map_err(|error| {
        EtcdError::Storage(format!(
            "record of revision {}.{}: {error}",
            rev.main, rev.sub
        ))
    })
}
