//! The etcd state machine: versioned keys, leases and compaction.
//!
//! One thread applies entries ([`EtcdState`]). Any number of readers ([`ReadView`]) see the last
//! applied revision, and never part of one. Applying is deterministic: it uses neither time nor
//! randomness.

mod alarms;
mod apply;
mod core;
pub(crate) mod counters;
mod etcd_file;
mod events;
mod hash;
mod image;
mod index;
mod leases;
mod ledger;
mod listing;
mod mirror;
mod open;
mod pins;
mod prefetch;
mod range;
mod read_ahead;
mod read_txn;
mod rebase;
mod rebuild;
mod record_cache;
mod records;
mod responses;
mod salvage;
mod snapshot;
mod space;
mod timeline;
mod tombstones;
mod txn;
mod usage;
mod view;
mod write;

#[cfg(test)]
pub(crate) mod tests;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use prost::Message as _;
use standby_core::{Entry, EntryKind, Position};
use standby_interface::{MachineError, Rebase, SnapshotSource, StateMachine};
use standby_store::engine::{Engine, EngineError};
use standby_store::limits::ENGINE_RESYNC_RESERVE_BYTES;

use self::core::{Core, Shared};
use self::image::Image;
use self::responses::Responses;
use self::space::Space;
pub(crate) use self::timeline::Timeline;
pub(crate) use self::usage::UsageScan;
use self::write::{Group, Head};
use crate::auth::{AuthStore, Published};
use crate::error::EtcdError;
use crate::memory::Memory;
use crate::pb::etcdserverpb::{
    AlarmMember, CompactionResponse, DeleteRangeResponse, LeaseGrantResponse, LeaseRevokeResponse,
    PutResponse, TxnResponse,
};
use crate::pb::mirrorpb::Mirroring;

pub(crate) use etcd_file::{Export, STORAGE_VERSION};
pub use etcd_file::{Import, ImportError, ImportSummary, write_snapshot};
pub use events::EventSink;
pub(crate) use index::continue_if;
pub(crate) use leases::{Changed, LeaseChanges};
pub use leases::{Grant, LeaseInfo};
pub(crate) use ledger::{Stored, ledger_bytes};
pub(crate) use listing::{Cursor, Listing, Section, is_listable};
pub(crate) use range::{has_revision_filters, is_key_order};
pub(crate) use read_txn::ranges_of;
pub use records::{HOT_KEYS_FROM, engine_options};
pub use salvage::Salvage;
pub(crate) use txn::{deleted_range, replaced_range};
pub use txn::{is_read_only, is_serializable};
pub use view::ReadView;

/// The result of applying an entry, for the client that proposed it. Headers carry only the
/// revision.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// An epoch was opened, or the entry was a clock entry.
    Opened,
    /// The result of a put.
    Put(Result<PutResponse, EtcdError>),
    /// The result of a deletion.
    DeleteRange(Result<DeleteRangeResponse, EtcdError>),
    /// The result of a transaction.
    Txn(Result<TxnResponse, EtcdError>),
    /// The result of a compaction.
    Compact(Result<CompactionResponse, EtcdError>),
    /// The result of a lease grant.
    GrantLease(Result<LeaseGrantResponse, EtcdError>),
    /// The result of a lease revocation.
    RevokeLease(Result<LeaseRevokeResponse, EtcdError>),
    /// A compaction's deletions were continued.
    Swept,
    /// The alarm that was activated or deactivated, if any.
    Alarm(Result<Option<AlarmMember>, EtcdError>),
    /// Users or roles were changed.
    AuthChanged,
    /// A mirror's command was applied or outdated, or else how it contradicts the state.
    Mirrored(Result<(), String>),
    /// The command was refused and had no effect.
    Refused(EtcdError),
}

/// The state machine.
pub struct EtcdState {
    shared: Arc<Shared>,
    head: Head,
    applied: Position,
    /// The auth state after all applied entries, including unpublished ones.
    auth: Arc<AuthStore>,
    sink: Option<Arc<dyn EventSink>>,
    restore: snapshot::Restore,
    /// The state was dropped to make disk space for the restore in progress.
    discarded: bool,
    /// A restore is complete in the engine, but has no key index yet. Reads fail meanwhile.
    is_unloaded: bool,
    /// What the new cluster follows after a rebase.
    to_follow: Option<Mirroring>,
    groups: u32,
    /// Payload bytes applied since the size on disk was last refreshed.
    unmeasured_bytes: u64,
}

impl EtcdState {
    /// Opens the state stored in `engine`, and builds the index with one scan.
    ///
    /// # Errors
    /// If the engine fails or a record cannot be decoded.
    pub fn open(engine: Arc<dyn Engine>) -> Result<Self, MachineError> {
        Self::open_within(engine, Memory::new(None))
    }

    /// Like [`EtcdState::open`], for a process whose memory is divided by `memory`.
    ///
    /// # Errors
    /// If the engine fails or a record cannot be decoded.
    pub fn open_within(engine: Arc<dyn Engine>, memory: Memory) -> Result<Self, MachineError> {
        let (core, head) = open::load(&*engine)?;
        memory.set_state(core.footprint(), head.is_fully_compacted());
        let applied = core.applied;
        let space = Space::new();
        let history = AtomicU64::new(open::history(&*engine)?);
        let restore = snapshot::Restore::load(&*engine);
        let auth = open::auth(&*engine)?;
        let shared = Arc::new(Shared {
            is_mirroring: AtomicBool::new(core.mirroring.is_some()),
            core: RwLock::new(core),
            engine,
            space,
            pins: pins::Pins::default(),
            memory,
            history,
            auth: Published::default(),
            ledger: OnceLock::new(),
            timeline: Mutex::default(),
        });
        shared.auth.set(&auth);
        shared.refresh_size();
        Ok(Self {
            shared,
            head,
            applied,
            auth,
            sink: None,
            restore,
            discarded: false,
            is_unloaded: false,
            to_follow: None,
            groups: 0,
            unmeasured_bytes: 0,
        })
    }

    /// Returns a read handle.
    #[must_use]
    pub fn view(&self) -> ReadView {
        let shared = Arc::clone(&self.shared);
        ReadView { shared }
    }

    /// The disk space that the state has and can get.
    pub(crate) fn disk_capacity(&self) -> u64 {
        let engine = &self.shared.engine;
        engine.free_bytes().saturating_add(engine.disk_bytes())
    }

    /// Sets the receiver of changes applied from now on.
    pub fn set_event_sink(&mut self, sink: Arc<dyn EventSink>) {
        self.sink = Some(sink);
    }

    /// Makes an applied group readable, then notifies the watchers.
    fn publish(&mut self, group: &Group) {
        {
            let mut core = self.shared.core.write();
            core.readable = self.head.revision;
            core.compacted = self.head.compacted;
            core.applied = self.applied;
            self.shared.publish_mirroring(&core);
            if group.changes_auth {
                self.shared.auth.set(&self.auth);
            }
            let memory = &self.shared.memory;
            core.cache.trim(memory.record_cache_bytes());
            memory.set_state(core.footprint(), self.head.is_fully_compacted());
        }
        if let Some(history) = group.history {
            self.shared.history.store(history, Ordering::Relaxed);
        }
        let Some(sink) = &self.sink else { return };
        if !group.events.is_empty() {
            sink.applied(&group.events);
        }
        if let Some(revision) = group.jumped_to {
            sink.jumped(revision);
        }
    }
}

impl Outcome {
    /// Approximate memory used by the keys and values in the response.
    fn response_bytes(&self) -> usize {
        match self {
            Self::Put(Ok(response)) => response.encoded_len(),
            Self::DeleteRange(Ok(response)) => response.encoded_len(),
            Self::Txn(Ok(response)) => response.encoded_len(),
            _ => 0,
        }
    }
}

impl EtcdState {
    fn apply_all(
        &mut self,
        entries: &[Entry],
        responses: Responses,
    ) -> Result<Vec<Outcome>, MachineError> {
        self.load_restored()?;
        let mut outcomes = Vec::with_capacity(entries.len());
        while outcomes.len() < entries.len() {
            let rest = &entries[outcomes.len()..];
            // An entry that starts a new history gets its own group, so that watchers are notified
            // of it in order with the surrounding events.
            let run = rest.iter().position(starts_history).unwrap_or(rest.len());
            let run = &rest[..run.max(1)];
            let (applied, group) = self.apply_group(run, responses)?;
            if group.changes_auth {
                self.update_tenants();
                // That is all that the empty range of a new tenant needs.
                self.continue_counting()?;
            }
            self.publish(&group);
            let is_full = applied.len() < run.len();
            outcomes.extend(applied);
            if is_full {
                break;
            }
        }
        self.restore
            .discard_if_passed(&*self.shared.engine, self.applied);
        self.refresh_size_if_due(entries);
        Ok(outcomes)
    }

    /// Refreshes periodically, and sooner near the quota, which a few large writes could exceed.
    fn refresh_size_if_due(&mut self, applied: &[Entry]) {
        self.groups = self.groups.wrapping_add(1);
        let payloads = applied.iter().map(|entry| entry.payload.len() as u64);
        self.unmeasured_bytes += payloads.sum::<u64>();
        let period = crate::limits::DISK_BYTES_EVERY_GROUPS;
        if self.groups.is_multiple_of(period)
            || self.unmeasured_bytes >= self.shared.space.headroom() / 2
        {
            self.unmeasured_bytes = 0;
            self.shared.refresh_size();
        }
    }

    /// Frees the in-memory state, and fails reads until a restore finishes.
    fn block_reads(&self) {
        let mut core = self.shared.core.write();
        *core = Core {
            // Keep reporting the old position, so that clients never see it go backward.
            readable: core.readable,
            applied: core.applied,
            restoring: true,
            restores: core.restores + 1,
            ..Core::empty()
        };
    }

    /// Builds the in-memory state of a finished restore, unless that is done.
    fn load_restored(&mut self) -> Result<(), MachineError> {
        if !self.is_unloaded {
            return Ok(());
        }
        let (core, head) = open::load(&*self.shared.engine)?;
        self.applied = core.applied;
        self.head = head;
        self.auth = open::auth(&*self.shared.engine)?;
        self.rebuild_ledger(&core)?;
        self.shared.timeline.lock().resume_at(head.revision);
        let memory = &self.shared.memory;
        memory.set_state(core.footprint(), head.is_fully_compacted());
        {
            let mut shared = self.shared.core.write();
            let restores = shared.restores;
            *shared = Core { restores, ..core };
            self.shared.publish_mirroring(&shared);
            self.shared.auth.set(&self.auth);
        }
        let history = open::history(&*self.shared.engine)?;
        self.shared.history.store(history, Ordering::Relaxed);
        self.shared.space.swept.store(0, Ordering::Relaxed);
        self.shared.refresh_size();
        if let Some(sink) = &self.sink {
            sink.restored(head.revision);
        }
        self.is_unloaded = false;
        Ok(())
    }

    /// Drops the old state if the disk cannot hold it next to the restored one.
    fn discard_if_low_on_space(&mut self) {
        let engine = &self.shared.engine;
        if self.applied == Position::START || engine.free_bytes() >= ENGINE_RESYNC_RESERVE_BYTES {
            return;
        }
        tracing::warn!(
            "not enough disk space for both the old and the new state; discarding the old state \
             before the resync is complete"
        );
        self.block_reads();
        engine.discard_current();
        (self.head, self.applied) = (Head::EMPTY, Position::START);
        self.discarded = true;
    }
}

impl StateMachine for EtcdState {
    type Outcome = Outcome;

    fn apply(&mut self, entries: &[Entry]) -> Result<Vec<Outcome>, MachineError> {
        self.apply_all(entries, Responses::Wanted)
    }

    fn replay(&mut self, entries: &[Entry]) -> Result<usize, MachineError> {
        Ok(self.apply_all(entries, Responses::Unwanted)?.len())
    }

    fn needs_space(&self, entry: &Entry) -> bool {
        // The metadata stays in memory until the next checkpoint. All reads wait for a
        // command that a full disk accepts, and a deletion is accepted only while some space is left.
        let frees_space = || {
            let decoded = crate::command::decode(entry.payload.clone());
            decoded.is_ok_and(|command| crate::command::frees_space(&command))
        };
        entry.kind == EntryKind::Data && !frees_space()
    }

    fn applied(&self) -> Position {
        self.applied
    }

    fn clean_up(&mut self) -> Result<bool, MachineError> {
        let has_counted = self.continue_counting()?;
        if !self.shared.can_sweep() {
            // The engine may have reclaimed space by itself.
            self.shared.refresh_size();
            return Ok(has_counted);
        }
        let (_, group) = self.apply_group(&[], Responses::Unwanted)?;
        self.publish(&group);
        Ok(true)
    }

    fn checkpoint(&mut self) -> Result<Position, MachineError> {
        self.shared.engine.persist().map_err(storage)?;
        self.shared.refresh_size();
        Ok(self.applied)
    }

    fn flushed(&self) -> Option<Position> {
        let durable = self.shared.engine.durable_position(records::META_APPLIED)?;
        records::decode_position(&durable)
    }

    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, MachineError> {
        self.snapshot_after(&[])
    }

    fn snapshot_cursor(&self) -> Bytes {
        self.restore.cursor()
    }

    fn snapshot_after(&self, cursor: &[u8]) -> Result<Box<dyn SnapshotSource>, MachineError> {
        Ok(Box::new(snapshot::Source::open(self, cursor)?))
    }

    fn suspend_restore(&mut self) -> Result<bool, MachineError> {
        self.restore.suspend(&*self.shared.engine);
        self.shared.core.write().restoring = self.discarded;
        Ok(!self.discarded)
    }

    fn begin_restore(&mut self) -> Result<(), MachineError> {
        self.restore.suspend(&*self.shared.engine);
        // An old state gives stale results, but an empty one would give wrong ones.
        if self.applied == Position::START {
            self.block_reads();
        }
        Ok(())
    }

    fn restore_chunk(&mut self, chunk: Bytes) -> Result<(), MachineError> {
        self.restore.take(&*self.shared.engine, chunk)?;
        self.discard_if_low_on_space();
        Ok(())
    }

    fn finish_restore(&mut self, position: Position) -> Result<(), MachineError> {
        self.finish_offline_restore(position)?;
        self.load_restored()
    }

    fn finish_offline_restore(&mut self, position: Position) -> Result<(), MachineError> {
        // The old and the new index need not fit in memory together.
        self.block_reads();
        self.restore.finish(&*self.shared.engine, position)?;
        self.discarded = false;
        (self.head, self.applied) = (open::head(&*self.shared.engine)?, position);
        self.is_unloaded = true;
        Ok(())
    }

    fn disk_bytes(&self) -> u64 {
        self.shared.engine.disk_bytes()
    }

    fn mark(&self) -> u64 {
        self.head.revision.unsigned_abs()
    }

    fn digest(&mut self) -> Result<u64, MachineError> {
        self.load_restored()?;
        let digest = Image::take(&self.shared).and_then(|image| image.digest());
        digest.map_err(|error| MachineError::Storage(Box::new(error)))
    }

    fn rebase(&mut self, rebase: Rebase) -> Result<(), MachineError> {
        self.rebase_stored(rebase)
    }
}

fn starts_history(entry: &Entry) -> bool {
    entry.kind == EntryKind::Open && !entry.payload.is_empty()
}

fn storage(error: EngineError) -> MachineError {
    MachineError::Storage(Box::new(error))
}

fn undecodable(position: Position, reason: impl Into<String>) -> MachineError {
    MachineError::Undecodable {
        position,
        what: reason.into(),
    }
}
