//! Converts a database from tables to segments while it is read and written.
//!
//! The copy is a new database in the engine's [directory], marked as incomplete. It grows in rounds.
//! Each round takes a snapshot, brings the keys that are already copied up to date with it, and
//! copies the next keys. After a round, the copy equals the snapshot up to the last copied key. The
//! final round blocks writes, makes the copy durable and removes the marker. Until then the tables
//! get every write, so a crash or a failure loses only the copy.

use std::collections::BTreeMap;
use std::io;
use std::mem::take;
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::database::Database;
use super::error::{EngineError, io_error};
use super::fjall::StoreSnapshot;
use super::interface::{Batch, EngineSnapshot as _, Reclaimed};
use super::options::FjallOptions;
use super::{directory, tables};
use crate::limits::{CONVERT_BATCH_BYTES, CONVERT_CHANGES_MAX, CONVERT_ROUND_BYTES};

/// The keys that have changed, each with whether it still exists.
type Changed = BTreeMap<Bytes, bool>;

/// What the engine's writes need to know about a conversion.
#[derive(Default)]
pub(super) enum Conversion {
    #[default]
    None,
    /// A conversion is running. These keys have changed since its last round began.
    Running(Changed),
    /// Removing the marker failed. A restart might open either of the two equal databases, so neither
    /// may change.
    InDoubt(io::ErrorKind),
}

impl Conversion {
    pub fn begin(&mut self) -> Result<(), EngineError> {
        self.check_not_in_doubt()?;
        *self = Self::Running(Changed::new());
        Ok(())
    }

    /// Records the keys of `batch`. Call this before writing the batch.
    pub fn record(&mut self, batch: &Batch) -> Result<(), EngineError> {
        self.check_not_in_doubt()?;
        match self {
            Self::Running(changed) if changed.len() > CONVERT_CHANGES_MAX => self.cancel(),
            Self::Running(changed) => {
                for (key, value) in &batch.changes {
                    changed.insert(key.clone(), value.is_some());
                }
            }
            Self::None | Self::InDoubt(_) => {}
        }
        Ok(())
    }

    pub fn cancel(&mut self) {
        if matches!(self, Self::Running(_)) {
            *self = Self::None;
        }
    }

    fn check_not_in_doubt(&self) -> Result<(), EngineError> {
        if let Self::InDoubt(kind) = self {
            let message = "the switch from tables to segments failed";
            return Err(io_error(io::Error::new(*kind, message)));
        }
        Ok(())
    }

    /// Writes are blocked while `self` is borrowed, so the snapshot has exactly the recorded changes.
    fn begin_round(&mut self, old: &Database) -> Result<Round, EngineError> {
        match self {
            Self::Running(changed) => Ok(Round {
                snapshot: StoreSnapshot::of(Arc::clone(&old.store)),
                changed: take(changed),
            }),
            _ => Err(interrupted()),
        }
    }
}

pub(super) fn interrupted() -> EngineError {
    io_error(io::Error::other(
        "a resync or too many writes interrupted the conversion",
    ))
}

/// The input of one round.
struct Round {
    snapshot: StoreSnapshot,
    /// The keys that changed between the previous round's snapshot and this one.
    changed: Changed,
}

/// The new database, and how far it is filled.
struct Target {
    database: Database,
    /// The last key that the rounds so far have copied.
    copied_through: Option<Bytes>,
    batch: Batch,
    batch_bytes: usize,
}

impl Target {
    /// Repeats the round's changes to the keys that are already copied, and then copies about
    /// `budget_bytes` of new pairs. Returns whether that reached the end of the snapshot.
    fn copy(&mut self, round: Round, mut budget_bytes: usize) -> Result<bool, EngineError> {
        let Round { snapshot, changed } = round;
        let through = self.copied_through.clone();
        for (key, exists) in changed {
            if through.as_ref().is_none_or(|last| key > *last) {
                break;
            }
            let value = if exists { snapshot.get(&key)? } else { None };
            self.add(key, value)?;
        }
        let from = through.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        for pair in snapshot.range(from, Bound::Unbounded) {
            let (key, value) = pair?;
            budget_bytes = budget_bytes.saturating_sub(key.len() + value.len());
            self.copied_through = Some(key.clone());
            self.add(key, Some(value))?;
            if budget_bytes == 0 {
                break;
            }
        }
        self.flush()?;
        Ok(budget_bytes > 0)
    }

    fn add(&mut self, key: Bytes, value: Option<Bytes>) -> Result<(), EngineError> {
        self.batch_bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
        self.batch.changes.push((key, value));
        if self.batch_bytes >= CONVERT_BATCH_BYTES {
            return self.flush();
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), EngineError> {
        self.batch_bytes = 0;
        self.database.write(take(&mut self.batch))
    }
}

/// A conversion that has [begun](Conversion::begin).
pub(super) struct Converter<'a> {
    /// The engine's directory.
    pub dir: &'a Path,
    /// The number of the new database. Its marker exists already.
    pub number: u64,
    pub options: &'a FjallOptions,
    pub old: &'a Database,
    /// Locking this blocks the engine's writes.
    pub conversion: &'a Mutex<Conversion>,
}

impl Converter<'_> {
    /// Copies the old database. Once the copy is the one that a restart would open, passes it to
    /// `switch`, with writes still blocked.
    pub fn run(&self, switch: impl FnOnce(Database)) -> Result<Reclaimed, EngineError> {
        let path = directory::database_path(self.dir, self.number);
        let database = Database::create_with_segments(&path, self.options)
            .inspect_err(|_| _ = directory::remove(&path))?;
        database.store.remove_when_unused(true);
        let mut target = Target {
            database,
            copied_through: None,
            batch: Batch::default(),
            batch_bytes: 0,
        };
        let next_round = || self.conversion.lock().begin_round(self.old);
        while !target.copy(next_round()?, CONVERT_ROUND_BYTES)? {
            if tables::spare_bytes(&self.old.store)? == 0 {
                return Ok(Reclaimed::InsufficientSpace {
                    needed_bytes: self.old.disk_bytes(),
                    free_bytes: target.database.disk_bytes(),
                });
            }
        }
        // Syncing and catching up now keeps the final round short.
        target.database.persist()?;
        target.copy(next_round()?, usize::MAX)?;

        let mut conversion = self.conversion.lock();
        target.copy(conversion.begin_round(self.old)?, usize::MAX)?;
        target.database.persist()?;
        target.database.store.remove_when_unused(false);
        if let Err(error) = directory::remove_marker(self.dir, self.number) {
            *conversion = Conversion::InDoubt(error.kind());
            return Err(io_error(error));
        }
        *conversion = Conversion::None;
        switch(target.database);
        Ok(Reclaimed::Done)
    }
}
