//! What a state machine sees of an engine.

use std::ops::Bound;

use bytes::Bytes;

use super::error::EngineError;
use crate::scrub::Scrubbable;

/// A key and its value.
pub type Pair = (Bytes, Bytes);

/// An iterator over pairs in ascending key order.
pub type PairIter<'a> = Box<dyn Iterator<Item = Result<Pair, EngineError>> + Send + 'a>;

/// The lower and upper bound of a range of keys.
pub(super) type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// Changes that are applied atomically.
#[derive(Debug, Default, Clone)]
pub struct Batch {
    /// The changes in order; the last change to a key wins. `None` deletes the key.
    pub changes: Vec<(Bytes, Option<Bytes>)>,
}

impl Batch {
    /// Sets `key` to `value`.
    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.changes.push((key.into(), Some(value.into())));
    }

    /// Removes `key`.
    pub fn remove(&mut self, key: impl Into<Bytes>) {
        self.changes.push((key.into(), None));
    }
}

/// The result of [`Engine::reclaim`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reclaimed {
    /// The space of deleted pairs was freed.
    Done,
    /// The disk has too little free space to rewrite the live data.
    InsufficientSpace {
        /// The bytes that the rewrite needs.
        needed_bytes: u64,
        /// Free bytes that the rewrite may use.
        free_bytes: u64,
    },
}

/// A consistent view of an engine, unaffected by later writes.
pub trait EngineSnapshot: Send {
    /// Returns the pairs between the bounds in ascending key order.
    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_>;
}

/// An ordered key-value store with atomic batches and explicit syncs. It supports one writer and
/// many readers.
pub trait Engine: Send + Sync + 'static {
    /// Returns the value of `key`.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError>;

    /// Returns the size of the value of `key`. Segments know it without reading the value.
    fn value_bytes(&self, key: &[u8]) -> Result<Option<usize>, EngineError> {
        Ok(self.get(key)?.map(|value| value.len()))
    }

    /// Returns the pairs between the bounds in ascending key order, consistent as of the call.
    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_>;

    /// Like [`Engine::range`], but any value may be replaced by its summary (see the option
    /// `summarize`), which is cheaper than reading and verifying the value.
    fn summaries(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        self.range(from, to)
    }

    /// Returns the pair with the greatest key between the bounds.
    fn last(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Result<Option<Pair>, EngineError>;

    /// Applies the batch atomically. It is visible at once and durable after [`Engine::persist`].
    /// After a crash the engine holds a prefix of the batches written. Without segments, a concurrent
    /// reader may see the first changes of the batch before the rest.
    fn write(&self, batch: Batch) -> Result<(), EngineError>;

    /// Makes everything written so far durable.
    fn persist(&self) -> Result<(), EngineError>;

    /// Returns a value of a hot key from a batch that is known to be durable, without any I/O. Later
    /// batches may have changed the key.
    fn durable_position(&self, _key: &[u8]) -> Option<Bytes> {
        None
    }

    /// Takes a snapshot for a short read. It may pin later writes in memory until it is dropped.
    fn snapshot(&self) -> Box<dyn EngineSnapshot>;

    /// Takes an image: a snapshot that may be held for as long as it takes to resync another node.
    fn image(&self) -> Box<dyn EngineSnapshot> {
        self.snapshot()
    }

    /// The files of the current contents, if there are any. Holding them delays the removal of
    /// contents that a resync has replaced.
    fn files(&self) -> Option<Box<dyn Scrubbable>> {
        None
    }

    /// Starts a resync, which builds new contents alongside the current ones. Discards any
    /// unfinished resync.
    fn begin_resync(&self) -> Result<(), EngineError>;

    /// Adds a batch to the resync in progress. Readers do not see it yet.
    fn write_resync(&self, batch: Batch) -> Result<(), EngineError>;

    /// Like [`Engine::range`], for the unfinished resync; empty if there is none. A resync that was
    /// written to survives a restart with a prefix of its batches, and can be continued.
    fn resync_range(&self, _from: Bound<&[u8]>, _to: Bound<&[u8]>) -> PairIter<'_> {
        Box::new(std::iter::empty())
    }

    /// Discards the unfinished resync, if there is one.
    fn abort_resync(&self) {}

    /// Frees the disk space of the current contents during a resync. Reads return arbitrary results
    /// until the resync finishes, and a restart before that may find the engine empty.
    fn discard_current(&self) {}

    /// Durably replaces the current contents with the resynced ones. A crash before this leaves the
    /// old contents; a crash after it leaves the new ones.
    fn finish_resync(&self) -> Result<(), EngineError>;

    /// Bytes used on disk, including deleted pairs whose space has not been reclaimed.
    fn disk_bytes(&self) -> u64;

    /// The size of the records that are not deleted. Records are the pairs in segments.
    fn retained_bytes(&self) -> u64 {
        self.disk_bytes()
    }

    /// Free bytes on the disk.
    fn free_bytes(&self) -> u64;

    /// Reclaims the space of all deleted records, which is slow. Reads and writes continue.
    fn reclaim(&self) -> Result<Reclaimed, EngineError>;
}

/// Whether no key can lie between the bounds, including when they are reversed.
pub(super) fn is_empty_range(from: Bound<&[u8]>, to: Bound<&[u8]>) -> bool {
    match (from, to) {
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
        (Bound::Included(from), Bound::Included(to)) => from > to,
        (
            Bound::Included(from) | Bound::Excluded(from),
            Bound::Included(to) | Bound::Excluded(to),
        ) => from >= to,
    }
}
