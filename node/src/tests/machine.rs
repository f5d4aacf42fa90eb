//! An in-memory state machine that records its commands. Its last checkpoint survives a restart.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use standby_core::{Entry, EntryKind, Epoch, Index, Position};
use standby_interface::{MachineError, SnapshotSource, StateMachine};

/// Entries per snapshot chunk; small, so that a transfer takes a while.
const CHUNK_ENTRIES: usize = 1;

/// The state at one position.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Image {
    /// The last applied position.
    pub position: Position,
    /// Every command, in order.
    pub commands: Vec<(Position, Bytes)>,
}

/// A node's current state and its durable copy.
#[derive(Debug, Default)]
pub struct Store {
    /// The applied state, for tests to inspect.
    pub now: Image,
    /// The state at the last checkpoint.
    pub saved: Image,
    /// Total number of snapshot chunks restored.
    pub chunks: usize,
    /// Total number of snapshots completely restored.
    pub restored: usize,
    /// Whether restores resume, and keep the old state readable.
    pub resumable: bool,
    /// The commands that an unfinished resumable restore has received. They are durable.
    pub staged: Vec<(Position, Bytes)>,
    /// Whether the next resumable restore first discards the state, as for another history.
    pub discards: bool,
    /// How many of the next cursors cannot be served.
    pub bad_cursors: usize,
    /// Whether opening a whole snapshot fails.
    pub is_unreadable: bool,
    /// How many calls apply nothing before each one that applies entries.
    pub steps: usize,
    /// Total number of calls that applied nothing.
    pub steps_taken: usize,
    /// Remaining steps of cleanup.
    pub cleanups: usize,
    /// Total number of blocking checkpoints.
    pub checkpoints: usize,
    /// The position of a checkpoint made in the background.
    pub background: Option<Position>,
    /// The position that became durable without a checkpoint.
    pub flushed: Option<Position>,
}

/// The state machine for one run of a node.
pub struct Machine {
    store: Arc<Mutex<Store>>,
    /// Calls that applied nothing since the last one that applied entries.
    steps: usize,
}

impl Machine {
    /// Resumes from the last checkpoint.
    pub fn open(store: &Arc<Mutex<Store>>) -> Self {
        let mut found = store.lock();
        found.now = found.saved.clone();
        Self {
            store: Arc::clone(store),
            steps: 0,
        }
    }
}

struct Chunks {
    image: Image,
    next: usize,
}

impl SnapshotSource for Chunks {
    fn position(&self) -> Position {
        self.image.position
    }

    fn next_chunk(&mut self) -> Result<Option<Bytes>, MachineError> {
        let left = &self.image.commands[self.next..];
        let chunk = &left[..left.len().min(CHUNK_ENTRIES)];
        self.next += chunk.len();
        let mut bytes = BytesMut::new();
        for (position, command) in chunk {
            bytes.put_u64(position.epoch.0);
            bytes.put_u64(position.index.0);
            bytes.put_u32(u32::try_from(command.len()).expect("a small command"));
            bytes.put_slice(command);
        }
        Ok((!bytes.is_empty()).then(|| bytes.freeze()))
    }
}

impl StateMachine for Machine {
    type Outcome = ();

    /// Applies only half of a batch, to exercise partial application.
    fn apply(&mut self, entries: &[Entry]) -> Result<Vec<()>, MachineError> {
        let entries = &entries[..entries.len().div_ceil(2)];
        let mut store = self.store.lock();
        if self.steps < store.steps {
            self.steps += 1;
            store.steps_taken += 1;
            return Ok(Vec::new());
        }
        self.steps = 0;
        store.staged.clear();
        let now = &mut store.now;
        for entry in entries {
            assert_eq!(entry.position.index, now.position.index.next(), "in order");
            now.position = entry.position;
            if entry.kind == EntryKind::Data {
                now.commands.push((entry.position, entry.payload.clone()));
            }
        }
        Ok(vec![(); entries.len()])
    }

    fn applied(&self) -> Position {
        self.store.lock().now.position
    }

    fn clean_up(&mut self) -> Result<bool, MachineError> {
        let mut store = self.store.lock();
        let worked = store.cleanups > 0;
        store.cleanups -= usize::from(worked);
        Ok(worked)
    }

    fn checkpoint(&mut self) -> Result<Position, MachineError> {
        let mut store = self.store.lock();
        store.checkpoints += 1;
        store.saved = store.now.clone();
        Ok(store.saved.position)
    }

    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>, MachineError> {
        if self.store.lock().is_unreadable {
            return Err(MachineError::Storage("injected fault".into()));
        }
        let image = self.store.lock().now.clone();
        Ok(Box::new(Chunks { image, next: 0 }))
    }

    fn background_checkpoint(&self) -> Option<Position> {
        self.store.lock().background
    }

    fn flushed(&self) -> Option<Position> {
        self.store.lock().flushed
    }

    /// The number of commands held.
    fn snapshot_cursor(&self) -> Bytes {
        let store = self.store.lock();
        match (store.resumable, store.discards) {
            (false, _) => Bytes::new(),
            (true, true) => Bytes::from("0"),
            (true, false) => (store.now.commands.len() + store.staged.len())
                .to_string()
                .into(),
        }
    }

    fn snapshot_after(&self, cursor: &[u8]) -> Result<Box<dyn SnapshotSource>, MachineError> {
        let mut store = self.store.lock();
        if store.bad_cursors > 0 {
            store.bad_cursors -= 1;
            return Err(MachineError::Storage("injected fault".into()));
        }
        let next = String::from_utf8_lossy(cursor).parse().expect("a count");
        let image = store.now.clone();
        Ok(Box::new(Chunks { image, next }))
    }

    fn suspend_restore(&mut self) -> Result<bool, MachineError> {
        Ok(self.store.lock().resumable)
    }

    fn has_holes(&self) -> bool {
        let store = self.store.lock();
        store.resumable && store.restored > 0
    }

    fn begin_restore(&mut self) -> Result<(), MachineError> {
        let mut store = self.store.lock();
        if !store.resumable || std::mem::take(&mut store.discards) {
            store.now = Image::default();
            store.staged.clear();
        }
        if store.resumable {
            store.saved = store.now.clone();
        }
        Ok(())
    }

    fn restore_chunk(&mut self, mut chunk: Bytes) -> Result<(), MachineError> {
        let mut store = self.store.lock();
        store.chunks += 1;
        while chunk.has_remaining() {
            let position = Position::new(Epoch(chunk.get_u64()), Index(chunk.get_u64()));
            let bytes = usize::try_from(chunk.get_u32()).expect("a small command");
            store.staged.push((position, chunk.split_to(bytes)));
        }
        Ok(())
    }

    fn finish_restore(&mut self, position: Position) -> Result<(), MachineError> {
        let mut store = self.store.lock();
        let staged = std::mem::take(&mut store.staged);
        store.now.commands.extend(staged);
        store.now.position = position;
        store.saved = store.now.clone();
        store.restored += 1;
        Ok(())
    }

    fn disk_bytes(&self) -> u64 {
        0
    }
}
