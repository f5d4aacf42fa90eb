//! Reads what is left of damaged segments.
//!
//! Each record has its key, its size and a checksum, so it can be found without the footer. The list
//! says which records are dead, but by their ordinals. Before the first damage in a segment, ordinals
//! can be counted from its start, and after the last damage from its end. In between, only an intact
//! footer gives them. If the list itself is in doubt, every file is read, and deleted records may come
//! back.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::file::{DIRECTORY, ids_in, path_of};
use super::format::{self, LIST_KEY, Listed, put_varint, take_varint};
use super::index::{Entry, Index};
use super::key::{Key, key_bytes};
use crate::engine::damage::{Gap, read_at, read_file};
use crate::engine::interface::Pair;

/// The search for a record after damage only considers keys that equal the previous key above this
/// bit. That avoids computing a checksum at nearly every offset.
const NEIGHBOR_SHIFT: u32 = 88;

/// An intact record.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Record {
    key: Key,
    segment_id: u64,
    offset: u64,
    bytes: usize,
}

/// Some records of one segment, in ascending order. They are delta-encoded at about eight bytes each,
/// because a node holds an old version in less memory than a [`Record`] takes.
struct Run {
    segment_id: u64,
    encoded: Box<[u8]>,
}

impl Run {
    fn of<'a>(segment_id: u64, entries: impl IntoIterator<Item = &'a Entry>) -> Self {
        let mut encoded = Vec::new();
        let (mut key, mut end) = (0, 0);
        for entry in entries {
            put_varint(&mut encoded, entry.key - key);
            put_varint(&mut encoded, (entry.offset - end).into());
            put_varint(&mut encoded, entry.bytes() as u128);
            (key, end) = (entry.key, entry.end());
        }
        let encoded = encoded.into();
        Self {
            segment_id,
            encoded,
        }
    }

    fn records(&self) -> impl Iterator<Item = Record> {
        let mut rest = &self.encoded[..];
        let mut last = Record::default();
        std::iter::from_fn(move || {
            let end = last.offset + last.bytes as u64;
            last = Record {
                key: last.key + take_varint(&mut rest)?,
                segment_id: self.segment_id,
                offset: end + u64::try_from(take_varint(&mut rest)?).ok()?,
                bytes: take_varint(&mut rest)?.try_into().ok()?,
            };
            Some(last)
        })
    }
}

/// The readable records of a database of segments.
pub(in crate::engine) struct SalvagedSegments {
    dir: PathBuf,
    /// The records that may be live.
    runs: Vec<Run>,
    /// The files that have more than the list says, each with the offset at which that begins.
    pub leftovers: Vec<(PathBuf, u64)>,
    pub gaps: Vec<Gap>,
    /// Whether any file is damaged, even if nothing is lost.
    pub is_damaged: bool,
    /// Whether a listed segment does not exist.
    pub lacks_file: bool,
}

impl SalvagedSegments {
    /// Reads the segments in `database`, given the readable pairs of their `list`. `list_has_gap` says
    /// that the store may have lost changes to the list.
    pub fn read(
        database: &Path,
        list: &[Pair],
        list_has_gap: bool,
        hot_keys_from: &'static [u8],
    ) -> io::Result<Self> {
        let header = list.iter().find(|(key, _)| key == LIST_KEY);
        let header = header.map(|(_, value)| value);
        if let Some(header) = header {
            format::check_version(header)?;
        }
        let listed = list
            .iter()
            .filter_map(|(key, value)| Listed::decode(key, value));
        let listed: BTreeMap<u64, Listed> = listed.collect();
        let is_complete = header.is_some_and(|header| *header == format::list_header(listed.len()));
        let is_list_doubtful = list_has_gap || !is_complete;

        let dir = database.join(DIRECTORY);
        let found = match ids_in(&dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            found => Some(BTreeSet::from_iter(found?)),
        };
        let mut salvaged = Self {
            dir,
            runs: Vec::new(),
            leftovers: Vec::new(),
            gaps: Vec::new(),
            is_damaged: is_list_doubtful || found.is_none(),
            lacks_file: false,
        };
        if is_list_doubtful {
            salvaged.gaps.push(Gap {
                cause: "the list of segments is damaged".to_owned(),
                from: Bytes::new(),
                through: Some(Bytes::from_static(hot_keys_from)),
            });
        }
        let found = found.unwrap_or_default();
        let mut missing = Vec::new();
        for (id, listed) in &listed {
            if !found.contains(id) {
                missing.push((*id, listed.first..=listed.last));
            }
            salvaged.read_listed(*id, listed, is_list_doubtful)?;
        }
        salvaged.lacks_file = !missing.is_empty();
        for id in found.into_iter().filter(|id| !listed.contains_key(id)) {
            salvaged.leftovers.push((path_of(&salvaged.dir, id), 0));
            if is_list_doubtful || salvaged.lacks_file {
                let bytes = read_file(&path_of(&salvaged.dir, id))?;
                let mut records = intact_records(id, &bytes, None);
                // If the list is older than the files, a collection has moved a missing segment's records.
                let is_moved = |key| {
                    let mut sources = missing.iter();
                    sources.any(|(source, keys)| *source < id && keys.contains(&key))
                };
                records.retain(|entry| is_list_doubtful || is_moved(entry.key));
                salvaged.add(id, &records);
            }
        }
        Ok(salvaged)
    }

    fn add<'a>(&mut self, segment_id: u64, entries: impl IntoIterator<Item = &'a Entry>) {
        self.runs.push(Run::of(segment_id, entries));
    }

    /// Adds the records of a listed segment that may be live. If the listing `may_be_outdated`, that
    /// includes the records beyond the listed length.
    fn read_listed(&mut self, id: u64, listed: &Listed, may_be_outdated: bool) -> io::Result<()> {
        let path = path_of(&self.dir, id);
        let bytes = read_file(&path)?;
        let records = intact_records(id, &bytes, Some(listed.first));
        let listed_count = records.partition_point(|entry| entry.end() <= listed.records_bytes);
        let (records, unlisted) = records.split_at(listed_count);
        if !unlisted.is_empty() {
            self.leftovers.push((path.clone(), listed.records_bytes));
        }
        let footer = footer_blocks(id, &bytes, listed);
        self.is_damaged |= footer.contains(&None);

        let Parts { head, middle, tail } = Parts::of(records, listed.records_bytes);
        let count = |part: &[Entry]| u32::try_from(part.len()).unwrap_or(u32::MAX);
        // These are the ordinals from the first damage to the last.
        let mut uncertain = count(head)..listed.count.saturating_sub(count(tail));
        self.is_damaged |= !uncertain.is_empty();

        let numbered = head.iter().zip(0..).chain(tail.iter().zip(uncertain.end..));
        let live = numbered.filter(|(_, ordinal)| !listed.dead.has(*ordinal));
        self.add(id, live.map(|(entry, _)| entry));

        // Damage among dead records loses nothing.
        if uncertain.any(|ordinal| !listed.dead.has(ordinal)) {
            let index = footer.first().copied().flatten().and_then(Index::decode);
            let is_known_dead = |entry: &Entry| {
                let indexed = index.as_ref().and_then(|index| index.find(entry.key));
                indexed.is_some_and(|indexed| listed.dead.has(indexed.ordinal))
            };
            self.add(id, middle.iter().filter(|entry| !is_known_dead(entry)));
            let from = head.last().map_or(listed.first, |entry| entry.key + 1);
            let through = tail.first().map_or(listed.last, |entry| entry.key - 1);
            self.gaps.push(Gap {
                cause: format!("{} is damaged or missing", path.display()),
                from: Bytes::copy_from_slice(&key_bytes(from)),
                through: Some(Bytes::copy_from_slice(&key_bytes(through))),
            });
        }
        if may_be_outdated {
            self.add(id, unlisted);
        }
        Ok(())
    }

    /// Merges the runs in the order of their keys.
    fn records(&self) -> impl Iterator<Item = Record> {
        let mut runs: Vec<_> = self.runs.iter().map(Run::records).collect();
        let mut next_of = move |at: usize| runs[at].next().map(Reverse).zip(Some(at));
        let mut heads: BinaryHeap<_> = (0..self.runs.len()).filter_map(&mut next_of).collect();
        let merged = std::iter::from_fn(move || {
            let (Reverse(record), at) = heads.pop()?;
            heads.extend(next_of(at));
            Some(record)
        });
        // A record exists twice from its collection until the old segment is removed.
        let mut previous = None;
        merged.filter(move |record| previous.replace(record.key) != Some(record.key))
    }

    /// Reads the records' values, in the order of their keys.
    pub fn pairs(&self) -> impl Iterator<Item = io::Result<Pair>> {
        self.records().map(|record| {
            let path = path_of(&self.dir, record.segment_id);
            let bytes = read_at(&path, record.offset, record.bytes)?;
            let address = (record.segment_id, record.offset);
            let Some((key, value)) = format::record(address, &bytes) else {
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

/// The intact records of a segment, divided by where they are relative to its damage.
struct Parts<'a> {
    /// The records before the first damage. Without damage, these are all.
    head: &'a [Entry],
    /// The records between the first damage and the last.
    middle: &'a [Entry],
    /// The records after the last damage.
    tail: &'a [Entry],
}

impl<'a> Parts<'a> {
    fn of(records: &'a [Entry], records_bytes: u64) -> Self {
        let mut head_count = 0;
        let mut head_end = 0;
        for entry in records {
            if entry.offset != head_end {
                break;
            }
            head_count += 1;
            head_end = entry.end();
        }
        let (head, rest) = records.split_at(head_count);

        let mut tail_count = 0;
        let mut tail_start = records_bytes;
        for entry in rest.iter().rev() {
            if entry.end() != tail_start {
                break;
            }
            tail_count += 1;
            tail_start = entry.offset;
        }
        let (middle, tail) = rest.split_at(rest.len() - tail_count);
        Self { head, middle, tail }
    }
}

/// The payload of each block of a segment's footer, the index first. A damaged block is `None`.
fn footer_blocks<'a>(id: u64, bytes: &'a [u8], listed: &Listed) -> Vec<Option<&'a [u8]>> {
    let Some(footer) = listed.footer else {
        return Vec::new();
    };
    let blocks = footer.blocks(listed.records_bytes).map(|(offset, size)| {
        let block = bytes.get(usize::try_from(offset).ok()?..)?.get(..size)?;
        format::verify_block((id, offset), block)
    });
    blocks.collect()
}

/// Finds the intact records in a segment's bytes. Their ordinals are not set. `neighbor` is the
/// segment's first key, if it is known.
fn intact_records(id: u64, bytes: &[u8], mut neighbor: Option<Key>) -> Vec<Entry> {
    let mut records = Vec::<Entry>::new();
    let mut at = 0;
    while let Some((key, value_bytes)) = format::header(&bytes[at..]) {
        let offset = at as u64;
        let previous = records.last();
        let follows_previous = previous.map_or(0, |entry| entry.end()) == offset;
        let is_plausible = follows_previous
            || neighbor.is_none_or(|neighbor| neighbor >> NEIGHBOR_SHIFT == key >> NEIGHBOR_SHIFT);
        let ascends = previous.is_none_or(|entry| entry.key < key);
        if is_plausible && ascends && format::record((id, offset), &bytes[at..]).is_some() {
            let entry = Entry {
                key,
                offset,
                ordinal: 0,
                value_bytes,
            };
            records.push(entry);
            at += entry.bytes();
            neighbor = Some(key);
        } else {
            at += 1;
        }
    }
    records
}
