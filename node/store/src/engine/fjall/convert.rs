//! Converts a database from tables to segments while it is read and written.
//!
//! The copy is a new numbered directory, marked as incomplete like that of a [resync](super::resync).
//! It grows in rounds. Each takes a snapshot, repeats the changes since the last round to the keys that
//! are copied already, and copies the next keys. After it, the copy equals the snapshot up to the last
//! copied key. The final round blocks writes, makes the copy durable and removes the marker. Up to
//! then the tables get every write, so a crash or a failure loses only the copy.

use std::collections::BTreeMap;
use std::io;
use std::mem::take;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::database::{Database, TablesSnapshot};
use super::{FjallEngine, io_error, resync};
use crate::engine::{Batch, Engine as _, EngineError, EngineSnapshot as _, Reclaimed};
use crate::limits::{CONVERT_BATCH_BYTES, CONVERT_CHANGES_MAX, CONVERT_ROUND_BYTES};

/// Changed keys, and whether they exist.
type Changed = BTreeMap<Bytes, bool>;

#[derive(Default)]
pub(super) enum Conversion {
    #[default]
    None,
    /// Has the changes since the last round began.
    Running(Changed),
    /// It is unknown which of two equal databases a start would open, so neither may change.
    InDoubt(io::ErrorKind),
}

impl Conversion {
    /// Must precede the write of `batch`.
    pub fn note(&mut self, batch: &Batch) -> Result<(), EngineError> {
        match self {
            Self::None => {}
            Self::Running(changed) if changed.len() > CONVERT_CHANGES_MAX => self.cancel(),
            Self::Running(changed) => {
                let keys = batch.changes.iter();
                changed.extend(keys.map(|(key, value)| (key.clone(), value.is_some())));
            }
            Self::InDoubt(kind) => {
                let message = "the switch from tables to segments failed";
                return Err(io_error(io::Error::new(*kind, message)));
            }
        }
        Ok(())
    }

    pub fn cancel(&mut self) {
        if matches!(self, Self::Running(_)) {
            *self = Self::None;
        }
    }

    /// Begins a round. The caller holds the write lock.
    fn round(&mut self, old: &Database) -> Result<(TablesSnapshot, Changed), EngineError> {
        match self {
            Self::Running(changed) => {
                Ok((TablesSnapshot::of(Arc::clone(&old.store)), take(changed)))
            }
            _ => Err(interrupted()),
        }
    }
}

fn interrupted() -> EngineError {
    io_error(io::Error::other(
        "a resync or too many writes interrupted the conversion",
    ))
}

/// The new database.
struct Target {
    database: Database,
    /// The last key of the rounds so far.
    through: Option<Bytes>,
    batch: Batch,
    batch_bytes: usize,
}

impl Target {
    /// Copies about `bytes` beyond the changes. Returns whether that reached the end.
    fn round(
        &mut self,
        (snapshot, changed): (TablesSnapshot, Changed),
        mut bytes: usize,
    ) -> Result<bool, EngineError> {
        let through = self.through.clone();
        let is_copied = |(key, _): &(Bytes, bool)| through.as_ref().is_some_and(|it| key <= it);
        for (key, exists) in changed.into_iter().take_while(is_copied) {
            let value = if exists { snapshot.get(&key)? } else { None };
            self.add(key, value)?;
        }
        let from = through.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        for pair in snapshot.range(from, Bound::Unbounded) {
            let (key, value) = pair?;
            bytes = bytes.saturating_sub(key.len() + value.len());
            self.through = Some(key.clone());
            self.add(key, Some(value))?;
            if bytes == 0 {
                break;
            }
        }
        self.flush().map(|()| bytes > 0)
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

impl FjallEngine {
    pub(super) fn convert_current(&self) -> Result<Reclaimed, EngineError> {
        if !self.use_segments() {
            return Ok(Reclaimed::Done);
        }
        if let Some(shortfall) = self.store().check_free_space()? {
            return Ok(shortfall);
        }
        let (old, number) = {
            // A resync's number must stay the highest, and one that begins later cancels this.
            let resync = self.resync.lock();
            let old = self.database();
            if old.segments.is_some() {
                return Ok(Reclaimed::Done);
            }
            if resync.is_some() || old.store.is_removed() {
                return Err(interrupted());
            }
            let number = resync::mark_unused(&self.dir).map_err(io_error)?;
            let mut conversion = self.conversion.lock();
            conversion.note(&Batch::default())?;
            *conversion = Conversion::Running(Changed::new());
            (old, number)
        };
        let dir = self.dir.join(number.to_string());
        let created = Database::create_with_segments(&dir, &self.options);
        let created = created.inspect_err(|_| _ = Self::destroy(&dir));
        let converted = created.and_then(|new| self.copy_and_switch(&old, new, number));
        self.conversion.lock().cancel();
        converted
    }

    fn copy_and_switch(
        &self,
        old: &Database,
        database: Database,
        number: u64,
    ) -> Result<Reclaimed, EngineError> {
        database.store.remove_when_unused(true);
        let mut copy = Target {
            database,
            through: None,
            batch: Batch::default(),
            batch_bytes: 0,
        };
        let round = || self.conversion.lock().round(old);
        while !copy.round(round()?, CONVERT_ROUND_BYTES)? {
            if old.store.spare_bytes()? == 0 {
                return Ok(Reclaimed::InsufficientSpace {
                    needed_bytes: old.disk_bytes(),
                    free_bytes: copy.database.disk_bytes(),
                });
            }
        }
        // These leave little for the final round.
        copy.database.persist()?;
        copy.round(round()?, usize::MAX)?;

        let mut conversion = self.conversion.lock();
        copy.round(conversion.round(old)?, usize::MAX)?;
        copy.database.persist()?;
        copy.database.store.remove_when_unused(false);
        if let Err(error) = resync::remove_marker(&self.dir, number) {
            *conversion = Conversion::InDoubt(error.kind());
            return Err(io_error(error));
        }
        *conversion = Conversion::None;
        self.replace(copy.database);
        Ok(Reclaimed::Done)
    }
}
