//! What a failed flush or merge leaves behind.
//!
//! fjall then refuses all writes until it is opened again, keeps the partial tables until then, and
//! reports the cause only in its log.

use std::fs;
use std::io;

use fjall::{Keyspace, PersistMode};

use super::store::Store;
use super::{FjallEngine, io_error};
use crate::engine::EngineError;
use crate::limits::ENGINE_FLUSH_FREE_BYTES;

impl Store {
    /// Handles the error of a write, and names a full disk as the cause of a poisoned database.
    pub(super) fn write_failed(&self, error: EngineError) -> EngineError {
        let is_full = self.disk().is_ok_and(|disk| {
            disk.free_bytes < ENGINE_FLUSH_FREE_BYTES || disk.inodes.are_exhausted()
        });
        if is_full && error.is_poisoned() {
            let message = "the disk filled up during a flush or merge";
            return io_error(io::Error::new(io::ErrorKind::StorageFull, message));
        }
        // A merge that meets damage fails later writes in the same way.
        self.discard_hints();
        error
    }
}

impl FjallEngine {
    /// Whether the engine refuses writes until it is opened again. This writes out the journal's
    /// buffer, which can itself fail on a completely full disk.
    #[must_use]
    pub fn is_poisoned(&self) -> bool {
        self.store().database.persist(PersistMode::Buffer).is_err()
    }

    /// The size of the partial and obsolete tables, which the next open removes.
    #[must_use]
    pub fn unused_bytes(&self) -> u64 {
        let unused = |keyspace: &Keyspace| {
            let files = fs::read_dir(keyspace.path().join("tables"));
            let files = files.into_iter().flatten().flatten();
            let bytes: u64 = files.filter_map(|it| Some(it.metadata().ok()?.len())).sum();
            bytes.saturating_sub(keyspace.disk_space())
        };
        let store = self.store();
        unused(&store.keyspaces.main) + unused(&store.keyspaces.hot)
    }
}
