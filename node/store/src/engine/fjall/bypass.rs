//! Lets bulk writes bypass fjall's journal, which would only repeat the write-ahead log.
//!
//! A batch that puts main keys and overwrites [position keys](super::FjallOptions::position_keys)
//! goes to the memtables alone. It becomes durable with the main memtable's flush. The position keys
//! are in another keyspace and must change at the same instant, so before that flush the journal
//! gets their new values, and an undo record: their old values, misplaced in the main keyspace.
//!
//! fjall replays a journaled change only if no SST file of its keyspace has a later one. So a crash
//! before the flush replays the undo record, and opening moves the old values over the new ones,
//! like any misplaced key. A crash after the flush skips it. Version 0.1.0 recovers in the same way.

use std::thread::sleep;
use std::time::Duration;

use fjall::{AbstractTree, Database, Keyspace, OwnedWriteBatch, PersistMode, SeqNo, Slice};

use super::active_journal::ActiveJournal;
use super::store::Keyspaces;
use crate::engine::Batch;
use crate::limits::ENGINE_BYPASS_POLL_MS;

/// A database, its keyspaces and its journal.
pub(super) type Target<'a> = (&'a Database, &'a Keyspaces, &'a ActiveJournal);

/// Position keys with their values.
type Positions = Vec<(&'static [u8], Slice)>;

/// The changes that are in the active memtables only.
struct Unjournaled {
    /// The sequence number of the first one.
    since: SeqNo,
    /// The changed position keys, with their values before `since`.
    old_positions: Positions,
    /// The latest put of a main key.
    last_put: (Slice, Slice),
    bytes: u64,
}

/// Whether the journal has undo records that are not canceled. fjall would replay them if a merge
/// dropped all later changes, so they are canceled no later than the next deletion.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UndoRecords {
    None,
    /// An earlier process may have left some.
    Unknown,
    Written,
}

/// Tracks the changes that the journal lacks. The caller holds the write lock.
pub(super) struct Bypass {
    position_keys: &'static [&'static [u8]],
    unjournaled: Option<Unjournaled>,
    /// Whether a sealed memtable may hold changes that the journal lacks.
    is_flushing: bool,
    undo_records: UndoRecords,
    /// The latest undo record. No crash goes back further.
    durable: Positions,
}

impl Bypass {
    pub const fn new(position_keys: &'static [&'static [u8]]) -> Self {
        Self {
            position_keys,
            unjournaled: None,
            is_flushing: false,
            undo_records: UndoRecords::Unknown,
            durable: Vec::new(),
        }
    }

    /// Size of the changes that are in the active memtables only.
    pub fn bytes(&self) -> u64 {
        self.unjournaled.as_ref().map_or(0, |it| it.bytes)
    }

    pub fn durable_position(&self, key: &[u8]) -> Option<&Slice> {
        let found = self.durable.iter().find(|(it, _)| *it == key);
        found.map(|(_, value)| value)
    }

    /// Whether the batch has only changes that an undo record can take back.
    pub fn allows(&self, keyspaces: &Keyspaces, batch: &Batch) -> bool {
        let mut keys = batch.changes.iter().map(|(key, _)| &key[..]);
        !self.position_keys.is_empty()
            && batch.changes.iter().all(|(_, value)| value.is_some())
            && keys.all(|key| !keyspaces.is_hot(key) || self.position_keys.contains(&key))
    }

    /// Writes an allowed batch of `bytes` to the memtables. Does nothing and returns `false` if it
    /// creates a position key, or if no put of a main key would get flushed with it.
    pub fn write(&mut self, target: Target<'_>, batch: &Batch, bytes: u64) -> fjall::Result<bool> {
        let (database, keyspaces, _) = target;
        let known = self.unjournaled.as_ref();
        let known = known.map_or(&[][..], |it| &it.old_positions);
        let mut old_positions = Vec::new();
        for &key in self.position_keys {
            let is_changed = || batch.changes.iter().rev().any(|(it, _)| it == key);
            if !known.iter().any(|(it, _)| *it == key) && is_changed() {
                let Some(old) = keyspaces.hot.get(key)? else {
                    return Ok(false);
                };
                old_positions.push((key, old));
            }
        }
        let has_main_put = || batch.changes.iter().any(|(key, _)| !keyspaces.is_hot(key));
        if self.unjournaled.is_none() && !has_main_put() {
            return Ok(false);
        }
        let seqno = database.supervisor.seqno.next();
        let unjournaled = self.unjournaled.get_or_insert_with(|| Unjournaled {
            since: seqno,
            old_positions: Vec::new(),
            last_put: (Slice::empty(), Slice::empty()),
            bytes: 0,
        });
        unjournaled.old_positions.append(&mut old_positions);
        unjournaled.bytes += bytes;
        // A second put of a key with the same sequence number replaces the first.
        for (key, value) in &batch.changes {
            let value = value.as_deref().expect("an allowed batch has only puts");
            let (key, value) = (Slice::from(&key[..]), Slice::from(value));
            if keyspaces.is_hot(&key) {
                keyspaces.hot.tree.insert(key, value, seqno);
            } else {
                unjournaled.last_put = (key.clone(), value.clone());
                keyspaces.main.tree.insert(key, value, seqno);
            }
        }
        database.supervisor.snapshot_tracker.publish(seqno);
        Ok(true)
    }

    /// Ties the unjournaled changes to the next flush. The caller must then seal the memtables.
    pub fn prepare_flush(&mut self, target: Target<'_>) -> fjall::Result<()> {
        let (database, Keyspaces { main, hot, .. }, journal) = target;
        if self.unjournaled.is_none() {
            return Ok(());
        }
        self.await_flush(target)?;
        let unjournaled = self.unjournaled.as_ref().expect("it was checked above");
        let mut batch = database.batch();
        for (key, old) in &unjournaled.old_positions {
            let new = hot.get(key)?.expect("a bypassing batch deletes nothing");
            batch.insert(hot, *key, new);
            batch.insert(main, *key, old.clone());
            self.undo_records = UndoRecords::Written;
        }
        commit_with_misplaced_keys(target, batch)?;
        journal.sync(database)?;
        self.durable.clone_from(&unjournaled.old_positions);
        // Repeat a put, so that the flushed file has a change that is later than the undo record.
        let (key, value) = unjournaled.last_put.clone();
        let seqno = database.supervisor.seqno.next();
        main.tree.insert(key, value, seqno);
        database.supervisor.snapshot_tracker.publish(seqno);
        (self.unjournaled, self.is_flushing) = (None, true);
        Ok(())
    }

    /// Makes every earlier change either flushed or journaled, which must precede any other write
    /// to the journal. `deletes` says whether that write deletes a main key.
    pub fn catch_up(&mut self, target: Target<'_>, deletes: bool) -> fjall::Result<()> {
        let (database, Keyspaces { main, hot, .. }, _) = target;
        self.await_flush(target)?;
        let cancels = self.undo_records == UndoRecords::Written
            || (self.undo_records == UndoRecords::Unknown && deletes);
        if self.unjournaled.is_none() && !cancels {
            return Ok(());
        }
        let mut batch = database.batch();
        if let Some(Unjournaled { since, .. }) = self.unjournaled {
            add_puts(&mut batch, main, since);
            add_puts(&mut batch, hot, since);
        }
        if cancels {
            for &key in self.position_keys {
                batch.remove(main, key);
            }
        }
        commit_with_misplaced_keys(target, batch)?;
        self.unjournaled = None;
        if cancels {
            self.undo_records = UndoRecords::None;
        }
        Ok(())
    }

    /// Waits for the flush of the changes that bypassed the journal. The `persist` call reports a
    /// failed flush.
    fn await_flush(&mut self, (database, keyspaces, _): Target<'_>) -> fjall::Result<()> {
        while self.is_flushing && keyspaces.main.sealed_memtable_count() > 0 {
            database.persist(PersistMode::Buffer)?;
            sleep(Duration::from_millis(ENGINE_BYPASS_POLL_MS));
        }
        self.is_flushing = false;
        Ok(())
    }
}

/// Adds the latest value of each key that was put into the active memtable from `since` on.
fn add_puts(batch: &mut OwnedWriteBatch, keyspace: &Keyspace, since: SeqNo) {
    let mut previous = None;
    // A key's latest version comes first.
    for item in keyspace.tree.active_memtable().iter() {
        if item.key.seqno >= since && previous.as_ref() != Some(&item.key.user_key) {
            previous = Some(item.key.user_key.clone());
            batch.insert(keyspace, item.key.user_key, item.value);
        }
    }
}

/// Commits a batch, and takes its misplaced keys out of the main memtable again. They belong in the
/// journal only: a file that had them would overlap all later ones.
fn commit_with_misplaced_keys(target: Target<'_>, batch: OwnedWriteBatch) -> fjall::Result<()> {
    let (database, keyspaces, journal) = target;
    let since = database.seqno();
    journal.commit(database, batch)?;
    let memtable = keyspaces.main.tree.active_memtable();
    let misplaced = memtable.items.iter().rev();
    let misplaced = misplaced.take_while(|entry| keyspaces.is_hot(&entry.key().user_key));
    let added: Vec<_> = misplaced.filter(|it| it.key().seqno >= since).collect();
    for entry in added {
        entry.remove();
    }
    Ok(())
}

#[cfg(test)]
mod tests;
