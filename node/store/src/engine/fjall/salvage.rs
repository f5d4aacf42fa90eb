//! Reads what is left of a damaged database, for `standby-node repair`.
//!
//! fjall stops at the first damage, and opening a database changes it. This reader uses the files
//! directly. Each block of a table and each batch of a journal has a checksum, so it takes the
//! intact ones, and the highest sequence number decides each key. What it skips becomes a [`Gap`]:
//! a range in which a key may be missing, outdated, or back after its deletion.

mod journal;
mod table;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use lsm_tree::merge::Merger;
use lsm_tree::{InternalValue, SeqNo};

use self::journal::Journals;
use self::table::Tables;
use super::database::has_segments;
use super::store::bytes_of;
use super::{FjallEngine, manifests, resync, sync_directories};
use crate::disk::sync_directory;
use crate::engine::Pair;
use crate::engine::segments::{LIST_KEY, Salvaged};

/// fjall's numbers for its list of keyspaces, and for the two that are created in this order.
const CATALOG: u64 = 0;
const MAIN: u64 = 1;
const HOT: u64 = 2;
/// The unit in which a disk fails to read.
const SECTOR_BYTES: usize = 4096;

/// A range of keys with unreadable changes.
#[derive(Clone, Debug)]
pub struct Gap {
    /// What is damaged.
    pub cause: String,
    /// The lowest key that may be affected.
    pub from: Bytes,
    /// The highest one, if it is known.
    pub through: Option<Bytes>,
}

impl Gap {
    /// Whether a key with this prefix may be affected.
    #[must_use]
    pub fn touches(&self, prefix: &[u8]) -> bool {
        (self.from <= prefix || self.from.starts_with(prefix))
            && self.through.as_ref().is_none_or(|it| *it >= prefix)
    }
}

/// What to do with the journals' batches after a broken one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterBreak {
    /// Drop them if no table has a later change. That leaves an earlier state without a gap.
    Drop,
    /// Use the intact ones.
    Keep,
}

/// The readable contents of an engine.
pub struct Remains {
    tables: [Tables; 2],
    /// The latest journaled change of each key.
    journaled: BTreeMap<Bytes, InternalValue>,
    /// `None` if the records are in the tables.
    segments: Option<Salvaged>,
    hot_keys_from: &'static [u8],
    /// Whether any file is damaged, even if nothing is lost.
    pub is_damaged: bool,
    /// Whether [`AfterBreak::Drop`] took effect.
    pub is_earlier_state: bool,
    /// What the files have lost.
    pub gaps: Vec<Gap>,
}

impl Remains {
    /// Reads all files of the engine in `dir`, and changes none. Keeps the journals in memory.
    pub fn read(dir: &Path, hot_keys_from: &'static [u8], after: AfterBreak) -> io::Result<Self> {
        let database = database(dir)?;
        let mut remains = Self::read_store(&database, hot_keys_from, after)?;
        let mut list = Vec::new();
        for pair in remains.stored_pairs() {
            let (key, value) = pair?;
            if key.starts_with(LIST_KEY) {
                list.push((key, value));
            } else if key > LIST_KEY {
                break;
            }
        }
        if list.is_empty() && !has_segments(&database) {
            return Ok(remains);
        }
        let doubt = Gap {
            cause: "the list of segments is damaged".to_owned(),
            from: Bytes::new(),
            through: Some(Bytes::from_static(hot_keys_from)),
        };
        let is_doubtful = remains.gaps.iter().any(|gap| gap.touches(LIST_KEY));
        let mut segments = Salvaged::read(&database, &list, (doubt, is_doubtful))?;
        // The dropped checkpoints may have collected that segment.
        if remains.is_earlier_state && segments.lacks_file {
            return Self::read(dir, hot_keys_from, AfterBreak::Keep);
        }
        remains.is_damaged |= segments.is_damaged;
        remains.gaps.append(&mut segments.gaps);
        remains.segments = Some(segments);
        Ok(remains)
    }

    /// Reads fjall's files.
    fn read_store(database: &Path, hot_from: &'static [u8], after: AfterBreak) -> io::Result<Self> {
        let hot_keys_from = Bytes::from_static(hot_from);
        let is_hot = |item: &InternalValue| item.key.user_key[..] >= hot_keys_from[..];
        let survey = |keyspace, keys| Tables::survey(database, keyspace, &keys);
        let main = survey(MAIN, (Bytes::new(), Some(hot_keys_from.clone())))?;
        let hot = survey(HOT, (hot_keys_from.clone(), None))?;
        let mut journals = Journals::read(database)?;
        let is_damaged = main.is_damaged
            || hot.is_damaged
            || !journals.breaks.is_empty()
            || survey(CATALOG, (Bytes::new(), None))?.is_damaged
            || manifests::verify(database).is_err();

        let mut gaps = [&main.gaps[..], &hot.gaps].concat();
        let flushed = main.end.min(hot.end);
        journals.breaks.retain(|it| it.seqnos.end > flushed);
        let cut = journals.breaks.first().map(|it| it.seqnos.start);
        let cut = cut.filter(|cut| after == AfterBreak::Drop && main.end.max(hot.end) <= *cut);
        if cut.is_none() {
            gaps.extend(journals.breaks.into_iter().map(|it| Gap {
                cause: it.cause,
                from: Bytes::new(),
                through: None,
            }));
        }

        let mut journaled = BTreeMap::new();
        let mut undo = BTreeMap::new();
        for (keyspace, item) in journals.items {
            let tables = if keyspace == MAIN { &main } else { &hot };
            let is_flushed = item.key.seqno < tables.end;
            let key = bytes_of(&item.key.user_key);
            if cut.is_some_and(|cut| item.key.seqno >= cut) {
                break;
            } else if keyspace == MAIN && is_hot(&item) {
                undo.insert(key, Some(item).filter(|_| !is_flushed));
            } else if !is_flushed || !tables.gaps.is_empty() {
                journaled.insert(key, item);
            }
        }
        // See `FjallOptions::undo_keys`.
        for (key, item) in undo {
            if let Some(mut item) = item.filter(|it| !it.is_tombstone()) {
                item.key.seqno = SeqNo::MAX;
                journaled.insert(key, item);
            }
        }
        Ok(Self {
            tables: [main, hot],
            journaled,
            segments: None,
            hot_keys_from: hot_from,
            is_damaged,
            is_earlier_state: cut.is_some(),
            gaps,
        })
    }

    /// Whether a damaged table may have had the latest change of `key`.
    #[must_use]
    pub fn is_doubtful(&self, key: &[u8]) -> bool {
        let mut gaps = self.tables.iter().flat_map(|it| &it.gaps);
        !self.journaled.contains_key(key) && gaps.any(|gap| gap.touches(key))
    }

    /// Whether the records were in segments.
    #[must_use]
    pub const fn has_segments(&self) -> bool {
        self.segments.is_some()
    }

    /// The newest readable value of each key, in ascending order.
    pub fn pairs(&self) -> impl Iterator<Item = io::Result<Pair>> {
        let is_listing = |pair: &io::Result<Pair>| {
            self.has_segments() && pair.as_ref().is_ok_and(|(key, _)| key < self.hot_keys_from)
        };
        let records = self.segments.iter().flat_map(Salvaged::pairs);
        records.chain(self.stored_pairs().filter(move |pair| !is_listing(pair)))
    }

    fn stored_pairs(&self) -> impl Iterator<Item = io::Result<Pair>> {
        type Items<'a> = Box<dyn Iterator<Item = lsm_tree::Result<InternalValue>> + 'a>;
        let mut sources: Vec<Items<'_>> = vec![Box::new(self.journaled.values().cloned().map(Ok))];
        // These only cancel undo records, and must not hide the hot keyspace's values.
        let is_misplaced = |item: &InternalValue| {
            item.is_tombstone() && item.key.user_key[..] >= *self.hot_keys_from
        };
        let [main, hot] = &self.tables;
        for items in main.items() {
            sources.push(Box::new(
                items.filter(move |it| !it.as_ref().is_ok_and(is_misplaced)),
            ));
        }
        for items in hot.items() {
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

impl FjallEngine {
    /// Atomically gives the engine in `dir` the contents of the one in `new`, after linking its
    /// files into the new directory `kept`. Neither engine may be open.
    pub fn replace_keeping(dir: &Path, new: &Path, kept: &Path) -> io::Result<()> {
        link_all(dir, kept)?;
        sync_directories(kept)?;
        sync_directory(&kept.join(".."))?;
        fs::rename(database(new)?, dir.join(resync::unused(dir)?.to_string()))?;
        sync_directory(dir)?;
        Self::destroy(new).map_err(io::Error::other)
    }
}

fn database(dir: &Path) -> io::Result<PathBuf> {
    let missing = || io::Error::other(format!("{} has no database", dir.display()));
    Ok(dir.join(resync::current(dir)?.ok_or_else(missing)?.to_string()))
}

fn link_all(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            link_all(&entry.path(), &target)?;
        } else {
            fs::hard_link(entry.path(), target)?;
        }
    }
    Ok(())
}

/// Reads up to `bytes` from `offset`. Unreadable sectors become zeros, which fail any checksum.
pub(in crate::engine) fn read_at(path: &Path, offset: u64, bytes: usize) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let left = file.metadata()?.len().saturating_sub(offset);
    let mut buffer = vec![0; bytes.min(usize::try_from(left).unwrap_or(usize::MAX))];
    if file.read_exact_at(&mut buffer, offset).is_ok() {
        return Ok(buffer);
    }
    let mut rest = &mut buffer[..];
    let mut offset = offset;
    while !rest.is_empty() {
        let within = usize::try_from(offset % SECTOR_BYTES as u64).expect("below a sector");
        let (sector, later) = rest.split_at_mut(rest.len().min(SECTOR_BYTES - within));
        match file.read_exact_at(sector, offset) {
            Err(error) if error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error()) => {
                sector.fill(0);
            }
            read => read?,
        }
        (offset, rest) = (offset + sector.len() as u64, later);
    }
    Ok(buffer)
}

/// A whole file, which is empty if it is missing.
pub(in crate::engine) fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    match read_at(path, 0, usize::MAX) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        read => read,
    }
}

#[cfg(test)]
mod tests;
