//! Reads what is left of a damaged fjall database.
//!
//! fjall stops at the first damage, and opening a database changes it. This reader uses the files
//! directly. Each block of a table and each batch of a journal has a checksum, so it takes the
//! intact ones, and the highest sequence number decides each key. What it skips becomes a [`Gap`]:
//! a range in which a key may be missing, outdated, or back after its deletion.

mod journal;
mod table;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::Path;

use bytes::Bytes;
use lsm_tree::merge::Merger;
use lsm_tree::{InternalValue, SeqNo};

use self::journal::{Change, Journals};
use self::table::Tables;
use super::journals::{JOURNAL, numbered};
use super::store::bytes_of;
use super::{batches, manifests};
use crate::engine::damage::Gap;
use crate::engine::interface::Pair;

// fjall numbers the keyspaces in the order of their creation. The first is its own list of them.
const CATALOG: u64 = 0;
const MAIN: u64 = 1;
const HOT: u64 = 2;

/// What to do with the journals' batches after a broken one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterBreak {
    /// Drop them, unless a table has a later change. The result is an earlier state without a gap.
    Drop,
    /// Use the intact ones.
    Keep,
}

/// See `FjallEngine::peek`.
pub(in crate::engine) fn peek(
    database: &Path,
    key: &[u8],
    suffices: &dyn Fn(&Bytes) -> bool,
) -> io::Result<Option<Bytes>> {
    let mut journals = numbered(database, JOURNAL)?;
    let mut newest = None;
    while newest.is_none()
        && let Some((_, journal)) = journals.pop()
    {
        newest = batches::scan_for(&journal, Some((HOT, key)))?.found;
    }
    if !newest.as_ref().is_some_and(|(_, value)| suffices(value)) {
        newest = newest.max(table::find(database, HOT, key)?);
    }
    Ok(newest.map(|(_, value)| value))
}

/// See `Remains::journaled_together`.
pub(in crate::engine) fn journaled_together(
    database: &Path,
    keys: [&[u8]; 2],
    count: usize,
) -> io::Result<VecDeque<(Bytes, Bytes)>> {
    let mut values = VecDeque::new();
    Journals::read(database, |batch| {
        let [first, second] = keys.map(|key| {
            let mut hot = batch.iter().filter(|change| change.keyspace == HOT);
            let change = hot.rfind(|change| change.item.key.user_key[..] == *key)?;
            Some(Bytes::copy_from_slice(&change.item.value))
        });
        values.extend(first.zip(second));
        if values.len() > count {
            values.pop_front();
        }
    })?;
    Ok(values)
}

/// The readable contents of a store.
pub(in crate::engine) struct SalvagedStore {
    main: Tables,
    hot: Tables,
    /// The latest journaled change of each key.
    journaled: BTreeMap<Bytes, InternalValue>,
    pub hot_keys_from: &'static [u8],
    /// Whether any file is damaged, even if nothing is lost.
    pub is_damaged: bool,
    /// Whether [`AfterBreak::Drop`] took effect.
    pub is_earlier_state: bool,
    pub gaps: Vec<Gap>,
}

impl SalvagedStore {
    /// Reads fjall's files in `database`, and changes none. Keeps the unflushed changes in memory.
    pub fn read(
        database: &Path,
        hot_keys_from: &'static [u8],
        after: AfterBreak,
    ) -> io::Result<Self> {
        let first_hot_key = Bytes::from_static(hot_keys_from);
        let main = Tables::survey(database, MAIN, &Bytes::new(), Some(&first_hot_key))?;
        let hot = Tables::survey(database, HOT, &first_hot_key, None)?;
        let mut journals = Journals::read(database, drop)?;
        let is_damaged = main.is_damaged
            || hot.is_damaged
            || !journals.breaks.is_empty()
            || journals.is_misnumbered
            || Tables::survey(database, CATALOG, &Bytes::new(), None)?.is_damaged
            || manifests::verify(database).is_err();

        // A broken batch loses nothing if both keyspaces have flushed it.
        let flushed_in_both = main.end.min(hot.end);
        journals
            .breaks
            .retain(|broken| broken.seqnos.end > flushed_in_both);
        let flushed_in_either = main.end.max(hot.end);
        let first_break = journals.breaks.first().map(|broken| broken.seqnos.start);
        let drop_from =
            first_break.filter(|seqno| after == AfterBreak::Drop && flushed_in_either <= *seqno);

        let mut gaps = [&main.gaps[..], &hot.gaps].concat();
        if drop_from.is_none() {
            // A broken batch may have changed any key.
            gaps.extend(journals.breaks.into_iter().map(|broken| Gap {
                cause: broken.cause,
                from: Bytes::new(),
                through: None,
            }));
        }

        let mut journaled = BTreeMap::new();
        let mut undo_records = BTreeMap::new();
        let mut replay = |Change { keyspace, item }| {
            if drop_from.is_some_and(|seqno| item.key.seqno >= seqno) {
                return;
            }
            let tables = if keyspace == MAIN { &main } else { &hot };
            let is_flushed = item.key.seqno < tables.end;
            let key = bytes_of(&item.key.user_key);
            if keyspace == MAIN && key >= hot_keys_from {
                // This is an undo record or its cancellation. See `Keyspaces::migrate_keys`.
                if is_flushed || item.is_tombstone() {
                    undo_records.remove(&key);
                } else {
                    undo_records.insert(key, item);
                }
            } else if !is_flushed || !tables.gaps.is_empty() {
                journaled.insert(key, item);
            }
        };
        Journals::read(database, |batch| batch.into_iter().for_each(&mut replay))?;
        // An undo record that is still in force overrides every other value of its key.
        for (key, mut item) in undo_records {
            item.key.seqno = SeqNo::MAX;
            journaled.insert(key, item);
        }
        Ok(Self {
            main,
            hot,
            journaled,
            hot_keys_from,
            is_damaged,
            is_earlier_state: drop_from.is_some(),
            gaps,
        })
    }

    /// Whether a damaged table may have had the latest change of `key`.
    pub fn is_doubtful(&self, key: &[u8]) -> bool {
        let mut gaps = self.main.gaps.iter().chain(&self.hot.gaps);
        !self.journaled.contains_key(key) && gaps.any(|gap| gap.touches(key))
    }

    /// The newest readable value of each key, in ascending order.
    pub fn pairs(&self) -> impl Iterator<Item = io::Result<Pair>> {
        type Items<'a> = Box<dyn Iterator<Item = lsm_tree::Result<InternalValue>> + 'a>;
        let mut sources: Vec<Items<'_>> = vec![Box::new(self.journaled.values().cloned().map(Ok))];
        // A hot key's tombstone in the main keyspace only cancels an undo record. It must not hide the
        // value in the hot keyspace.
        let cancels_undo_record = |item: &InternalValue| {
            item.is_tombstone() && item.key.user_key[..] >= *self.hot_keys_from
        };
        for items in self.main.items() {
            sources.push(Box::new(
                items.filter(move |item| !item.as_ref().is_ok_and(cancels_undo_record)),
            ));
        }
        for items in self.hot.items() {
            sources.push(Box::new(items));
        }
        let mut previous = None;
        Merger::new(sources).filter_map(move |item| {
            let InternalValue { key, value } = match item {
                Ok(item) => item,
                Err(error) => return Some(Err(io::Error::other(error))),
            };
            let is_newest = previous.replace(key.user_key.clone()).as_ref() != Some(&key.user_key);
            (is_newest && !key.is_tombstone())
                .then(|| Ok((bytes_of(&key.user_key), bytes_of(&value))))
        })
    }
}
