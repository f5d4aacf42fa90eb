use std::fs;
use std::ops::Bound::Unbounded;
use std::path::PathBuf;

use super::*;
use crate::engine::{Batch, Engine as _, FjallEngine, FjallOptions};

const HOT_KEYS_FROM: &[u8] = b"l";

/// Fills tables and a journal, and returns the contents.
fn fill(dir: &Path) -> Vec<Pair> {
    let options = FjallOptions {
        memtable_bytes: 32 << 10,
        ..FjallOptions::with_hot_keys_from(HOT_KEYS_FROM)
    };
    let mut engine = FjallEngine::open(dir, &options).expect("open");
    for number in 0..150 {
        if number == 100 {
            // Only tables have the earlier pairs, as after fjall has deleted a journal.
            engine.reclaim().expect("flush");
            drop(engine);
            fs::write(dir.join("1/0.jnl"), "").expect("write");
            fs::remove_file(dir.join("1/synced-0.sealed")).expect("remove");
            engine = FjallEngine::open(dir, &options).expect("open");
        }
        let mut batch = Batch::default();
        batch.put(format!("k{number:03}"), vec![number; 500]);
        batch.put(&b"position"[..], vec![number]);
        if number % 70 == 69 {
            batch.remove(format!("k{:03}", number - 60));
            batch.put(format!("u{number}"), vec![number]);
        }
        engine.write(batch).expect("write");
    }
    let pairs = engine.range(Unbounded, Unbounded);
    pairs.collect::<Result<_, _>>().expect("read")
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten();
    let below = |path: PathBuf| {
        if path.is_dir() {
            files(&path)
        } else {
            vec![path]
        }
    };
    paths.flat_map(|entry| below(entry.path())).collect()
}

#[test]
fn every_difference_is_inside_a_reported_gap() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let expected = fill(dir.path());
    // Opening trims the preallocated journal.
    drop(FjallEngine::open(
        dir.path(),
        &FjallOptions::with_hot_keys_from(HOT_KEYS_FROM),
    ));
    let read = || {
        let remains = Remains::read(dir.path(), HOT_KEYS_FROM, AfterBreak::Keep).expect("read");
        let pairs: Vec<_> = remains.pairs().map(|pair| pair.expect("read")).collect();
        (remains, pairs)
    };
    let (remains, pairs) = read();
    assert!(!remains.is_damaged && pairs == expected);

    let mut lossy = 0;
    for file in files(dir.path()) {
        let original = fs::read(&file).expect("read");
        for offset in (0..original.len()).step_by(original.len() / 6 + 1) {
            let mut damaged = original.clone();
            damaged[offset] ^= 1;
            fs::write(&file, damaged).expect("write");
            let (remains, pairs) = read();
            let missing = expected.iter().filter(|pair| !pairs.contains(pair));
            for (key, _) in missing.chain(pairs.iter().filter(|pair| !expected.contains(pair))) {
                let is_reported = remains.gaps.iter().any(|gap| gap.touches(key));
                assert!(remains.is_damaged && is_reported, "{file:?} at {offset}");
            }
            if pairs.len() < expected.len() && file.extension().is_none() {
                assert!(expected.len() - pairs.len() < 12, "more than a block");
                lossy += 1;
            }
        }
        fs::write(&file, original).expect("write");
    }
    assert!(lossy > 0);
}
