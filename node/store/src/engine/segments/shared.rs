//! What the users of a database of segments share with its background thread, and how they read and
//! write it.

use std::io;
use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::thread::Thread;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use super::append::Appender;
use super::file::Directory;
use super::key::{Key, key_of};
use super::list::List;
use super::read;
use super::retired::RetiredFiles;
use super::state::{Changes, State, Stored};
use crate::engine::EngineErrorKind;
use crate::engine::error::{EngineError, corruption, io_error};
use crate::engine::fjall::Store;
use crate::engine::interface::Batch;
use crate::engine::options::{DamageHook, FjallOptions};
use crate::limits::{
    CHECKPOINT_BACKLOG_FACTOR, CHECKPOINT_SYNC_BYTES, ENGINE_CHANGE_OVERHEAD_BYTES,
    RECORDS_PER_SEGMENT_MAX,
};

/// A copy of an error, which can be returned any number of times.
#[derive(Clone)]
pub(super) enum Failure {
    Damaged(String),
    Io(io::ErrorKind, String),
}

impl Failure {
    pub fn of(error: &EngineError) -> Self {
        let message = error.cause_message();
        match error.kind() {
            EngineErrorKind::Corruption => Self::Damaged(message),
            EngineErrorKind::Io(kind) => Self::Io(kind, message),
            EngineErrorKind::Poisoned | EngineErrorKind::Other => {
                Self::Io(io::ErrorKind::Other, message)
            }
        }
    }

    pub fn error(&self) -> EngineError {
        match self {
            Self::Damaged(message) => corruption(message.clone()),
            Self::Io(kind, message) => io_error(io::Error::new(*kind, message.clone())),
        }
    }
}

/// An open database of segments, without its thread. Locks are taken in the order of the fields.
pub(in crate::engine) struct Shared {
    /// The unlisted segments that opening has found, until they and the unlisted records are discarded.
    pub(super) leftovers: Mutex<Option<Vec<u64>>>,
    /// Held during each collection, so that collections never overlap.
    pub(super) collecting: Mutex<()>,
    pub(super) retired: RetiredFiles,
    /// The write lock. It holds the writer of the unsealed segment, if there is one.
    pub(super) appender: Mutex<Option<Appender>>,
    /// Held during each sync of a listed segment. Of two concurrent syncs of a file, the kernel might
    /// report a write error to only one.
    pub(super) stored: Mutex<Stored>,
    /// The changes of hot keys in the last finished checkpoint.
    pub(super) durable: Mutex<Arc<Changes>>,
    pub(super) state: RwLock<State>,
    /// The first failed write or sync.
    pub(super) failure: OnceLock<Failure>,
    /// Tells the background thread to exit, and to abandon a running collection.
    pub(super) is_stopped: AtomicBool,
    /// The background thread, which a write wakes when it has work.
    pub(super) thread: OnceLock<Thread>,
    pub(super) hot_keys_from: &'static [u8],
    pub(super) options: FjallOptions,
    pub(super) dir: Arc<Directory>,
    /// Holds the list of segments and the hot keys, as of the last checkpoint.
    pub(super) store: Arc<Store>,
}

impl Shared {
    /// Calls the damage hook if this database is the current one. Damage in an unfinished copy or in a
    /// replaced database must not get the intact current state quarantined.
    pub(super) fn report_damage(&self, error: &EngineError) {
        if let Some(DamageHook(hook)) = &self.options.on_damage
            && error.is_corruption()
            && self.store.is_current()
        {
            hook(error);
        }
    }

    /// Fails if an earlier write or sync has failed.
    pub(super) fn check_not_poisoned(&self) -> Result<(), EngineError> {
        self.failure
            .get()
            .map_or(Ok(()), |failure| Err(failure.error()))
    }

    /// Passes on the result of a write or sync. If that is an error, all later writes fail too.
    pub(super) fn or_poison<T>(&self, written: Result<T, EngineError>) -> Result<T, EngineError> {
        written.inspect_err(|error| _ = self.failure.set(Failure::of(error)))
    }

    pub fn is_poisoned(&self) -> bool {
        self.failure.get().is_some()
    }

    pub(super) fn list(&self) -> Arc<List> {
        Arc::clone(&self.state.read().list)
    }

    pub fn disk_bytes(&self) -> u64 {
        let files_bytes = self.state.read().list.file_bytes();
        files_bytes + self.store.disk_bytes()
    }

    pub fn retained_bytes(&self) -> u64 {
        let state = self.state.read();
        state.list.iter().map(|segment| segment.live_bytes()).sum()
    }

    /// Whether the changes since the last checkpoint are enough for `checkpoints` checkpoints.
    pub(super) fn is_behind_by(&self, checkpoints: u64) -> bool {
        let records_per_checkpoint = self.options.segment_bytes;
        // Even a full backlog of hot changes then fits into one memtable.
        let changes_per_checkpoint = self.store.memtable_bytes / CHECKPOINT_BACKLOG_FACTOR;
        let state = self.state.read();
        state.appended_bytes >= records_per_checkpoint * checkpoints
            || state.changes_bytes >= changes_per_checkpoint * checkpoints
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let state = self.state.read();
        if key >= self.hot_keys_from {
            let changed = state
                .changes
                .get(key)
                .or_else(|| state.checkpointed.get(key));
            let changed = changed.cloned();
            drop(state);
            return changed.map_or_else(|| self.store.get(key), Ok);
        }
        let Some((at, entry)) = key_of(key).and_then(|key| state.list.find(key)) else {
            return Ok(None);
        };
        let file = Arc::clone(&state.list[at].file);
        drop(state);
        read::value(&file, entry).map(Some)
    }

    /// The size of a record's value, or `None` if `key` is not that of a live record.
    pub fn record_bytes(&self, key: &[u8]) -> Option<usize> {
        let (_, entry) = self.state.read().list.find(key_of(key)?)?;
        Some(entry.value_bytes as usize)
    }

    pub fn write(&self, batch: Batch) -> Result<(), EngineError> {
        let mut records = Vec::with_capacity(batch.changes.len());
        let mut hot = Vec::new();
        for (key, value) in batch.changes {
            if key >= self.hot_keys_from {
                hot.push((key, value));
            } else if let Some(key) = key_of(&key) {
                records.push((key, value));
            } else if value.is_some() {
                let message = format!("{key:?} is not a valid record key");
                return Err(io_error(io::Error::other(message)));
            }
        }
        // The last change of a key wins: the sort is stable, and `dedup` keeps the first of equal keys.
        records.reverse();
        records.sort_by_key(|(key, _)| *key);
        records.dedup_by_key(|(key, _)| *key);

        let mut appender = self.appender.lock();
        self.check_not_poisoned()?;
        self.or_poison(self.append(&mut appender, &records))?;
        let span = self.publish(appender.as_ref(), &records, hot);
        let is_full = |appender: &Appender| {
            appender.bytes() >= self.options.segment_bytes
                || appender.count() >= RECORDS_PER_SEGMENT_MAX
        };
        if appender.as_ref().is_some_and(is_full) {
            self.or_poison(self.seal(&mut appender))?;
        }
        // If the background thread cannot keep up, the writer waits for a checkpoint.
        if self.is_behind_by(CHECKPOINT_BACKLOG_FACTOR) {
            return self.checkpoint();
        }
        let is_sync_due = span.start / CHECKPOINT_SYNC_BYTES != span.end / CHECKPOINT_SYNC_BYTES;
        if (is_sync_due || self.is_behind_by(1))
            && let Some(thread) = self.thread.get()
        {
            thread.unpark();
        }
        Ok(())
    }

    /// Writes the puts among the sorted `records` to one segment.
    fn append(
        &self,
        appender: &mut Option<Appender>,
        records: &[(Key, Option<Bytes>)],
    ) -> Result<(), EngineError> {
        for (key, value) in records {
            let Some(value) = value else { continue };
            if appender
                .as_ref()
                .is_some_and(|appender| !appender.accepts(*key))
            {
                self.seal(appender)?;
            }
            let appender = match appender {
                Some(appender) => appender,
                None => appender.insert(Appender::create(&self.dir, self.options.summarize)?),
            };
            appender.append(*key, value)?;
        }
        appender.as_mut().map_or(Ok(()), Appender::flush)
    }

    /// Makes an appended batch visible. Returns the range that it occupies among the bytes appended
    /// since the last checkpoint.
    fn publish(
        &self,
        appender: Option<&Appender>,
        records: &[(Key, Option<Bytes>)],
        hot: Vec<(Bytes, Option<Bytes>)>,
    ) -> Range<u64> {
        let mut state = self.state.write();
        let before = state.appended_bytes;
        for (key, value) in records {
            let list = Arc::make_mut(&mut state.list);
            list.kill(*key);
            if let Some(value) = value {
                let appender = appender.expect("the record was appended");
                state.appended_bytes += list.push(appender.file(), *key, value.len());
            }
        }
        for (key, value) in hot {
            let bytes = key.len() + value.as_ref().map_or(0, Bytes::len);
            if state.changes.insert(key, value).is_none() {
                state.changes_bytes += bytes as u64 + ENGINE_CHANGE_OVERHEAD_BYTES;
            }
        }
        before..state.appended_bytes
    }

    /// Writes the footer of the unsealed segment, all of whose records are published.
    pub(super) fn seal(&self, appender: &mut Option<Appender>) -> Result<(), EngineError> {
        let Some(appender) = appender.take() else {
            return Ok(());
        };
        let index = self
            .list()
            .unsealed()
            .map(|segment| Arc::clone(&segment.index));
        let footer = appender.seal(&index.expect("an appender has a segment"))?;
        Arc::make_mut(&mut self.state.write().list).seal(footer);
        Ok(())
    }
}
