//! A store in memory whose disk can fail after a chosen number of operations.

use std::io;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use parking_lot::Mutex;
use standby_interface::{MachineError, StateMachine};
use standby_store::engine::{
    Batch, Content, Engine, EngineError, EngineErrorKind, EngineSnapshot, MemoryEngine, Pair,
    PairIter, Reclaimed,
};

use super::model::Model;
use crate::{File, FileName, FileSystem, MemoryFiles, Reader, StoreOptions, ZeoState};

pub struct Disk {
    engine: MemoryEngine,
    persisted: Mutex<Arc<Content>>,
    pub files: Arc<MemoryFiles>,
    /// The number of changes that still succeed.
    pub operations_left: AtomicU64,
    pub free_bytes: AtomicU64,
}

impl Disk {
    fn new(content: Arc<Content>, files: Arc<MemoryFiles>) -> Arc<Self> {
        Arc::new(Self {
            engine: MemoryEngine::with_content(Arc::clone(&content)),
            persisted: Mutex::new(content),
            files,
            operations_left: AtomicU64::new(u64::MAX),
            free_bytes: AtomicU64::new(u64::MAX),
        })
    }

    fn operation(&self) -> io::Result<()> {
        let left = self
            .operations_left
            .try_update(Relaxed, Relaxed, |left| left.checked_sub(1));
        left.map(drop).map_err(|_| io::Error::other("injected"))
    }

    fn engine_operation(&self) -> Result<(), EngineError> {
        self.operation()
            .map_err(|error| EngineError::new(EngineErrorKind::Other, error))
    }
}

impl Engine for Disk {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.engine.get(key)
    }
    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        self.engine.range(from, to)
    }
    fn last(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Result<Option<Pair>, EngineError> {
        self.engine.last(from, to)
    }
    fn write(&self, batch: Batch) -> Result<(), EngineError> {
        self.engine_operation()
            .and_then(|()| self.engine.write(batch))
    }
    fn persist(&self) -> Result<(), EngineError> {
        self.engine_operation()
            .map(|()| *self.persisted.lock() = self.engine.content())
    }
    fn snapshot(&self) -> Box<dyn EngineSnapshot> {
        self.engine.snapshot()
    }
    fn begin_resync(&self) -> Result<(), EngineError> {
        self.engine.begin_resync()
    }
    fn write_resync(&self, batch: Batch) -> Result<(), EngineError> {
        self.engine.write_resync(batch)
    }
    fn finish_resync(&self) -> Result<(), EngineError> {
        self.engine.finish_resync().and_then(|()| self.persist())
    }
    fn disk_bytes(&self) -> u64 {
        0
    }
    fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Relaxed)
    }
    fn reclaim(&self) -> Result<Reclaimed, EngineError> {
        self.engine.reclaim()
    }
}

impl FileSystem for Disk {
    fn create(&self, name: FileName) -> io::Result<Arc<dyn File>> {
        self.operation().and_then(|()| self.files.create(name))
    }
    fn open(&self, name: FileName) -> io::Result<Arc<dyn File>> {
        self.files.open(name)
    }
    fn link(&self, from: FileName, to: FileName) -> io::Result<()> {
        self.operation().and_then(|()| self.files.link(from, to))
    }
    fn remove(&self, name: FileName) -> io::Result<()> {
        self.operation().and_then(|()| self.files.remove(name))
    }
    fn remove_blobs(&self) -> io::Result<()> {
        self.operation().and_then(|()| self.files.remove_blobs())
    }
    fn list(&self) -> io::Result<Vec<FileName>> {
        self.files.list()
    }
    fn sync(&self, names: &[FileName]) -> io::Result<()> {
        self.operation().and_then(|()| self.files.sync(names))
    }
}

/// Options that make small data span many files, steps and chunks.
pub fn tiny() -> StoreOptions {
    StoreOptions {
        cache_bytes: 512,
        file_bytes: 600,
        checkpoint_records: 3,
        step_bytes: 700,
        chunk_bytes: 40,
        ..StoreOptions::default()
    }
}

pub struct Node {
    pub disk: Arc<Disk>,
    pub state: ZeoState,
    pub options: StoreOptions,
}

impl Node {
    pub fn new(options: StoreOptions) -> Self {
        Self::open(Disk::new(Arc::default(), Arc::default()), options)
    }

    /// A node that has applied the whole log.
    pub fn with(model: &Model) -> Self {
        let mut node = Self::new(tiny());
        node.replay(model).unwrap();
        node
    }

    fn open(disk: Arc<Disk>, options: StoreOptions) -> Self {
        let state = ZeoState::open(disk.clone(), disk.clone(), options.clone()).unwrap();
        Self {
            disk,
            state,
            options,
        }
    }

    /// Restarts after a power loss. The engine may have synced its last writes by itself.
    pub fn crash(&mut self, engine_synced: bool) {
        self.disk.files.crash();
        let persisted = Arc::clone(&self.disk.persisted.lock());
        let content = if engine_synced {
            self.disk.engine.content()
        } else {
            persisted
        };
        *self = Self::open(
            Disk::new(content, Arc::clone(&self.disk.files)),
            self.options.clone(),
        );
    }

    pub fn reader(&self) -> Reader {
        self.state.reader()
    }

    pub fn replay(&mut self, model: &Model) -> Result<(), MachineError> {
        replay(&mut self.state, model)
    }

    pub fn compact(&self) {
        while self.state.maintenance().compact_step().unwrap() {}
    }

    /// Receives at most `chunks` chunks. Returns the bytes received and whether that was all.
    pub fn resync(&mut self, source: &Self, chunks: usize) -> Result<(usize, bool), MachineError> {
        resync(&mut self.state, &source.state, chunks)
    }
}

pub fn replay(state: &mut ZeoState, model: &Model) -> Result<(), MachineError> {
    loop {
        let rest = &model.log[usize::try_from(state.applied().index.0).unwrap()..];
        if rest.is_empty() {
            return Ok(());
        }
        state.apply(rest)?;
    }
}

pub fn resync(
    to: &mut ZeoState,
    from: &ZeoState,
    chunks: usize,
) -> Result<(usize, bool), MachineError> {
    let mut snapshot = from.snapshot_after(&to.snapshot_cursor()).unwrap();
    to.begin_restore()?;
    let mut bytes = 0;
    for _ in 0..chunks {
        let Some(chunk) = snapshot.next_chunk().unwrap() else {
            return to
                .finish_restore(snapshot.position())
                .map(|()| (bytes, true));
        };
        bytes += chunk.len();
        to.restore_chunk(chunk)?;
    }
    to.suspend_restore().map(|_| (bytes, false))
}
