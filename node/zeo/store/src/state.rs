//! The store as a state machine.

use std::sync::Arc;

use bytes::Bytes;
use standby_core::{Entry, EntryKind, Position};
use standby_interface::{MachineError, Rebase, SnapshotChunk, SnapshotSource, StateMachine};
use standby_store::engine::Engine;

use crate::command::Command;
use crate::committed::Committed;
use crate::error::StoreError;
use crate::files::FileSystem;
use crate::limits::CHECKPOINT_BACKLOG_FACTOR;
use crate::maintenance::Maintenance;
use crate::options::StoreOptions;
use crate::reader::Reader;
use crate::resync::{self, Receiver, Source};
use crate::store::Store;

/// Is notified on the apply thread, in log order, once a change is readable. Must not block.
pub trait Observer: Send + Sync {
    /// These transactions were committed.
    fn committed(&self, commits: &[Committed]);

    /// A resync changed the state without reporting the transactions.
    fn resynced(&self);
}

/// The ZODB object store of one node.
pub struct ZeoState {
    store: Arc<Store>,
    maintenance: Maintenance,
    observer: Option<Arc<dyn Observer>>,
    receiver: Option<Receiver>,
    /// A copy of the writer's position, readable without its lock.
    applied: Position,
}

impl ZeoState {
    /// Opens the state as of its last checkpoint. Reads neither the records nor the whole index.
    pub fn open(
        engine: Arc<dyn Engine>,
        files: Arc<dyn FileSystem>,
        options: StoreOptions,
    ) -> Result<Self, MachineError> {
        let store =
            Store::open(engine, files, options).map_err(|error| error.at(Position::START))?;
        let applied = store.durable.lock().applied;
        let store = Arc::new(store);
        Ok(Self {
            maintenance: Maintenance::new(Arc::clone(&store)),
            store,
            observer: None,
            receiver: None,
            applied,
        })
    }

    /// A handle for reads.
    pub fn reader(&self) -> Reader {
        Reader::new(Arc::clone(&self.store))
    }

    /// A handle for the background work.
    pub fn maintenance(&self) -> Maintenance {
        self.maintenance.clone()
    }

    /// Sets the receiver of commits.
    pub fn set_observer(&mut self, observer: Arc<dyn Observer>) {
        self.observer = Some(observer);
    }

    fn apply_prefix(&mut self, entries: &[Entry]) -> Result<usize, StoreError> {
        if self.store.shared.view.read().resyncing {
            self.end_stream()?;
            self.store.abandon_resync()?;
        }
        let mut writer = self.store.writer.lock();
        let mut commits = Vec::new();
        let pack = writer.meta.summary.pack;
        let count = writer.apply(entries, &mut commits)?;
        let backlog = writer.backlog();
        let packed = writer.meta.summary.pack != pack;
        self.applied = writer.meta.applied;
        drop(writer);
        if let Some(observer) = self.observer.as_ref().filter(|_| !commits.is_empty()) {
            observer.committed(&commits);
        }
        if packed {
            self.maintenance.wake();
        }
        self.limit_backlog(backlog).map(|()| count)
    }

    /// Bounds the index entries in memory, and the work of a replay.
    fn limit_backlog(&self, backlog: u64) -> Result<(), StoreError> {
        if backlog >= CHECKPOINT_BACKLOG_FACTOR {
            return self.store.checkpoint();
        }
        if backlog > 0 {
            self.maintenance.wake();
        }
        Ok(())
    }

    /// Returns whether the published state is still the one from before the stream.
    fn end_stream(&mut self) -> Result<bool, StoreError> {
        let Some(receiver) = self.receiver.take() else {
            return Ok(true);
        };
        let intact = !receiver.cleared;
        receiver.suspend().map(|()| intact)
    }

    fn receive(&mut self, chunk: &[u8]) -> Result<(), StoreError> {
        let receiver = self.receiver.as_mut().ok_or_else(no_restore)?;
        let was_cleared = receiver.cleared;
        // A connection that stayed would take the emptied store for the end of its history.
        let close_clients = || {
            if let Some(observer) = &self.observer {
                observer.resynced();
            }
        };
        receiver.receive(chunk, &close_clients)?;
        if receiver.cleared && !was_cleared {
            self.applied = Position::START;
            self.notify_resynced();
        }
        let backlog = self.store.writer.lock().backlog();
        self.limit_backlog(backlog)
    }

    fn notify_resynced(&self) {
        if let Some(observer) = &self.observer {
            observer.resynced();
        }
    }

    fn checked<T>(&self, result: Result<T, StoreError>) -> Result<T, MachineError> {
        result.map_err(|error| error.at(self.applied))
    }
}

impl StateMachine for ZeoState {
    type Outcome = ();

    fn apply(&mut self, entries: &[Entry]) -> Result<Vec<()>, MachineError> {
        let count = self.apply_prefix(entries);
        self.checked(count).map(|count| vec![(); count])
    }

    fn needs_space(&self, entry: &Entry) -> bool {
        // The other commands change only memory until the next checkpoint.
        let writes = |command| matches!(command, Command::Piece { .. } | Command::Commit(_));
        self.store.shared.view.read().resyncing
            || (entry.kind == EntryKind::Data
                && Command::decode(entry.payload.clone()).is_ok_and(writes))
    }

    fn applied(&self) -> Position {
        self.applied
    }

    fn checkpoint(&mut self) -> Result<Position, MachineError> {
        self.checked(self.store.checkpoint()).map(|()| self.applied)
    }

    fn background_checkpoint(&self) -> Option<Position> {
        let durable = self.store.durable.lock().applied;
        self.maintenance.has_threads().then_some(durable)
    }

    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, MachineError> {
        self.snapshot_after(&[])
    }

    fn snapshot_cursor(&self) -> Bytes {
        resync::cursor(&self.store)
    }

    fn snapshot_after(&self, cursor: &[u8]) -> Result<Box<dyn SnapshotSource>, MachineError> {
        Ok(Box::new(self.checked(Source::open(&self.store, cursor))?))
    }

    fn begin_restore(&mut self) -> Result<(), MachineError> {
        let ended = self.end_stream();
        self.checked(ended)?;
        self.receiver = Some(Receiver::new(&self.store, &self.maintenance));
        Ok(())
    }

    fn restore_chunk(&mut self, chunk: SnapshotChunk) -> Result<(), MachineError> {
        let received = self.receive(&chunk);
        self.checked(received)
    }

    fn suspend_restore(&mut self) -> Result<bool, MachineError> {
        let ended = self.end_stream();
        self.checked(ended)
    }

    fn finish_restore(&mut self, position: Position) -> Result<(), MachineError> {
        let receiver = self.receiver.take().ok_or_else(no_restore);
        self.checked(receiver.and_then(|receiver| receiver.finish(position)))?;
        self.applied = position;
        self.notify_resynced();
        self.maintenance.wake();
        Ok(())
    }

    fn has_holes(&self) -> bool {
        self.store.shared.view.read().info().holes > 0
    }

    fn losses(&self) -> u64 {
        self.store.shared.damage.losses.lock().len() as u64
    }

    fn disk_bytes(&self) -> u64 {
        let view = self.store.shared.view.read();
        let records: u64 = view.files().values().map(|file| file.info.len).sum();
        drop(view);
        records + self.store.shared.index.0.disk_bytes()
    }

    fn mark(&self) -> u64 {
        self.store.shared.view.read().summary.last.0
    }

    fn digest(&mut self) -> Result<u64, MachineError> {
        self.checked(crate::digest::digest(&self.store))
    }

    fn rebase(&mut self, rebase: Rebase) -> Result<(), MachineError> {
        let rebased = self.store.writer.lock().rebase(rebase);
        self.checked(rebased.and_then(|()| self.store.checkpoint()))?;
        self.applied = rebase.position;
        Ok(())
    }
}

impl Drop for ZeoState {
    fn drop(&mut self) {
        self.maintenance.stop();
    }
}

fn no_restore() -> StoreError {
    std::io::Error::other("no restore is in progress").into()
}
