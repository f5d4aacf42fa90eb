//! The list of segments in memory. It is copied on write, so a reader's list never changes.

use std::sync::Arc;

use super::file::SegmentFile;
use super::format::{Dead, Footer, Listed};
use super::index::{Entry, Index};
use super::key::Key;

#[derive(Clone)]
pub(super) struct Segment {
    pub file: Arc<SegmentFile>,
    pub index: Arc<Index>,
    /// `None` until the segment is sealed.
    pub footer: Option<Footer>,
    dead: Dead,
    dead_bytes: u64,
}

impl Segment {
    pub fn new(file: Arc<SegmentFile>, index: Index, footer: Option<Footer>, dead: Dead) -> Self {
        let is_dead = |entry: &Entry| dead.has(entry.ordinal);
        let dead_bytes = if dead == Dead::default() {
            0
        } else {
            let entries = index.entries().filter(is_dead);
            entries.map(|entry| entry.bytes() as u64).sum()
        };
        Self {
            file,
            index: Arc::new(index),
            footer,
            dead,
            dead_bytes,
        }
    }

    pub fn listed(&self) -> Listed {
        Listed {
            records_bytes: self.index.bytes(),
            count: self.index.count(),
            first: self.index.first(),
            last: self.index.last(),
            footer: self.footer,
            dead: self.dead.clone(),
        }
    }

    pub fn is_live(&self, entry: Entry) -> bool {
        !self.dead.has(entry.ordinal)
    }

    /// Marks a live record as dead.
    pub fn kill(&mut self, entry: Entry) {
        self.dead.add(entry.ordinal);
        self.dead_bytes += entry.bytes() as u64;
    }

    pub const fn dead_bytes(&self) -> u64 {
        self.dead_bytes
    }

    pub fn live_bytes(&self) -> u64 {
        self.index.bytes() - self.dead_bytes
    }

    pub fn live_count(&self) -> u32 {
        self.index.count() - self.dead.count()
    }

    /// Whether a live record is known to be unreadable, so that a copy would fail.
    pub fn is_unreadable(&self) -> bool {
        let Some(offset) = *self.file.unreadable_at.lock() else {
            return false;
        };
        let entry = self.index.entries().find(|entry| entry.offset == offset);
        entry.is_some_and(|entry| self.is_live(entry))
    }

    pub fn file_bytes(&self) -> u64 {
        let footer =
            |footer: Footer| u64::from(footer.index_bytes) + u64::from(footer.summaries_bytes);
        self.index.bytes() + self.footer.map_or(0, footer)
    }
}

/// Segments in the order of their first keys. None is empty, and at most one is unsealed.
#[derive(Clone, Default)]
pub(super) struct List {
    segments: Vec<Arc<Segment>>,
    /// For each segment, the highest key in it or in an earlier one. The unsealed segment may get any
    /// higher key, so from there on this is `Key::MAX`. It ascends, which allows a binary search.
    reach: Vec<Key>,
}

impl std::ops::Deref for List {
    type Target = [Arc<Segment>];

    fn deref(&self) -> &Self::Target {
        &self.segments
    }
}

impl List {
    pub fn new(mut segments: Vec<Arc<Segment>>) -> Self {
        segments.sort_by_key(|segment| segment.index.first());
        let reach = segments.iter().scan(0, |reach: &mut Key, segment| {
            let is_sealed = segment.footer.is_some();
            let last = if is_sealed {
                segment.index.last()
            } else {
                Key::MAX
            };
            *reach = last.max(*reach);
            Some(*reach)
        });
        Self {
            reach: reach.collect(),
            segments,
        }
    }

    /// The size of all segments' files.
    pub fn file_bytes(&self) -> u64 {
        self.iter().map(|segment| segment.file_bytes()).sum()
    }

    /// Changes the set of segments.
    pub fn edit(&mut self, edit: impl FnOnce(&mut Vec<Arc<Segment>>)) {
        let mut segments = std::mem::take(&mut self.segments);
        edit(&mut segments);
        *self = Self::new(segments);
    }

    /// The position of the first segment that may have `key` or a higher one.
    pub fn first_reaching(&self, key: Key) -> usize {
        self.reach.partition_point(|reach| *reach < key)
    }

    /// The live record of `key`, and the position of its segment.
    pub fn find(&self, key: Key) -> Option<(usize, Entry)> {
        let rest = self.iter().enumerate().skip(self.first_reaching(key));
        let mut candidates = rest.take_while(|(_, segment)| segment.index.first() <= key);
        candidates.find_map(|(at, segment)| {
            let entry = segment.index.find(key)?;
            segment.is_live(entry).then_some((at, entry))
        })
    }

    /// Marks the live record of `key` as dead, if there is one.
    pub fn kill(&mut self, key: Key) {
        if let Some((at, entry)) = self.find(key) {
            Arc::make_mut(&mut self.segments[at]).kill(entry);
        }
    }

    pub fn unsealed(&self) -> Option<&Arc<Segment>> {
        self.get(self.first_reaching(Key::MAX))
    }

    /// Adds a record to the unsealed segment, whose file is `file`. Lists that segment if this is its
    /// first record. Returns the record's size.
    pub fn push(&mut self, file: &Arc<SegmentFile>, key: Key, value_bytes: usize) -> u64 {
        let at = self.first_reaching(Key::MAX);
        if let Some(segment) = self.segments.get_mut(at) {
            assert_eq!(segment.file.id, file.id, "one segment is unsealed");
            let index = Arc::make_mut(&mut Arc::make_mut(segment).index);
            return index.push(key, value_bytes).bytes() as u64;
        }
        let mut index = Index::default();
        let entry = index.push(key, value_bytes);
        let segment = Segment::new(Arc::clone(file), index, None, Dead::default());
        self.edit(|segments| segments.push(Arc::new(segment)));
        entry.end()
    }

    pub fn seal(&mut self, footer: Footer) {
        let at = self.first_reaching(Key::MAX);
        self.edit(|segments| {
            let segment = Arc::make_mut(&mut segments[at]);
            segment.footer = Some(footer);
            Arc::make_mut(&mut segment.index).shrink_to_fit();
        });
    }
}
