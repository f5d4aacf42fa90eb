//! What a failed flush or merge leaves behind.
//!
//! fjall then refuses all writes until it is opened again, keeps the partial tables until then, and
//! reports the cause only in its log.

use std::fs;
use std::io;

use fjall::{Keyspace, PersistMode};
use parking_lot::Mutex;

use super::store::Store;
use crate::engine::EngineErrorKind;
use crate::engine::error::{EngineError, WorkerFailure, io_error};
use crate::limits::ENGINE_FLUSH_FREE_BYTES;

/// A logger that picks the failures of fjall's workers out of its log.
struct FailureLog {
    /// The latest failure in any database of this process.
    latest: Mutex<Option<WorkerFailure>>,
}

static FAILURE_LOG: FailureLog = FailureLog {
    latest: Mutex::new(None),
};

impl log::Log for FailureLog {
    fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
        metadata.target() == "fjall::worker_pool"
    }

    fn log(&self, record: &log::Record<'_>) {
        if self.enabled(record.metadata())
            && let Some((_, cause)) = record.args().to_string().split_once(" crashed: ")
        {
            tracing::warn!(cause, "a flush or merge of the storage engine failed");
            *self.latest.lock() = Some(WorkerFailure(cause.to_owned()));
        }
    }

    fn flush(&self) {}
}

/// Starts to record why flushes and merges fail. Only the first call has an effect.
pub(in crate::engine) fn record_failures() {
    if log::set_logger(&FAILURE_LOG).is_ok() {
        log::set_max_level(log::LevelFilter::Error);
    }
}

impl Store {
    /// Returns the error to report for a failed write. If fjall only says that the database is
    /// poisoned, this replaces that with the cause, where it is known.
    pub fn write_failed(&self, error: EngineError) -> EngineError {
        if error.kind() != EngineErrorKind::Poisoned {
            return error;
        }
        let is_full = self.disk().is_ok_and(|disk| {
            disk.free_bytes < ENGINE_FLUSH_FREE_BYTES || disk.inodes.are_exhausted()
        });
        if is_full {
            let message = "the disk filled up during a flush or merge";
            return io_error(io::Error::new(io::ErrorKind::StorageFull, message));
        }
        let failure = FAILURE_LOG.latest.lock().clone();
        failure.map_or(error, EngineError::from)
    }

    /// Whether fjall refuses writes until the store is opened again. This writes out the journal's
    /// buffer, which can itself fail on a completely full disk.
    pub fn is_poisoned(&self) -> bool {
        self.database.persist(PersistMode::Buffer).is_err()
    }

    /// The size of the partial and obsolete tables, which the next open removes.
    pub fn unused_bytes(&self) -> u64 {
        let unused = |keyspace: &Keyspace| {
            let files = fs::read_dir(keyspace.path().join("tables"));
            let files = files.into_iter().flatten().flatten();
            let bytes: u64 = files
                .filter_map(|file| Some(file.metadata().ok()?.len()))
                .sum();
            bytes.saturating_sub(keyspace.disk_space())
        };
        unused(&self.keyspaces.main) + unused(&self.keyspaces.hot)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;
    use crate::engine::{Batch, Engine as _, FjallEngine, FjallOptions};

    #[test]
    fn a_write_names_the_damage_that_failed_a_flush() {
        let dir = tempfile::tempdir().unwrap();
        let engine = FjallEngine::open(dir.path(), &FjallOptions::default()).unwrap();
        let write = || {
            let mut batch = Batch::default();
            batch.put(b"key".to_vec(), b"value".to_vec());
            engine.write(batch)
        };
        write().unwrap();
        let store = engine.store();
        for keyspace in [&store.keyspaces.main, &store.keyspaces.hot] {
            fs::remove_dir_all(keyspace.path().join("tables")).unwrap();
            let _ = keyspace.rotate_memtable();
        }
        let started = Instant::now();
        while !engine.is_poisoned() {
            assert!(started.elapsed() < Duration::from_secs(30));
            std::thread::sleep(Duration::from_millis(10));
        }
        let error = write().unwrap_err();
        assert!(error.is_corruption(), "{error}");
        assert!(error.to_string().contains("No such file"), "{error}");
    }
}
