//! The real object store on in-memory files and an in-memory index, both of which lose their
//! unsynced writes in a crash.

use std::fmt;
use std::ops::Bound;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use standby_core::Position;
use standby_interface::StateMachine;
use standby_store::engine::{
    Batch, Content, Engine, EngineError, EngineSnapshot, MemoryEngine, Pair, PairIter, Reclaimed,
};
use standby_zeo_store::{MemoryFiles, StoreOptions, ZeoState};

use crate::workload::Exit;

/// The content of a volume's state directory.
#[derive(Clone, Default)]
pub struct Image {
    files: Arc<MemoryFiles>,
    index: Arc<Content>,
}

impl Image {
    /// The position from which a process would replay the log.
    pub fn applied(&self) -> Position {
        Directory::open(self, StoreOptions::default()).0.applied()
    }
}

impl fmt::Debug for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Image").finish_non_exhaustive()
    }
}

/// The state directory of a running process.
pub struct Directory {
    files: Arc<MemoryFiles>,
    index: Arc<Index>,
}

impl Directory {
    pub fn open(image: &Image, options: StoreOptions) -> (ZeoState, Self) {
        let files = Arc::new(image.files.fork());
        let index = Arc::new(Index {
            engine: MemoryEngine::with_content(image.index.clone()),
            synced: Mutex::new(image.index.clone()),
        });
        let state = ZeoState::open(index.clone(), files.clone(), options);
        let state = state.expect("the store opens after every crash");
        (state, Self { files, index })
    }

    /// What would remain if the process exited now.
    pub fn image(&self, exit: Exit) -> Image {
        let files = Arc::new(self.files.fork());
        let index = match exit {
            Exit::KeepsPageCache => self.index.engine.content(),
            Exit::LosesPageCache => {
                files.crash();
                self.index
                    .synced
                    .lock()
                    .expect("there is one thread")
                    .clone()
            }
        };
        Image { files, index }
    }
}

/// A [`MemoryEngine`] that remembers its content at the last sync.
struct Index {
    engine: MemoryEngine,
    synced: Mutex<Arc<Content>>,
}

impl Engine for Index {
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
        self.engine.write(batch)
    }

    fn persist(&self) -> Result<(), EngineError> {
        *self.synced.lock().expect("there is one thread") = self.engine.content();
        Ok(())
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
        self.engine.finish_resync()?;
        self.persist()
    }

    fn disk_bytes(&self) -> u64 {
        self.engine.disk_bytes()
    }

    fn free_bytes(&self) -> u64 {
        self.engine.free_bytes()
    }

    fn reclaim(&self) -> Result<Reclaimed, EngineError> {
        self.engine.reclaim()
    }
}
