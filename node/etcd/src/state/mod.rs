//! etcd's state over the commit log: keys with their versions, leases, compaction.
//!
//! One thread applies ([`EtcdState`]); any number read ([`ReadView`]) at the revision that was applied
//! last, and never see part of a revision. Time and chance never decide anything here.

mod apply;
mod core;
mod events;
mod index;
mod leases;
mod open;
mod range;
mod read_txn;
mod record_cache;
mod records;
mod responses;
mod snapshot;
mod space;
mod txn;
mod view;
mod write;

#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;
use prost::Message as _;
use standby_core::{Entry, EntryKind, Position};
use standby_interface::{MachineError, SnapshotSource, StateMachine};
use standby_store::engine::{Engine, EngineError};

use self::core::{Core, Shared};
use self::responses::Answers;
use self::space::Space;
use self::write::{Group, Head};
use crate::error::EtcdError;
use crate::pb::etcdserverpb::{
    CompactionResponse, DeleteRangeResponse, LeaseGrantResponse, LeaseRevokeResponse, PutResponse,
    TxnResponse,
};

pub use events::EventSink;
pub(crate) use leases::{Changed, LeaseChanges};
pub use leases::{Grant, LeaseInfo};
pub(crate) use range::{has_revision_filters, is_key_order};
pub use records::HOT_KEYS_FROM;
pub use txn::{is_read_only, is_serializable};
pub use view::ReadView;

/// What an entry did, for the client that proposed it. Headers carry the revision and nothing else.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// An epoch was opened.
    Opened,
    /// Of a put.
    Put(Result<PutResponse, EtcdError>),
    /// Of a deletion.
    DeleteRange(Result<DeleteRangeResponse, EtcdError>),
    /// Of a transaction.
    Txn(Result<TxnResponse, EtcdError>),
    /// Of a compaction.
    Compact(Result<CompactionResponse, EtcdError>),
    /// Of granting a lease.
    GrantLease(Result<LeaseGrantResponse, EtcdError>),
    /// Of ending a lease.
    RevokeLease(Result<LeaseRevokeResponse, EtcdError>),
    /// A compaction's deletions went on.
    Swept,
}

/// The state machine.
pub struct EtcdState {
    shared: Arc<Shared>,
    head: Head,
    applied: Position,
    sink: Option<Arc<dyn EventSink>>,
    restore: Option<snapshot::Restore>,
    groups: u32,
}

impl EtcdState {
    /// Opens the state that `engine` holds, and builds the index by one pass over it.
    ///
    /// # Errors
    /// Storage failures, and records that cannot be understood.
    pub fn open(engine: Arc<dyn Engine>) -> Result<Self, MachineError> {
        let (core, head) = open::load(&*engine)?;
        let applied = core.applied;
        let space = Space::new(engine.disk_bytes());
        let history = AtomicU64::new(open::history(&*engine)?);
        let shared = Arc::new(Shared {
            core: RwLock::new(core),
            engine,
            space,
            history,
        });
        Ok(Self {
            shared,
            head,
            applied,
            sink: None,
            restore: None,
            groups: 0,
        })
    }

    /// A handle for reading.
    #[must_use]
    pub fn view(&self) -> ReadView {
        ReadView::new(Arc::clone(&self.shared))
    }

    /// Names who is told of what is applied from now on.
    pub fn set_event_sink(&mut self, sink: Arc<dyn EventSink>) {
        self.sink = Some(sink);
    }

    /// Makes what was written to the engine readable, then tells the watchers.
    fn publish(&mut self, group: Group) {
        {
            let mut core = self.shared.core.write();
            core.readable = self.head.revision;
            core.compacted = self.head.compacted;
            core.applied = self.applied;
            core.recent.trim();
        }
        if let Some(history) = group.history {
            self.shared.history.store(history, Ordering::Relaxed);
        }
        let Some(sink) = &self.sink else { return };
        let revision = self.head.revision;
        match group.events {
            Some(events) if events.is_empty() => {}
            Some(events) => sink.applied(&events),
            None if revision == group.begins || group.history.is_some() => {}
            None => sink.skipped(revision),
        }
        if group.history.is_some() {
            sink.jumped(revision);
        }
    }
}

impl Outcome {
    /// About what the answer takes in memory for what it says of keys and values.
    fn answer_bytes(&self) -> usize {
        match self {
            Self::Put(Ok(answer)) => answer.encoded_len(),
            Self::DeleteRange(Ok(answer)) => answer.encoded_len(),
            Self::Txn(Ok(answer)) => answer.encoded_len(),
            _ => 0,
        }
    }
}

impl EtcdState {
    fn apply_all(
        &mut self,
        entries: &[Entry],
        answers: Answers,
    ) -> Result<Vec<Outcome>, MachineError> {
        let mut outcomes = Vec::with_capacity(entries.len());
        while outcomes.len() < entries.len() {
            let rest = &entries[outcomes.len()..];
            // What begins a new history goes by itself: watchers must hear of it after all that lies
            // before and ahead of all that lies behind.
            let run = rest.iter().position(says_history).unwrap_or(rest.len());
            let run = &rest[..run.max(1)];
            let (applied, group) = self.apply_group(run, answers)?;
            self.publish(group);
            let is_full = applied.len() < run.len();
            outcomes.extend(applied);
            if is_full {
                break;
            }
        }
        self.groups = self.groups.wrapping_add(1);
        if self
            .groups
            .is_multiple_of(crate::limits::DISK_BYTES_EVERY_GROUPS)
        {
            self.shared.look_at_disk();
        }
        Ok(outcomes)
    }
}

impl StateMachine for EtcdState {
    type Outcome = Outcome;

    fn apply(&mut self, entries: &[Entry]) -> Result<Vec<Outcome>, MachineError> {
        self.apply_all(entries, Answers::Wanted)
    }

    fn replay(&mut self, entries: &[Entry]) -> Result<usize, MachineError> {
        Ok(self.apply_all(entries, Answers::Unwanted)?.len())
    }

    fn applied(&self) -> Position {
        self.applied
    }

    fn checkpoint(&mut self) -> Result<Position, MachineError> {
        self.shared.engine.persist().map_err(storage)?;
        self.shared.look_at_disk();
        Ok(self.applied)
    }

    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, MachineError> {
        Ok(Box::new(snapshot::Source::new(
            self.shared.engine.image(),
            self.applied,
        )))
    }

    fn begin_restore(&mut self) -> Result<(), MachineError> {
        // Nothing can be read until the restore ends: an empty answer would be a lie.
        {
            let mut core = self.shared.core.write();
            *core = Core {
                // What this node says of itself meanwhile: clients never see time run backwards.
                readable: core.readable,
                applied: core.applied,
                restoring: true,
                restores: core.restores + 1,
                ..Core::empty()
            };
        }
        let restore = snapshot::Restore::begin(&*self.shared.engine)?;
        self.head = Head::EMPTY;
        self.applied = Position::START;
        self.restore = Some(restore);
        Ok(())
    }

    fn restore_chunk(&mut self, chunk: Bytes) -> Result<(), MachineError> {
        let restore = self
            .restore
            .as_mut()
            .expect("a chunk comes after the restore has begun");
        restore.take(&*self.shared.engine, chunk)
    }

    fn finish_restore(&mut self, position: Position) -> Result<(), MachineError> {
        assert!(
            self.restore.take().is_some(),
            "a restore ends after it has begun"
        );
        snapshot::Restore::finish(&*self.shared.engine, position)?;
        let (core, head) = open::load(&*self.shared.engine)?;
        self.applied = core.applied;
        self.head = head;
        {
            let mut shared = self.shared.core.write();
            let restores = shared.restores;
            *shared = Core { restores, ..core };
        }
        let history = open::history(&*self.shared.engine)?;
        self.shared.history.store(history, Ordering::Relaxed);
        self.shared.look_at_merged();
        if let Some(sink) = &self.sink {
            sink.restored(head.revision);
        }
        Ok(())
    }

    fn disk_bytes(&self) -> u64 {
        self.shared.engine.disk_bytes()
    }
}

fn says_history(entry: &Entry) -> bool {
    entry.kind == EntryKind::Open && !entry.payload.is_empty()
}

fn storage(error: EngineError) -> MachineError {
    MachineError::Storage(Box::new(error))
}

fn incomprehensible(position: Position, what: impl Into<String>) -> MachineError {
    MachineError::Undecodable {
        position,
        what: what.into(),
    }
}
