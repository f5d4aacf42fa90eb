//! The state machine that a client protocol builds from the log.

use bytes::Bytes;
use standby_core::{Entry, Position};

/// A fatal state machine error. The process exits, and recovery replays the log.
#[derive(Debug, thiserror::Error)]
pub enum MachineError {
    /// The underlying storage failed.
    #[error("state: {0}")]
    Storage(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// A newer version wrote the state. It is left untouched.
    #[error("the state has format {found}, which is newer than this version supports ({known})")]
    Newer {
        /// The state's format version.
        found: i64,
        /// The newest supported format version.
        known: i64,
    },
    /// An entry or a snapshot cannot be decoded: it is damaged, or a newer version wrote it.
    #[error("state at {position}: cannot decode: {what}")]
    Undecodable {
        /// The position of the entry or snapshot.
        position: Position,
        /// What is wrong with it.
        what: String,
    },
}

/// One chunk of a snapshot, opaque to replication. At most a few hundred KiB.
pub type SnapshotChunk = Bytes;

/// A consistent image of the state at one position, read in chunks while writes continue.
pub trait SnapshotSource: Send {
    /// The position at which the snapshot was taken.
    fn position(&self) -> Position;
    /// The state's [`StateMachine::mark`] at that position, if the snapshot's opener recorded it.
    fn mark(&self) -> Option<u64> {
        None
    }
    /// The number of unreadable parts of the state that the chunks so far name as lost.
    fn losses(&self) -> u64 {
        0
    }
    /// The next chunk; `None` at the end. A snapshot has at least one.
    fn next_chunk(&mut self) -> Result<Option<SnapshotChunk>, MachineError>;
}

/// How a state from a backup becomes the first state of a new cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rebase {
    /// The new applied position. Its epoch is zero, and its index at least the applied one.
    pub position: Position,
    /// Makes clients of the source notice the new history. `None` keeps all counters.
    pub jump: Option<Jump>,
}

/// Bounds what clients of the source, or of an earlier restore from it, may have seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Jump {
    /// The highest [`StateMachine::mark`] that the source is known to have reached.
    pub highest_mark: u64,
    /// At most this many entries followed that mark, or the restored state. At most 2^56.
    pub entries: u64,
}

/// A deterministic state machine over the commit log. It receives only committed entries, once each
/// and in order, so nothing applied is ever undone (V6). Timestamps, identifiers and random values
/// are chosen on the primary and carried in the payload.
pub trait StateMachine: Send + 'static {
    /// The result of applying an entry, returned to the client that proposed it.
    type Outcome: Send + 'static;

    /// Applies a prefix of `entries` and returns one outcome per applied entry. Stops early to
    /// bound the memory of the outcomes. It may apply none if it made progress on a large first
    /// entry; the caller then passes that entry again. The last position is stored atomically with
    /// the effects (F4), but is not durable until [`StateMachine::checkpoint`].
    fn apply(&mut self, entries: &[Entry]) -> Result<Vec<Self::Outcome>, MachineError>;

    /// Like [`StateMachine::apply`], for entries whose outcomes no client awaits; returns the
    /// number applied. Skipping outcomes keeps a response that exhausts the primary's memory from
    /// also crashing every follower and every restart.
    fn replay(&mut self, entries: &[Entry]) -> Result<usize, MachineError> {
        self.apply(entries).map(|outcomes| outcomes.len())
    }

    /// Whether applying `entry` must wait for disk space. Any other entry is applied on a full disk
    /// too, so that a new primary can serve reads there.
    fn needs_space(&self, _entry: &Entry) -> bool {
        true
    }

    /// The position of the last applied entry.
    fn applied(&self) -> Position;

    /// Deletes a bounded amount of data that is no longer readable, and returns whether there was
    /// any to look at. It lets a node finish such work when no entries arrive.
    fn clean_up(&mut self) -> Result<bool, MachineError> {
        Ok(false)
    }

    /// Makes the applied state durable and returns its position. The log may be released up to
    /// there.
    fn checkpoint(&mut self) -> Result<Position, MachineError>;

    /// Opens a snapshot of the currently applied state.
    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, MachineError>;

    /// The durable position of a state that checkpoints itself in the background. The caller then
    /// calls [`StateMachine::checkpoint`] only to shut down or to free disk space.
    fn background_checkpoint(&self) -> Option<Position> {
        None
    }

    /// A position that has become durable without a checkpoint, if the state knows one. It costs no
    /// I/O, and may lie before the last checkpoint.
    fn flushed(&self) -> Option<Position> {
        None
    }

    /// Describes what this state already holds, for the node that will send it a snapshot. Empty if
    /// it always needs everything; otherwise at most 64 KiB, and the state stays readable at
    /// [`StateMachine::applied`] during a restore.
    fn snapshot_cursor(&self) -> Bytes {
        Bytes::new()
    }

    /// Opens a snapshot that omits what a receiver with this `cursor` already holds.
    fn snapshot_after(&self, _cursor: &[u8]) -> Result<Box<dyn SnapshotSource>, MachineError> {
        self.snapshot()
    }

    /// Ends an unfinished restore. Returns `true` if the state is still readable at
    /// [`StateMachine::applied`] and keeps what it received for the next attempt, or `false` if the
    /// process must restart.
    fn suspend_restore(&mut self) -> Result<bool, MachineError> {
        Ok(false)
    }

    /// Whether the state lacks old revisions that a fast recovery skipped.
    fn has_holes(&self) -> bool {
        false
    }

    /// The number of parts that this state still lacks, among those that a snapshot which it sent or
    /// received named as lost.
    fn losses(&self) -> u64 {
        0
    }

    /// Starts restoring a snapshot, which arrives through [`StateMachine::restore_chunk`]. Reads
    /// may be unavailable meanwhile. Until [`StateMachine::finish_restore`], a restart finds the old
    /// state (or an empty one, if the disk cannot hold both), never a partial one.
    fn begin_restore(&mut self) -> Result<(), MachineError>;

    /// Restores the next chunk of a snapshot.
    fn restore_chunk(&mut self, chunk: SnapshotChunk) -> Result<(), MachineError>;

    /// Completes a restore. The state is then durable and applied up to `position`.
    fn finish_restore(&mut self, position: Position) -> Result<(), MachineError>;

    /// Like [`StateMachine::finish_restore`], in a process that serves no readers and sends no
    /// snapshots. What only lives in memory may be built when it is first needed, or never.
    fn finish_offline_restore(&mut self, position: Position) -> Result<(), MachineError> {
        self.finish_restore(position)
    }

    /// The state's size on disk, in bytes.
    fn disk_bytes(&self) -> u64;

    /// The number by which clients know the applied state: etcd's revision, or ZEO's last
    /// transaction ID. It never decreases.
    fn mark(&self) -> u64 {
        self.applied().index.0
    }

    /// A hash of what clients can read. States at the same position have the same digest, however
    /// they were built and however far their background work is. It may read the whole state, and
    /// is compared only within one process.
    fn digest(&mut self) -> Result<u64, MachineError> {
        Err(MachineError::Storage("the state has no digest".into()))
    }

    /// Durably makes a restored state the start of a new cluster: moves it to a new position,
    /// forgets the source's forced promotions, and jumps. The state is closed afterwards.
    fn rebase(&mut self, _rebase: Rebase) -> Result<(), MachineError> {
        Err(MachineError::Storage("the state cannot be rebased".into()))
    }
}
