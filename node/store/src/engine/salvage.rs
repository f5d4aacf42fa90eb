//! Salvages a damaged engine of either layout, for `standby-node repair`.
//!
//! The store is read first, because it holds the list of segments. Whatever cannot be read becomes
//! a [`Gap`].

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::damage::Gap;
use super::database::has_segments;
use super::directory;
use super::fjall::{AfterBreak, SalvagedStore, journaled_together};
use super::interface::Pair;
use super::segments::{LIST_KEY, SalvagedSegments};

/// The readable contents of an engine.
pub struct Remains {
    database: PathBuf,
    store: SalvagedStore,
    /// `None` if the records are in the store's tables.
    segments: Option<SalvagedSegments>,
    /// Whether any file is damaged, even if nothing is lost.
    pub is_damaged: bool,
    /// Whether [`AfterBreak::Drop`] took effect.
    pub is_earlier_state: bool,
    /// What the files have lost.
    pub gaps: Vec<Gap>,
}

impl Remains {
    /// Reads all files of the engine in `dir`, and changes none.
    pub fn read(dir: &Path, hot_keys_from: &'static [u8], after: AfterBreak) -> io::Result<Self> {
        Self::read_with(dir, hot_keys_from, after, None)
    }

    /// Like [`Remains::read`], but takes the store to be older than the segments, as in a copy of a
    /// running node. The result includes the records that it does not list.
    pub fn read_outdated(dir: &Path, hot_keys_from: &'static [u8]) -> io::Result<Self> {
        let gap = Gap {
            cause: format!("the files in {} are from different moments", dir.display()),
            from: Bytes::new(),
            through: None,
        };
        Self::read_with(dir, hot_keys_from, AfterBreak::Keep, Some(gap))
    }

    /// Whether the engine in `dir` has the hot `key`, and no damage may have taken a later value of it.
    pub fn has_latest(dir: &Path, hot_keys_from: &'static [u8], key: &[u8]) -> io::Result<bool> {
        let Ok(Some(database)) = directory::current(dir) else {
            return Ok(false);
        };
        let store = SalvagedStore::read(&database, hot_keys_from, AfterBreak::Keep)?;
        let is_key = |pair: io::Result<Pair>| pair.is_ok_and(|(found, _)| found == key);
        Ok(!store.gaps.iter().any(|gap| gap.touches(key)) && store.pairs().any(is_key))
    }

    fn read_with(
        dir: &Path,
        hot_keys_from: &'static [u8],
        after: AfterBreak,
        known_gap: Option<Gap>,
    ) -> io::Result<Self> {
        let database = directory::require_current(dir)?;
        let mut store = SalvagedStore::read(&database, hot_keys_from, after)?;
        store.gaps.extend(known_gap);
        let list = list_of_segments(&store)?;
        let mut remains = Self {
            is_damaged: store.is_damaged,
            is_earlier_state: store.is_earlier_state,
            gaps: std::mem::take(&mut store.gaps),
            database: database.clone(),
            store,
            segments: None,
        };
        if list.is_empty() && !has_segments(&database) {
            return Ok(remains);
        }
        let list_has_gap = remains.gaps.iter().any(|gap| gap.touches(LIST_KEY));
        let mut segments = SalvagedSegments::read(&database, &list, list_has_gap, hot_keys_from)?;
        // One of the dropped checkpoints may have collected the missing segment. Its records are then
        // in a segment that only the later checkpoints list.
        if remains.is_earlier_state && segments.lacks_file {
            return Self::read(dir, hot_keys_from, AfterBreak::Keep);
        }
        remains.is_damaged |= segments.is_damaged;
        remains.gaps.append(&mut segments.gaps);
        remains.segments = Some(segments);
        Ok(remains)
    }

    /// The values of two hot keys in the last `count` intact batches of the journals that have both,
    /// oldest first.
    pub fn journaled_together(
        &self,
        keys: [&[u8]; 2],
        count: usize,
    ) -> io::Result<VecDeque<(Bytes, Bytes)>> {
        journaled_together(&self.database, keys, count)
    }

    /// Whether a damaged table may have had the latest change of `key`.
    #[must_use]
    pub fn is_doubtful(&self, key: &[u8]) -> bool {
        self.store.is_doubtful(key)
    }

    /// The files with records that opening the engine would discard, each with the offset of the first.
    #[must_use]
    pub fn into_leftovers(self) -> Vec<(PathBuf, u64)> {
        self.segments
            .map_or(Vec::new(), |segments| segments.leftovers)
    }

    /// The newest readable value of each key, in ascending order.
    pub fn pairs(&self) -> impl Iterator<Item = io::Result<Pair>> {
        // With segments, everything in the store below the hot keys belongs to their list.
        let is_part_of_list = |pair: &io::Result<Pair>| {
            self.segments.is_some()
                && pair
                    .as_ref()
                    .is_ok_and(|(key, _)| key < self.store.hot_keys_from)
        };
        let records = self.segments.iter().flat_map(SalvagedSegments::pairs);
        records.chain(
            self.store
                .pairs()
                .filter(move |pair| !is_part_of_list(pair)),
        )
    }
}

/// The readable pairs of the list of segments. There are none if the records are in tables.
fn list_of_segments(store: &SalvagedStore) -> io::Result<Vec<Pair>> {
    let mut list = Vec::new();
    for pair in store.pairs() {
        let (key, value) = pair?;
        if key.starts_with(LIST_KEY) {
            list.push((key, value));
        } else if key > LIST_KEY {
            break;
        }
    }
    Ok(list)
}

#[cfg(test)]
mod tests;
