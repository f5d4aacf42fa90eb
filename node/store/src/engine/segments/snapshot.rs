//! The contents of a range at one time.
//!
//! A snapshot of the hot keys' database pins all later checkpoints in memory. So the first read that
//! reaches the hot keys copies them, and releases it. There can be millions, one for each lease, so the
//! copy is compact. The thread that takes the snapshot does not make it, because it may block writes.

use std::cell::LazyCell;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::list::List;
use super::read::Records;
use super::{Changes, Failure, Shared, index};
use crate::engine::fjall::{Bounds, TablesSnapshot};
use crate::engine::{EngineError, EngineSnapshot as _, Pair, PairIter, is_empty_range};

/// Ascending pairs in one buffer.
#[derive(Default)]
struct Packed {
    bytes: Vec<u8>,
    /// The offsets of each key and its value.
    starts: Vec<(usize, usize)>,
}

impl Packed {
    /// The `stored` pairs after the `changes`.
    fn merge(stored: PairIter<'_>, changes: Changes) -> Result<Self, EngineError> {
        let mut packed = Self::default();
        let mut changes = changes.into_iter().peekable();
        for pair in stored {
            let (key, value) = pair?;
            while let Some(change) = changes.next_if(|it| it.0 < key) {
                packed.push(change);
            }
            let change = changes.next_if(|it| it.0 == key);
            packed.push(change.unwrap_or((key, Some(value))));
        }
        changes.for_each(|change| packed.push(change));
        packed.bytes.shrink_to_fit();
        packed.starts.shrink_to_fit();
        Ok(packed)
    }

    fn push(&mut self, (key, value): (Bytes, Option<Bytes>)) {
        let Some(value) = value else { return };
        let start = self.bytes.len();
        self.starts.push((start, start + key.len()));
        self.bytes.extend_from_slice(&key);
        self.bytes.extend_from_slice(&value);
    }

    /// The number of leading keys for which `holds` does.
    fn count_while(&self, holds: impl Fn(&[u8]) -> bool) -> usize {
        (self.starts).partition_point(|&(key, value)| holds(&self.bytes[key..value]))
    }

    fn pair(&self, at: usize) -> Pair {
        let (key, value) = self.starts[at];
        let end = self.starts.get(at + 1).map_or(self.bytes.len(), |it| it.0);
        let copy = |from, to| Bytes::copy_from_slice(&self.bytes[from..to]);
        (copy(key, value), copy(value, end))
    }
}

type Copied = Result<Arc<Packed>, Failure>;
type CopyHot = Box<dyn FnOnce() -> Copied + Send>;

/// It keeps its segments' files from being removed.
pub(in crate::engine) struct Snapshot {
    list: Arc<List>,
    hot_keys_from: &'static [u8],
    hot: LazyCell<Copied, CopyHot>,
    /// See [`super::Collections::pin_below`].
    image: Option<Arc<u64>>,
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
        let mut copy: CopyHot = Box::new(|| Ok(Arc::default()));
        if let Some(bounds) = hot_part(bounds, self.hot_keys_from) {
            let changes = [&*state.taken, &state.changes].map(|it| it.range::<[u8], _>(bounds));
            let changes = changes.into_iter().flatten();
            let changes: Vec<_> = changes.map(|(key, it)| (key.clone(), it.clone())).collect();
            let stored = TablesSnapshot::of(Arc::clone(&self.store));
            let [from, to] = [bounds.0, bounds.1].map(|it| it.map(<[u8]>::to_vec));
            copy = Box::new(move || {
                let [from, to] = [&from, &to].map(|it| it.as_ref().map(Vec::as_slice));
                let mut latest = Changes::new();
                latest.extend(changes);
                let packed = Packed::merge(stored.range(from, to), latest);
                packed.map(Arc::new).map_err(|error| Failure::of(&error))
            });
        }
        Snapshot {
            list: Arc::clone(&state.list),
            hot_keys_from: self.hot_keys_from,
            hot: LazyCell::new(copy),
            image: None,
        }
    }

    /// Takes a snapshot of everything, whose segments a collection spares if they take much space.
    pub fn image(&self) -> Snapshot {
        let mut snapshot = self.snapshot((Bound::Unbounded, Bound::Unbounded));
        snapshot.image = Some(self.collections.pin_below(self.dir.next_id()));
        snapshot
    }
}

impl Snapshot {
    /// The pairs of a range. With `summarized`, a summary may replace any value.
    pub fn pairs(&self, bounds: Bounds<'_>, summarized: bool) -> PairIter<'static> {
        let keys = index::keys_between(bounds.0, bounds.1);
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
            Bound::Unbounded => hot.starts.len(),
        };
        Box::new(records.chain((first..end).map(move |at| Ok(hot.pair(at)))))
    }
}
