//! Reads what is left of damaged segments, for `standby-node repair`.
//!
//! Each record has its key, its size and a checksum, so it is found without the footer. The list says
//! which records are dead, by their ordinals. Those are known before the first damage in a segment and
//! after the last, and between those from an intact footer. If the list itself is in doubt, every file
//! counts, and deleted records may be back.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::file::{DIRECTORY, ids_in, path_of};
use super::format::{self, LIST_KEY, Listed};
use super::index::{Entry, Index, Key, key_bytes};
use crate::engine::fjall::{read_at, read_file};
use crate::engine::{Gap, Pair};

/// After damage, a key must match its neighbors above this bit. That spares most checksums.
const NEIGHBOR_SHIFT: u32 = 88;

/// The readable records of a database of segments.
pub(in crate::engine) struct Salvaged {
    dir: PathBuf,
    /// With their segments' numbers, in ascending order.
    records: Vec<(Entry, u64)>,
    pub gaps: Vec<Gap>,
    /// Whether any file is damaged, even if nothing is lost.
    pub is_damaged: bool,
    /// Whether a listed segment does not exist.
    pub lacks_file: bool,
}

impl Salvaged {
    /// Reads the segments in `database`, given the readable pairs of their list. `doubt` is the gap
    /// to report if the list is incomplete, and whether that is known already.
    pub fn read(database: &Path, list: &[Pair], doubt: (Gap, bool)) -> io::Result<Self> {
        let header = list.iter().find(|(key, _)| key == LIST_KEY);
        header.map_or(Ok(()), |(_, it)| format::check_version(it))?;
        let listed = list.iter().filter_map(|(key, it)| Listed::decode(key, it));
        let listed: BTreeMap<u64, Listed> = listed.collect();
        let is_doubtful =
            doubt.1 || header.is_none_or(|(_, it)| *it != format::list_header(listed.len()));
        let dir = database.join(DIRECTORY);
        let found = match ids_in(&dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            found => Some(BTreeSet::from_iter(found?)),
        };
        let mut salvaged = Self {
            dir,
            records: Vec::new(),
            gaps: Vec::from_iter(is_doubtful.then_some(doubt.0)),
            is_damaged: is_doubtful || found.is_none(),
            lacks_file: false,
        };
        let found = found.unwrap_or_default();
        for (id, listed) in &listed {
            salvaged.lacks_file |= !found.contains(id);
            salvaged.read_listed(*id, listed, is_doubtful)?;
        }
        for id in found
            .iter()
            .filter(|id| is_doubtful && !listed.contains_key(id))
        {
            let bytes = read_file(&path_of(&salvaged.dir, *id))?;
            let records = intact_records(*id, &bytes, None).into_iter();
            salvaged.records.extend(records.map(|it| (it, *id)));
        }
        // A collection leaves two copies for a while.
        salvaged.records.sort_by_key(|(entry, _)| entry.key);
        salvaged.records.dedup_by_key(|(entry, _)| entry.key);
        Ok(salvaged)
    }

    /// With `may_be_outdated`, this also takes the records beyond the listed length.
    fn read_listed(&mut self, id: u64, listed: &Listed, may_be_outdated: bool) -> io::Result<()> {
        let path = path_of(&self.dir, id);
        let bytes = read_file(&path)?;
        let mut records = intact_records(id, &bytes, Some(listed.first));
        let later =
            records.split_off(records.partition_point(|it| it.end() <= listed.records_bytes));
        let footer = listed.footer.iter();
        let blocks = footer.flat_map(|it| it.blocks(listed.records_bytes));
        let blocks = blocks.map(|(offset, size)| {
            let block = bytes.get(usize::try_from(offset).ok()?..)?.get(..size)?;
            format::verify_block((id, offset), block)
        });
        let blocks: Vec<_> = blocks.collect();
        self.is_damaged |= blocks.contains(&None);

        let mut start = 0;
        let mut end = listed.records_bytes;
        let follows = |it: &&Entry| std::mem::replace(&mut start, it.end()) == it.offset;
        let before = records.iter().take_while(follows).count();
        let precedes = |it: &&Entry| std::mem::replace(&mut end, it.offset) == it.end();
        let after = records[before..].iter().rev().take_while(precedes).count();
        let (before, rest) = records.split_at(before);
        let (between, after) = rest.split_at(rest.len() - after);
        let count = |part: &[Entry]| u32::try_from(part.len()).unwrap_or(u32::MAX);
        let unknown = count(before)..listed.count.saturating_sub(count(after));
        self.is_damaged |= !unknown.is_empty();

        let known = before
            .iter()
            .zip(0..)
            .chain(after.iter().zip(unknown.end..));
        let live = known.filter(|(_, ordinal)| !listed.dead.has(*ordinal));
        self.records.extend(live.map(|(it, _)| (*it, id)));
        if unknown.clone().any(|ordinal| !listed.dead.has(ordinal)) {
            let index = blocks.first().and_then(|it| Index::decode((*it)?));
            let ordinal = |key| Some(index.as_ref()?.find(key)?.ordinal);
            let may_live = |it: &&Entry| ordinal(it.key).is_none_or(|it| !listed.dead.has(it));
            let between = between.iter().filter(may_live);
            self.records.extend(between.map(|it| (*it, id)));
            let key = |key| Bytes::copy_from_slice(&key_bytes(key));
            self.gaps.push(Gap {
                cause: format!("{} is damaged or missing", path.display()),
                from: key(before.last().map_or(listed.first, |it| it.key + 1)),
                through: Some(key(after.first().map_or(listed.last, |it| it.key - 1))),
            });
        }
        if may_be_outdated {
            self.records.extend(later.into_iter().map(|it| (it, id)));
        }
        Ok(())
    }

    pub fn pairs(&self) -> impl Iterator<Item = io::Result<Pair>> {
        self.records.iter().map(|&(entry, id)| {
            let path = path_of(&self.dir, id);
            let bytes = read_at(&path, entry.offset, entry.bytes())?;
            let Some((key, value)) = format::record((id, entry.offset), &bytes) else {
                let problem =
                    "returns different data for each read; copy the volume to another disk";
                return Err(io::Error::other(format!("{} {problem}", path.display())));
            };
            Ok((
                Bytes::copy_from_slice(&key_bytes(key)),
                Bytes::copy_from_slice(value),
            ))
        })
    }
}

/// Finds the intact records in a segment's bytes. Their ordinals are not set.
fn intact_records(id: u64, bytes: &[u8], mut neighbor: Option<Key>) -> Vec<Entry> {
    let mut records = Vec::<Entry>::new();
    let mut at = 0;
    while let Some((key, value_bytes)) = format::header(&bytes[at..]) {
        let offset = at as u64;
        let is_plausible = records.last().map_or(0, |it| it.end()) == offset
            || neighbor.is_none_or(|it| it >> NEIGHBOR_SHIFT == key >> NEIGHBOR_SHIFT);
        let ascends = records.last().is_none_or(|it| it.key < key);
        if is_plausible && ascends && format::record((id, offset), &bytes[at..]).is_some() {
            let entry = Entry {
                key,
                offset,
                ordinal: 0,
                value_bytes,
            };
            records.push(entry);
            (at, neighbor) = (at + entry.bytes(), Some(key));
        } else {
            at += 1;
        }
    }
    records
}
