//! Stores records in append-only segment files, and reclaims their space one segment at a time.
//!
//! The model:
//! - A record is a pair whose key is below the hot keys. Records mostly arrive in ascending order, and
//!   are appended to the one unsealed segment. A record below that segment's last one starts the next
//!   segment, so segments may overlap. A key is live in at most one of them.
//! - Memory has each segment's keys and offsets, and a bit for each dead record. A read is one `pread`.
//! - Only a checkpoint changes what a start finds. It syncs the segments, and then writes one batch to
//!   a fjall database: the list of segments with their lengths and dead bits, and the changed hot keys.
//!   A start truncates or removes whatever that list does not cover.
//! - A collection copies live records to a new segment. It removes the old files only after a
//!   checkpoint, which has every deletion up to then. So no crash keeps a put and loses its deletion.
//! - After a failed write or sync, the files' contents are unknown, and all later writes fail.

mod append;
mod checkpoint;
mod collect;
mod file;
mod format;
mod index;
mod list;
mod read;
mod recovery;
mod salvage;
mod scrub;
mod snapshot;

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle, Thread};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use self::append::Appender;
use self::checkpoint::Checkpoints;
use self::collect::Collections;
use self::file::Directory;
use self::index::Key;
use self::list::List;
use super::fjall::{Store, io_error};
use super::{Batch, EngineError, FjallOptions};
use crate::limits::{
    CHECKPOINT_BACKLOG_FACTOR, CHECKPOINT_SYNC_BYTES, COLLECT_POLL_MS, COLLECT_RETRY_MS,
    ENGINE_CHANGE_OVERHEAD_BYTES, RECORDS_PER_SEGMENT_MAX,
};

pub(super) use self::file::{DIRECTORY, Damaged};
pub(super) use self::format::LIST_KEY;
pub(super) use self::salvage::Salvaged;
pub(super) use self::snapshot::Snapshot;

/// The latest change of each hot key.
type Changes = BTreeMap<Bytes, Option<Bytes>>;

/// What readers see. Each batch changes it in one step.
struct State {
    list: Arc<List>,
    /// The changes that no checkpoint has taken yet.
    changes: Changes,
    /// Those of the latest checkpoint, which may still be running.
    taken: Arc<Changes>,
    /// The memory of `changes`.
    changes_bytes: u64,
    /// The size of the records that no checkpoint has taken yet.
    appended_bytes: u64,
}

/// An error that can be returned more than once.
#[derive(Clone)]
struct Failure {
    message: String,
    /// `None` if data is damaged.
    kind: Option<io::ErrorKind>,
}

impl Failure {
    fn of(error: &EngineError) -> Self {
        let first: &(dyn std::error::Error + 'static) = &*error.0;
        let mut causes = std::iter::successors(Some(first), |&it| it.source());
        let kind = causes.find_map(|it| it.downcast_ref().map(io::Error::kind));
        Self {
            message: error.0.to_string(),
            kind: (!error.is_corruption()).then_some(kind.unwrap_or(io::ErrorKind::Other)),
        }
    }

    fn error(&self) -> EngineError {
        match self.kind {
            Some(kind) => io_error(io::Error::new(kind, self.message.clone())),
            None => Damaged(self.message.clone()).into(),
        }
    }
}

/// Shared with the background thread. Locks are taken in the order of the fields.
pub(super) struct Shared {
    collections: Collections,
    /// The write lock, and the writer of the unsealed segment.
    appender: Mutex<Option<Appender>>,
    checkpoints: Checkpoints,
    state: RwLock<State>,
    failure: OnceLock<Failure>,
    is_stopped: AtomicBool,
    thread: OnceLock<Thread>,
    hot_keys_from: &'static [u8],
    options: FjallOptions,
    dir: Arc<Directory>,
    /// The list of segments and the hot keys, as of the last checkpoint.
    store: Arc<Store>,
}

/// An open database of segments, with the thread that checkpoints and collects it.
pub(super) struct Segments {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl std::ops::Deref for Segments {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

impl Segments {
    fn start(shared: Shared) -> Result<Self, EngineError> {
        let shared = Arc::new(shared);
        let background = Arc::clone(&shared);
        let thread = thread::Builder::new().name("segments".into());
        let thread = thread.spawn(move || background.run()).map_err(io_error)?;
        shared.thread.get_or_init(|| thread.thread().clone());
        Ok(Self {
            shared,
            thread: Some(thread),
        })
    }

    /// Stops checkpointing and collecting in the background.
    fn stop(&mut self) {
        if let Some(thread) = self.thread.take() {
            self.is_stopped.store(true, Ordering::Relaxed);
            thread.thread().unpark();
            // A panic has been reported already.
            let _ = thread.join();
            self.is_stopped.store(false, Ordering::Relaxed);
        }
    }
}

impl Drop for Segments {
    /// Closing loses nothing.
    fn drop(&mut self) {
        self.stop();
        if !self.store.is_removed()
            && let Err(error) = self.checkpoint()
        {
            tracing::warn!(%error, "cannot store the latest changes; they will be replayed from the log");
        }
    }
}

impl Shared {
    /// The background thread.
    fn run(&self) {
        while !self.is_stopped.load(Ordering::Relaxed) {
            let pause_ms = match self
                .checkpoint_if_due()
                .and_then(|()| self.collect_if_due())
            {
                Ok(true) => continue,
                Ok(false) => COLLECT_POLL_MS,
                Err(error) => {
                    tracing::warn!(%error, "cannot checkpoint or collect the segments");
                    self.report_damage(&error);
                    COLLECT_RETRY_MS
                }
            };
            thread::park_timeout(Duration::from_millis(pause_ms));
        }
    }

    /// Damage in another database must not get the intact state quarantined.
    fn report_damage(&self, error: &EngineError) {
        if let Some(handler) = &self.options.on_damage
            && error.is_corruption()
            && self.store.is_current()
        {
            handler.0(error);
        }
    }

    /// Fails if an earlier write did.
    fn check(&self) -> Result<(), EngineError> {
        self.failure.get().map_or(Ok(()), |it| Err(it.error()))
    }

    /// Makes all later writes fail if this one did.
    fn or_poison<T>(&self, written: Result<T, EngineError>) -> Result<T, EngineError> {
        written.inspect_err(|error| _ = self.failure.set(Failure::of(error)))
    }

    pub fn is_poisoned(&self) -> bool {
        self.failure.get().is_some()
    }

    fn list(&self) -> Arc<List> {
        Arc::clone(&self.state.read().list)
    }

    pub fn disk_bytes(&self) -> u64 {
        let files: u64 = self
            .state
            .read()
            .list
            .iter()
            .map(|it| it.file_bytes())
            .sum();
        files + self.store.disk_bytes()
    }

    pub fn retained_bytes(&self) -> u64 {
        self.state
            .read()
            .list
            .iter()
            .map(|it| it.live_bytes())
            .sum()
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let state = self.state.read();
        if key >= self.hot_keys_from {
            let changed = state.changes.get(key).or_else(|| state.taken.get(key));
            let changed = changed.cloned();
            drop(state);
            return changed.map_or_else(|| self.store.get(key), Ok);
        }
        let Some((at, entry)) = index::key_of(key).and_then(|key| state.list.find(key)) else {
            return Ok(None);
        };
        let file = Arc::clone(&state.list[at].file);
        drop(state);
        read::value(&file, entry).map(Some)
    }

    /// The size of a record's value, or `None` if `key` is not that of a live record.
    pub fn record_bytes(&self, key: &[u8]) -> Option<usize> {
        let (_, entry) = self.state.read().list.find(index::key_of(key)?)?;
        Some(entry.value_bytes as usize)
    }

    pub fn write(&self, batch: Batch) -> Result<(), EngineError> {
        let mut records = Vec::with_capacity(batch.changes.len());
        let mut hot = Vec::new();
        for (key, value) in batch.changes {
            if key >= self.hot_keys_from {
                hot.push((key, value));
            } else if let Some(key) = index::key_of(&key) {
                records.push((key, value));
            } else if value.is_some() {
                let message = format!("{key:?} is not a valid record key");
                return Err(io_error(io::Error::other(message)));
            }
        }
        // The last change of a key wins.
        records.reverse();
        records.sort_by_key(|(key, _)| *key);
        records.dedup_by_key(|(key, _)| *key);

        let mut appender = self.appender.lock();
        self.check()?;
        self.or_poison(self.append(&mut appender, &records))?;
        let (before, after) = self.publish(appender.as_ref(), &records, hot);
        let is_full = |it: &Appender| {
            it.bytes() >= self.options.segment_bytes || it.count() >= RECORDS_PER_SEGMENT_MAX
        };
        if appender.as_ref().is_some_and(is_full) {
            self.or_poison(self.seal(&mut appender))?;
        }
        if self.is_behind(CHECKPOINT_BACKLOG_FACTOR) {
            return self.checkpoint();
        }
        if (before / CHECKPOINT_SYNC_BYTES != after / CHECKPOINT_SYNC_BYTES || self.is_behind(1))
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
            if appender.as_ref().is_some_and(|it| !it.accepts(*key)) {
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

    /// Makes an appended batch visible. Returns the appended bytes before and after it.
    fn publish(
        &self,
        appender: Option<&Appender>,
        records: &[(Key, Option<Bytes>)],
        hot: Vec<(Bytes, Option<Bytes>)>,
    ) -> (u64, u64) {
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
        (before, state.appended_bytes)
    }

    /// Writes the footer of the unsealed segment, all of whose records are published.
    fn seal(&self, appender: &mut Option<Appender>) -> Result<(), EngineError> {
        let Some(appender) = appender.take() else {
            return Ok(());
        };
        let index = self.list().unsealed().map(|it| Arc::clone(&it.index));
        let footer = appender.seal(&index.expect("an appender has a segment"))?;
        Arc::make_mut(&mut self.state.write().list).seal(footer);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
