//! Outgoing snapshots that can be revoked. A node that feeds others may itself have to resync, which
//! replaces the files that those snapshots read.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use standby_core::Position;
use standby_interface::{MachineError, SnapshotChunk, SnapshotSource};

type Slot = Mutex<Option<Box<dyn SnapshotSource>>>;

/// The snapshots that are being sent.
#[derive(Default)]
pub(super) struct Outgoing(Vec<Weak<Slot>>);

impl Outgoing {
    /// Wraps `source`, so that [`Outgoing::revoke_all`] can close it. The wrapper holds `sending`.
    pub(super) fn track(
        &mut self,
        source: Box<dyn SnapshotSource>,
        mark: u64,
        sending: Arc<()>,
    ) -> Box<dyn SnapshotSource> {
        let position = source.position();
        let slot = Arc::new(Mutex::new(Some(source)));
        self.0.retain(|slot| slot.strong_count() > 0);
        self.0.push(Arc::downgrade(&slot));
        Box::new(Revocable {
            position,
            mark,
            losses: 0,
            slot,
            _sending: sending,
        })
    }

    /// Closes every snapshot, after the chunk that it is reading.
    pub(super) fn revoke_all(&mut self) {
        for slot in self.0.drain(..).filter_map(|slot| slot.upgrade()) {
            *slot.lock() = None;
        }
    }
}

struct Revocable {
    position: Position,
    mark: u64,
    losses: u64,
    slot: Arc<Slot>,
    _sending: Arc<()>,
}

impl SnapshotSource for Revocable {
    fn position(&self) -> Position {
        self.position
    }

    fn mark(&self) -> Option<u64> {
        Some(self.mark)
    }

    fn losses(&self) -> u64 {
        self.losses
    }

    fn next_chunk(&mut self) -> Result<Option<SnapshotChunk>, MachineError> {
        let mut slot = self.slot.lock();
        let revoked = || MachineError::Storage("the node has begun a resync of its own".into());
        let source = slot.as_mut().ok_or_else(revoked)?;
        let chunk = source.next_chunk();
        self.position = source.position();
        self.losses = source.losses();
        chunk
    }
}

#[cfg(test)]
mod tests;
