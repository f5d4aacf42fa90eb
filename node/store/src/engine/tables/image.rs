//! A long-lived snapshot for resyncing another node. It may be read for minutes while writes
//! continue.
//!
//! An open fjall snapshot pins all later writes in memory, even flushed ones. So an image holds a
//! snapshot only until its data has been flushed, and then pins the SST files instead, which costs
//! disk space but no memory.
//!
//! The files must be pinned before any newer data reaches a file: fjall merges away an old value
//! once a newer one exists, and serves open snapshots from the previous set of files. If the
//! memtables were rotated again in the meantime, the image keeps its snapshot.

use std::mem::take;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{Builder, sleep};
use std::time::Duration;

use fjall::Snapshot;
use lsm_tree::merge::{BoxedIterator, Merger};
use lsm_tree::mvcc_stream::MvccStream;
use lsm_tree::range::seqno_filter;
use lsm_tree::{InternalValue, SeqNo, Slice};
use parking_lot::Mutex;

use crate::engine::error::{EngineError, engine_error};
use crate::engine::fjall::{Keyspaces, Run, Store, bytes_of, files_of};
use crate::engine::interface::{EngineSnapshot, Pair, PairIter, is_empty_range};
use crate::limits::{
    ENGINE_FLUSH_POLL_MS, ENGINE_IMAGE_FLUSH_POLLS_MAX, ENGINE_OTHER_IMAGE_POLLS_MAX,
};

type Bounds = (Bound<Slice>, Bound<Slice>);

/// Where an image reads from.
enum Source {
    /// A fjall snapshot, because some of the data may still be in memtables only.
    Snapshot {
        snapshot: Snapshot,
        /// The rotation that sealed the snapshot's data. Taken by the one attempt to switch to
        /// files.
        pending_flush: Option<(u64, AwaitingFlush)>,
    },
    /// Pinned SST files. Changes with a sequence number of `before` or higher are skipped.
    Files {
        main: Vec<Run>,
        hot: Vec<Run>,
        before: SeqNo,
    },
}

/// An image of a store. Field order matters: the source must be dropped before the store.
pub(in crate::engine) struct Image {
    source: Mutex<Source>,
    store: Arc<Store>,
}

/// Makes the store rotate memtables less often for as long as this guard exists.
struct AwaitingFlush(Arc<Store>);

impl AwaitingFlush {
    fn of(store: &Arc<Store>) -> Self {
        store.awaiting_flush.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(store))
    }
}

impl Drop for AwaitingFlush {
    fn drop(&mut self) {
        self.0.awaiting_flush.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Image {
    pub fn of(store: Arc<Store>) -> Self {
        // Wait for other images to pin their files, because our rotation would prevent that.
        for _ in 0..ENGINE_OTHER_IMAGE_POLLS_MAX {
            if store.awaiting_flush.load(Ordering::Relaxed) == 0 || !store.has_unflushed_writes() {
                break;
            }
            sleep(Duration::from_millis(ENGINE_FLUSH_POLL_MS));
        }
        let awaiting_flush = AwaitingFlush::of(&store);
        let (snapshot, rotation) = store.snapshot_and_rotate();
        Self {
            source: Mutex::new(Source::Snapshot {
                snapshot,
                pending_flush: rotation.map(|rotation| (rotation, awaiting_flush)),
            }),
            store,
        }
    }

    /// Waits for the snapshot's data to be flushed, then replaces the snapshot with pinned files,
    /// unless newer data was sealed in the meantime.
    fn pin_files(&self, source: &mut Source) {
        let Source::Snapshot {
            snapshot,
            pending_flush,
        } = source
        else {
            return;
        };
        let Some((rotation, _awaiting_flush)) = pending_flush.take() else {
            return;
        };
        let Keyspaces { main, hot, .. } = &self.store.keyspaces;
        let flushed = || main.sealed_memtable_count() + hot.sealed_memtable_count() == 0;
        let files = || flushed().then(|| (files_of(main), files_of(hot)));
        for _ in 0..ENGINE_IMAGE_FLUSH_POLLS_MAX {
            match self.store.if_latest_rotation(rotation, files) {
                Some(Some((main, hot))) => {
                    let before = snapshot.seqno();
                    *source = Source::Files { main, hot, before };
                    return;
                }
                Some(None) => sleep(Duration::from_millis(ENGINE_FLUSH_POLL_MS)),
                None => break,
            }
        }
        tracing::info!(
            "cannot pin the snapshot's files; new writes stay in memory until the resync ends"
        );
    }
}

impl Drop for Image {
    /// Releases the files in the background: deleting those that were merged away is slow, and the
    /// calling thread may be serving clients.
    fn drop(&mut self) {
        if let Source::Files { main, hot, .. } = self.source.get_mut() {
            let files = (take(main), take(hot), Arc::clone(&self.store));
            // If the thread cannot be spawned, the files are dropped here.
            let _ = Builder::new()
                .name("image-drop".into())
                .spawn(move || drop(files));
        }
    }
}

impl EngineSnapshot for Image {
    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        if is_empty_range(from, to) {
            return Box::new(std::iter::empty());
        }
        let mut source = self.source.lock();
        self.pin_files(&mut source);
        match &*source {
            Source::Snapshot { snapshot, .. } => self.store.keyspaces.range(snapshot, (from, to)),
            Source::Files { main, hot, before } => {
                let bounds = (from.map(Slice::from), to.map(Slice::from));
                // Every key in the main keyspace sorts before every hot key.
                let pairs = merged(main, &bounds, *before).chain(merged(hot, &bounds, *before));
                Box::new(pairs)
            }
        }
    }
}

/// Returns each key's newest pair with a sequence number below `before`, in key order.
fn merged(
    runs: &[Run],
    bounds: &Bounds,
    before: SeqNo,
) -> impl Iterator<Item = Result<Pair, EngineError>> + 'static {
    let runs = runs.iter().map(|run| read(run, bounds, before)).collect();
    let newest = MvccStream::new(Merger::new(runs));
    newest.filter_map(|item| match item {
        Ok(item) if item.is_tombstone() => None,
        Ok(InternalValue { key, value }) => Some(Ok((bytes_of(&key.user_key), bytes_of(&value)))),
        Err(error) => Some(Err(engine_error(error.into()))),
    })
}

fn read(run: &Run, bounds: &Bounds, before: SeqNo) -> BoxedIterator<'static> {
    let (lower, _) = bounds;
    let first = run.partition_point(|table| match lower {
        Bound::Included(from) => table.metadata.key_range.max() < from,
        Bound::Excluded(from) => table.metadata.key_range.max() <= from,
        Bound::Unbounded => false,
    });
    let run = Arc::clone(run);
    let bounds = bounds.clone();
    let items = (first..run.len()).flat_map(move |at| run[at].range(bounds.clone()));
    Box::new(items.filter(move |item| {
        let written = item.as_ref().map(|item| item.key.seqno);
        written.map_or(true, |written| seqno_filter(written, before))
    }))
}

#[cfg(test)]
mod tests;
