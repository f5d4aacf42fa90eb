use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use fjall::AbstractTree as _;

use super::*;
use crate::engine::{Batch, Engine, FjallEngine, FjallOptions};

const KEYS: u32 = 3_000;

fn open(dir: &Path, memtable_bytes: u64) -> FjallEngine {
    let options = FjallOptions {
        memtable_bytes,
        ..FjallOptions::with_hot_keys_from(b"s")
    };
    FjallEngine::open(dir, &options).expect("open engine")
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
        engine.write(batch).expect("engine I/O");
    }
}

fn all(image: &dyn EngineSnapshot) -> Vec<Pair> {
    // Read in chunks, as a resync does.
    let mut all = Vec::<Pair>::new();
    let mut after = None::<Bytes>;
    loop {
        let from = after
            .as_ref()
            .map_or(Bound::Unbounded, |key| Bound::Excluded(&key[..]));
        let chunk = image.range(from, Bound::Unbounded).take(100);
        let before = all.len();
        all.extend(chunk.map(|pair| pair.expect("read pair")));
        if all.len() == before {
            return all;
        }
        after = all.last().map(|(key, _)| key.clone());
    }
}

#[test]
fn image_includes_pairs_deleted_before_it_is_read() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let engine = open(dir.path(), 1 << 20);
    write(&engine, 1);
    let image = engine.image();
    write(&engine, 2);
    write(&engine, 9);
    engine.reclaim().expect("engine I/O");
    let before_writes = all(&*image);
    assert_eq!(before_writes.len(), KEYS as usize + 1);
    assert!(before_writes.iter().all(|(_, value)| value[0] == 1));
}

/// An image being transferred, with its expected contents and the pairs read so far.
struct Transfer {
    image: Box<dyn EngineSnapshot>,
    expected: BTreeMap<Bytes, Bytes>,
    read: Vec<Pair>,
}

impl Transfer {
    /// Reads up to `pairs` more pairs. Returns whether the image was exhausted.
    fn read_more(&mut self, pairs: usize) -> bool {
        let after = self.read.last().map(|(key, _)| key.clone());
        let from = after
            .as_ref()
            .map_or(Bound::Unbounded, |key| Bound::Excluded(&key[..]));
        let chunk = self.image.range(from, Bound::Unbounded).take(pairs);
        let before = self.read.len();
        self.read.extend(chunk.map(|pair| pair.expect("read pair")));
        self.read.len() == before
    }
}

#[test]
fn image_is_unaffected_by_concurrent_writes() {
    let seeds: u64 = if cfg!(feature = "system-tests") {
        12
    } else {
        2
    };
    for seed in 0..seeds {
        let dir = tempfile::tempdir().expect("create temp dir");
        let engine = open(dir.path(), 32 << 10);
        let mut state = BTreeMap::new();
        let mut transfer = None::<Transfer>;
        let mut finished = 0;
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
            engine.write(batch).expect("engine I/O");
            if transfer.is_none() && below(50) == 0 {
                let image = engine.image();
                let expected = state.clone();
                let read = Vec::new();
                transfer = Some(Transfer {
                    image,
                    expected,
                    read,
                });
            } else if below(20) == 0
                && let Some(mut running) = transfer.take()
            {
                if running.read_more(60) {
                    let expected: Vec<Pair> = running.expected.into_iter().collect();
                    assert!(expected == running.read, "seed {seed}");
                    finished += 1;
                } else {
                    transfer = Some(running);
                }
            }
        }
        assert!(finished > 2, "seed {seed}: {finished}");
    }
}

#[test]
fn image_does_not_pin_later_writes_in_memory() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let engine = open(dir.path(), 1 << 20);
    write(&engine, 1);
    write(&engine, 2);
    let image = engine.image();
    let another = engine.image();
    let before_writes = all(&*image);
    assert_eq!(before_writes.len(), KEYS as usize + 1);
    assert!(before_writes.iter().all(|(_, value)| value[0] == 2));
    assert!(
        before_writes == all(&*another),
        "a second image has the same contents"
    );
    for round in 3..=9 {
        write(&engine, round);
        assert!(before_writes == all(&*image), "after round {round}");
    }
    let tree = &engine.store().keyspaces.main.tree;
    let in_memory = tree.version_memtable_size_sum();
    assert!(
        in_memory < 16 << 20,
        "{in_memory} bytes are in memory after writing about 70 MiB"
    );
    engine.reclaim().expect("engine I/O");
    assert!(before_writes == all(&*image), "after a merge");
}
