//! An image of all there is, for a node that is far behind: it is read for minutes, while writes go on.
//!
//! As long as a snapshot of the library is open, all that is written stays in memory, flushed or not. So one is held only
//! until what it sees lies in sorted files. Then these are held, which takes disk and no memory.
//!
//! They must be taken before anything newer is in a file: the library merges an old value away once there is a newer one,
//! also while a snapshot sees the old one, which it then reads from what was there before. So nothing may have been closed
//! since. Otherwise the snapshot stays.

use std::mem::take;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{Builder, sleep};
use std::time::Duration;

use fjall::{AbstractTree, Keyspace, Snapshot};
use lsm_tree::merge::{BoxedIterator, Merger};
use lsm_tree::mvcc_stream::MvccStream;
use lsm_tree::range::seqno_filter;
use lsm_tree::{InternalValue, SeqNo, Slice, Table};
use parking_lot::Mutex;

use super::failed;
use super::store::{Keyspaces, Store, bytes_of};
use crate::engine::{EngineError, EngineSnapshot, Pair, PairIter, is_empty_range};
use crate::limits::{ENGINE_FLUSH_LOOK_MS, ENGINE_IMAGE_LOOKS_MAX, ENGINE_IMAGES_APART_LOOKS_MAX};

type Bounds = (Bound<Slice>, Bound<Slice>);

/// Sorted files one after the other: no key lies in two of them.
type Run = Arc<[Table]>;

/// What is read.
enum Seen {
    /// Some of it may lie in memory only.
    Snapshot {
        snapshot: Snapshot,
        /// The closing behind what it sees, until it was tried to do without the snapshot.
        settles: Option<(u64, Settling)>,
    },
    /// All of it, and newer changes, which are passed over.
    Files {
        main: Vec<Run>,
        apart: Vec<Run>,
        before: SeqNo,
    },
}

/// An image of a store. Its parts are dropped in this order.
pub(super) struct Image {
    seen: Mutex<Seen>,
    store: Arc<Store>,
}

/// Has the memtables closed more rarely as long as it is there.
struct Settling(Arc<Store>);

impl Settling {
    fn of(store: &Arc<Store>) -> Self {
        store.settling.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(store))
    }
}

impl Drop for Settling {
    fn drop(&mut self) {
        self.0.settling.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Image {
    pub fn of(store: Arc<Store>) -> Self {
        // Another that settles would be kept from it by the next closing.
        for _ in 0..ENGINE_IMAGES_APART_LOOKS_MAX {
            if store.settling.load(Ordering::Relaxed) == 0 || !store.is_unflushed() {
                break;
            }
            sleep(Duration::from_millis(ENGINE_FLUSH_LOOK_MS));
        }
        let settling = Settling::of(&store);
        let (snapshot, closing) = store.closed_snapshot();
        Self {
            seen: Mutex::new(Seen::Snapshot {
                snapshot,
                settles: closing.map(|closing| (closing, settling)),
            }),
            store,
        }
    }

    /// Lets go of the snapshot when all that it sees is flushed, which is waited for, and nothing newer is.
    fn settle(&self, seen: &mut Seen) {
        let Seen::Snapshot { snapshot, settles } = seen else {
            return;
        };
        let Some((closing, _settling)) = settles.take() else {
            return;
        };
        let Keyspaces { main, apart, .. } = &self.store.keyspaces;
        let flushed = || main.sealed_memtable_count() + apart.sealed_memtable_count() == 0;
        let files = || flushed().then(|| (files_of(main), files_of(apart)));
        for _ in 0..ENGINE_IMAGE_LOOKS_MAX {
            match self.store.before_next_closing(closing, files) {
                Some(Some((main, apart))) => {
                    let before = snapshot.seqno();
                    *seen = Seen::Files {
                        main,
                        apart,
                        before,
                    };
                    return;
                }
                Some(None) => sleep(Duration::from_millis(ENGINE_FLUSH_LOOK_MS)),
                None => break,
            }
        }
        tracing::info!("what is written while a node is filled stays in memory");
    }
}

impl Drop for Image {
    /// Removing the files that were merged away meanwhile takes long, and whoever lets go may serve clients.
    fn drop(&mut self) {
        if let Seen::Files { main, apart, .. } = self.seen.get_mut() {
            let files = (take(main), take(apart), Arc::clone(&self.store));
            // Without a thread they go here and now.
            let _ = Builder::new()
                .name("let-go".into())
                .spawn(move || drop(files));
        }
    }
}

impl EngineSnapshot for Image {
    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        if is_empty_range(from, to) {
            return Box::new(std::iter::empty());
        }
        let mut seen = self.seen.lock();
        self.settle(&mut seen);
        match &*seen {
            Seen::Snapshot { snapshot, .. } => self.store.keyspaces.range(snapshot, (from, to)),
            Seen::Files {
                main,
                apart,
                before,
            } => {
                let bounds = (from.map(Slice::from), to.map(Slice::from));
                // Every key of the one is below every key of the other.
                let pairs = merged(main, &bounds, *before).chain(merged(apart, &bounds, *before));
                Box::new(pairs)
            }
        }
    }
}

fn files_of(keyspace: &Keyspace) -> Vec<Run> {
    let version = keyspace.tree.current_version();
    let runs = version.iter_levels().flat_map(|level| level.iter());
    runs.map(|run| Arc::from(run.to_vec())).collect()
}

/// The newest pair of every key that was written before `before`, ascending.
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
        Err(error) => Some(Err(failed(error.into()))),
    })
}

fn read(run: &Run, bounds: &Bounds, before: SeqNo) -> BoxedIterator<'static> {
    let first = run.partition_point(|table| match &bounds.0 {
        Bound::Included(from) => table.metadata.key_range.max() < from,
        Bound::Excluded(from) => table.metadata.key_range.max() <= from,
        Bound::Unbounded => false,
    });
    let (run, bounds) = (Arc::clone(run), bounds.clone());
    let items = (first..run.len()).flat_map(move |at| run[at].range(bounds.clone()));
    Box::new(items.filter(move |item| {
        let written = item.as_ref().map(|item| item.key.seqno);
        written.map_or(true, |written| seqno_filter(written, before))
    }))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::Path;

    use bytes::Bytes;

    use super::*;
    use crate::engine::{Batch, Engine, FjallEngine, FjallOptions};

    const KEYS: u32 = 3_000;

    fn opened(dir: &Path, memtable_bytes: u64) -> FjallEngine {
        let options = FjallOptions {
            memtable_bytes,
            ..FjallOptions::with_hot_keys_from(b"s")
        };
        FjallEngine::open(dir, &options).expect("it opens")
    }

    fn write(engine: &FjallEngine, round: u8) {
        for key in 0..KEYS {
            let mut batch = Batch::default();
            let key = [&b"k"[..], &key.to_be_bytes()].concat();
            match round {
                9 => batch.remove(key),
                _ => batch.put(key, vec![round; 4_096]),
            }
            batch.put(&b"s"[..], vec![round]);
            engine.write(batch).expect("the disk works");
        }
    }

    fn all(image: &dyn EngineSnapshot) -> Vec<Pair> {
        // Piece by piece, as it is sent.
        let (mut all, mut after) = (Vec::<Pair>::new(), None::<Bytes>);
        loop {
            let from = after
                .as_ref()
                .map_or(Bound::Unbounded, |key| Bound::Excluded(&key[..]));
            let piece = image.range(from, Bound::Unbounded).take(100);
            let before = all.len();
            all.extend(piece.map(|pair| pair.expect("it can be read")));
            if all.len() == before {
                return all;
            }
            after = all.last().map(|(key, _)| key.clone());
        }
    }

    #[test]
    fn what_was_removed_before_an_image_is_read_is_in_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let engine = opened(dir.path(), 1 << 20);
        write(&engine, 1);
        let image = engine.image();
        write(&engine, 2);
        write(&engine, 9);
        engine.reclaim().expect("the disk works");
        let then = all(&*image);
        assert_eq!(then.len(), KEYS as usize + 1);
        assert!(then.iter().all(|(_, value)| value[0] == 1));
    }

    /// An image under way: what it must hold, and what was read of it.
    struct Sent {
        image: Box<dyn EngineSnapshot>,
        holds: BTreeMap<Bytes, Bytes>,
        read: Vec<Pair>,
    }

    impl Sent {
        /// Reads some more; whether that was the end.
        fn goes_on(&mut self, pairs: usize) -> bool {
            let after = self.read.last().map(|(key, _)| key.clone());
            let from = after
                .as_ref()
                .map_or(Bound::Unbounded, |key| Bound::Excluded(&key[..]));
            let piece = self.image.range(from, Bound::Unbounded).take(pairs);
            let before = self.read.len();
            self.read
                .extend(piece.map(|pair| pair.expect("it can be read")));
            self.read.len() == before
        }
    }

    #[test]
    fn whatever_is_written_while_an_image_is_read_it_holds_what_there_was() {
        for seed in 0..12_u64 {
            let dir = tempfile::tempdir().expect("a directory");
            let engine = opened(dir.path(), 32 << 10);
            let (mut state, mut sent, mut ended) = (BTreeMap::new(), None::<Sent>, 0);
            let mut random = seed;
            let mut below = |end: u64| {
                random = (random ^ 0x9e37_79b9)
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .rotate_left(17);
                random % end
            };
            for _ in 0..3_000 {
                let mut batch = Batch::default();
                for _ in 0..=below(3) {
                    let space = if below(2) == 0 { 'k' } else { 't' };
                    let key = Bytes::from(format!("{space}{:03}", below(300)));
                    if below(3) == 0 {
                        state.remove(&key);
                        batch.remove(key);
                    } else {
                        let value = Bytes::from(format!("{:0>300}", below(1 << 40)));
                        state.insert(key.clone(), value.clone());
                        batch.put(key, value);
                    }
                }
                engine.write(batch).expect("the disk works");
                if sent.is_none() && below(50) == 0 {
                    let (image, holds) = (engine.image(), state.clone());
                    let read = Vec::new();
                    sent = Some(Sent { image, holds, read });
                } else if below(20) == 0
                    && let Some(mut under_way) = sent.take()
                {
                    if under_way.goes_on(60) {
                        let holds: Vec<Pair> = under_way.holds.into_iter().collect();
                        assert!(holds == under_way.read, "seed {seed}");
                        ended += 1;
                    } else {
                        sent = Some(under_way);
                    }
                }
            }
            assert!(ended > 2, "seed {seed}: {ended}");
        }
    }

    #[test]
    fn an_image_stays_as_it_was_and_what_is_written_meanwhile_leaves_memory() {
        let dir = tempfile::tempdir().expect("a directory");
        let engine = opened(dir.path(), 1 << 20);
        write(&engine, 1);
        write(&engine, 2);
        let (image, another) = (engine.image(), engine.image());
        let then = all(&*image);
        assert_eq!(then.len(), KEYS as usize + 1);
        assert!(then.iter().all(|(_, value)| value[0] == 2));
        assert!(then == all(&*another), "of another node");
        for round in 3..=9 {
            write(&engine, round);
            assert!(then == all(&*image), "after round {round}");
        }
        let tree = &engine.store().keyspaces.main.tree;
        let in_memory = tree.version_memtable_size_sum();
        assert!(in_memory < 16 << 20, "{in_memory} bytes of some 70 MiB");
        engine.reclaim().expect("the disk works");
        assert!(then == all(&*image), "after a merge");
    }
}
