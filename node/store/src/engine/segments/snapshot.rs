//! A snapshot of a range of a database of segments.
//!
//! The records are in an immutable list of segments. The hot keys need a snapshot of the store, which
//! pins all later checkpoints in memory. So the first read that reaches the hot keys copies them, and
//! releases the store's snapshot. The copy is compact, because there can be millions of hot keys, one
//! for each lease. It is not made when the snapshot is taken, because that thread may be blocking writes.

use std::cell::LazyCell;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::key::keys_between;
use super::list::List;
use super::read::Records;
use super::retired::ImagePin;
use super::shared::{Failure, Shared};
use super::state::{Changes, State};
use crate::engine::error::EngineError;
use crate::engine::fjall::StoreSnapshot;
use crate::engine::interface::{Bounds, EngineSnapshot as _, Pair, PairIter, is_empty_range};

/// Where a pair is in a [`Packed`] buffer. Its value ends where the next key starts.
#[derive(Clone, Copy)]
struct Offsets {
    key: usize,
    value: usize,
}

/// Ascending pairs in one buffer.
#[derive(Default)]
struct Packed {
    bytes: Vec<u8>,
    offsets: Vec<Offsets>,
}

impl Packed {
    /// Packs the `stored` pairs with the `changes` applied to them.
    fn merge(stored: PairIter<'_>, changes: Changes) -> Result<Self, EngineError> {
        let mut packed = Self::default();
        let mut changes = changes.into_iter().peekable();
        for pair in stored {
            let (key, value) = pair?;
            while let Some(change) = changes.next_if(|(changed, _)| *changed < key) {
                packed.push(change);
            }
            let change = changes.next_if(|(changed, _)| *changed == key);
            packed.push(change.unwrap_or((key, Some(value))));
        }
        changes.for_each(|change| packed.push(change));
        packed.bytes.shrink_to_fit();
        packed.offsets.shrink_to_fit();
        Ok(packed)
    }

    fn push(&mut self, (key, value): (Bytes, Option<Bytes>)) {
        let Some(value) = value else { return };
        let start = self.bytes.len();
        self.offsets.push(Offsets {
            key: start,
            value: start + key.len(),
        });
        self.bytes.extend_from_slice(&key);
        self.bytes.extend_from_slice(&value);
    }

    /// The number of leading keys that satisfy `holds`.
    fn count_while(&self, holds: impl Fn(&[u8]) -> bool) -> usize {
        self.offsets
            .partition_point(|&Offsets { key, value }| holds(&self.bytes[key..value]))
    }

    fn pair(&self, at: usize) -> Pair {
        let Offsets { key, value } = self.offsets[at];
        let end = self
            .offsets
            .get(at + 1)
            .map_or(self.bytes.len(), |next| next.key);
        let copy = |from, to| Bytes::copy_from_slice(&self.bytes[from..to]);
        (copy(key, value), copy(value, end))
    }
}

/// The copy of the hot keys, or the error that every read of them returns.
type Copied = Result<Arc<Packed>, Failure>;
type CopyHot = Box<dyn FnOnce() -> Copied + Send>;

/// A snapshot keeps the files of its segments from being removed.
pub(in crate::engine) struct Snapshot {
    list: Arc<List>,
    hot_keys_from: &'static [u8],
    hot: LazyCell<Copied, CopyHot>,
    /// Set if this snapshot is an image.
    pin: Option<Arc<ImagePin>>,
}

/// The part of a range that has hot keys.
fn hot_part<'a>((from, to): Bounds<'a>, hot_keys_from: &'a [u8]) -> Option<Bounds<'a>> {
    let from = match from {
        Bound::Included(key) | Bound::Excluded(key) if key >= hot_keys_from => from,
        _ => Bound::Included(hot_keys_from),
    };
    (!is_empty_range(from, to)).then_some((from, to))
}

impl Shared {
    pub fn snapshot(&self, bounds: Bounds<'_>) -> Snapshot {
        let state = self.state.read();
        let copy: CopyHot = match hot_part(bounds, self.hot_keys_from) {
            Some(bounds) => self.prepare_hot_copy(&state, bounds),
            None => Box::new(|| Ok(Arc::default())),
        };
        Snapshot {
            list: Arc::clone(&state.list),
            hot_keys_from: self.hot_keys_from,
            hot: LazyCell::new(copy),
            pin: None,
        }
    }

    /// Captures the hot keys within `bounds`, and returns the function that copies them later.
    fn prepare_hot_copy(&self, state: &State, bounds: Bounds<'_>) -> CopyHot {
        let older = state.checkpointed.range::<[u8], _>(bounds);
        let newer = state.changes.range::<[u8], _>(bounds);
        let changes = older
            .chain(newer)
            .map(|(key, value)| (key.clone(), value.clone()));
        let changes: Vec<_> = changes.collect();
        let stored = StoreSnapshot::of(Arc::clone(&self.store));
        let (from, to) = bounds;
        let from = from.map(<[u8]>::to_vec);
        let to = to.map(<[u8]>::to_vec);
        Box::new(move || {
            // The newer change of a key comes later, and replaces the older one.
            let mut latest = Changes::new();
            latest.extend(changes);
            let stored = stored.range(
                from.as_ref().map(Vec::as_slice),
                to.as_ref().map(Vec::as_slice),
            );
            match Packed::merge(stored, latest) {
                Ok(packed) => Ok(Arc::new(packed)),
                Err(error) => Err(Failure::of(&error)),
            }
        })
    }

    /// Takes a long-lived snapshot of everything. Collections limit the disk space that it pins.
    pub fn image(&self) -> Snapshot {
        let mut snapshot = self.snapshot((Bound::Unbounded, Bound::Unbounded));
        snapshot.pin = Some(self.retired.pin_below(self.dir.next_id()));
        snapshot
    }
}

impl Snapshot {
    /// The pairs of a range. With `summarized`, a summary may replace any value.
    pub fn pairs(&self, bounds: Bounds<'_>, summarized: bool) -> PairIter<'static> {
        let (from, to) = bounds;
        let keys = keys_between(from, to);
        let records = Records::new(Arc::clone(&self.list), keys, summarized);
        let Some((from, to)) = hot_part(bounds, self.hot_keys_from) else {
            return Box::new(records);
        };
        let hot = match &*self.hot {
            Ok(hot) => Arc::clone(hot),
            Err(failure) => return Box::new(std::iter::once(Err(failure.error()))),
        };
        let below = |bound: &[u8]| hot.count_while(|key| key < bound);
        let through = |bound: &[u8]| hot.count_while(|key| key <= bound);
        let first = match from {
            Bound::Included(key) => below(key),
            Bound::Excluded(key) => through(key),
            Bound::Unbounded => 0,
        };
        let end = match to {
            Bound::Included(key) => through(key),
            Bound::Excluded(key) => below(key),
            Bound::Unbounded => hot.offsets.len(),
        };
        Box::new(records.chain((first..end).map(move |at| Ok(hot.pair(at)))))
    }
}
