//! What a failed flush or merge leaves behind.
//!
//! fjall then refuses all writes until it is opened again, keeps the partial tables until then, and
//! reports the cause only in its log.

use std::fs;
use std::io;

use fjall::{Keyspace, PersistMode};
use parking_lot::Mutex;

use super::database::Database;
use super::store::Store;
use super::{CORRUPT_KINDS, FjallEngine, io_error};
use crate::engine::EngineError;
use crate::limits::ENGINE_FLUSH_FREE_BYTES;

/// Why a flush or merge failed, as fjall's error in its `Debug` format.
#[derive(Clone, Debug, thiserror::Error)]
#[error("a flush or merge failed: {0}")]
pub(in crate::engine) struct WorkerFailure(String);

impl WorkerFailure {
    /// What [`super::is_corruption`] says of the original error.
    pub fn is_corruption(&self) -> bool {
        let has = |text: &str| self.0.contains(text);
        if has("Io(") {
            return CORRUPT_KINDS.iter().any(|kind| has(&format!("{kind:?}")));
        }
        self.0.starts_with("Storage(") && !has("InvalidVersion")
    }
}

/// Takes the latest [`WorkerFailure`] of the process from fjall's log.
struct FailureLog(Mutex<Option<WorkerFailure>>);

static FAILURE_LOG: FailureLog = FailureLog(Mutex::new(None));

impl log::Log for FailureLog {
    fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
        metadata.target() == "fjall::worker_pool"
    }

    fn log(&self, record: &log::Record<'_>) {
        if self.enabled(record.metadata())
            && let Some((_, cause)) = record.args().to_string().split_once(" crashed: ")
        {
            tracing::warn!(cause, "a flush or merge of the storage engine failed");
            *self.0.lock() = Some(WorkerFailure(cause.to_owned()));
        }
    }

    fn flush(&self) {}
}

/// Starts to record why flushes and merges fail. Only the first call has an effect.
pub(super) fn record_failures() {
    if log::set_logger(&FAILURE_LOG).is_ok() {
        log::set_max_level(log::LevelFilter::Error);
    }
}

impl Store {
    /// Handles the error of a write, and names the cause of a poisoned database.
    pub fn write_failed(&self, error: EngineError) -> EngineError {
        let is_full = self.disk().is_ok_and(|disk| {
            disk.free_bytes < ENGINE_FLUSH_FREE_BYTES || disk.inodes.are_exhausted()
        });
        if is_full && error.is_poisoned() {
            let message = "the disk filled up during a flush or merge";
            return io_error(io::Error::new(io::ErrorKind::StorageFull, message));
        }
        let failure = FAILURE_LOG.0.lock().clone().filter(|_| error.is_poisoned());
        failure.map_or(error, |failure| EngineError(Box::new(failure)))
    }
}

impl FjallEngine {
    /// Whether the engine refuses writes until it is opened again. This writes out the journal's
    /// buffer, which can itself fail on a completely full disk.
    #[must_use]
    pub fn is_poisoned(&self) -> bool {
        let Database { segments, store } = self.database();
        segments.is_some_and(|it| it.is_poisoned())
            || store.database.persist(PersistMode::Buffer).is_err()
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

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;
    use crate::engine::{Batch, Engine as _, FjallOptions};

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
        assert!(error.is_corruption() && !error.is_poisoned(), "{error}");
        assert!(error.to_string().contains("No such file"), "{error}");
    }

    #[test]
    fn a_logged_error_is_classified_like_the_original() {
        use fjall::{Error, LsmError};
        let kinds = [io::ErrorKind::StorageFull, io::ErrorKind::PermissionDenied];
        let kinds = kinds.into_iter().chain(CORRUPT_KINDS);
        let failed = kinds.map(|kind| Error::Storage(LsmError::Io(kind.into())));
        let others = [LsmError::InvalidTrailer, LsmError::InvalidVersion(9)].map(Error::Storage);
        for error in failed.chain(others).chain([Error::Poisoned]) {
            let logged = WorkerFailure(format!("{error:?}"));
            let expected = super::super::is_corruption(&error);
            assert_eq!(logged.is_corruption(), expected, "{logged}");
        }
    }
}
