use std::fs;
use std::ops::Bound::Unbounded;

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
            engine.flush();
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

#[test]
fn damaged_sequence_number_fails_the_open_and_loses_nothing() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let options = FjallOptions::with_hot_keys_from(HOT_KEYS_FROM);
    for value in ["old", "new"] {
        let engine = FjallEngine::open(dir.path(), &options).expect("open");
        let mut batch = Batch::default();
        batch.put("position", value);
        engine.write(batch).expect("write");
    }
    let journal = dir.path().join("1/0.jnl");
    let original = fs::read(&journal).expect("read");
    // The first batch's number follows its tag and its count of items.
    for offset in 5..13 {
        let mut damaged = original.clone();
        damaged[offset] ^= 0x80;
        fs::write(&journal, damaged).expect("write");
        assert!(FjallEngine::open(dir.path(), &options).is_err_and(|error| error.is_corruption()));
        let remains = Remains::read(dir.path(), HOT_KEYS_FROM, AfterBreak::Keep).expect("read");
        assert!(remains.is_damaged && remains.gaps.is_empty());
        let (_, value) = remains.pairs().next().expect("a pair").expect("read");
        assert_eq!(value, "new");
    }
}

#[test]
fn peek_finds_the_last_value_in_the_journal_or_the_tables() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    fill(dir.path());
    for (key, expected) in [("position", Some(149)), ("u69", Some(69)), ("u70", None)] {
        for suffices in [true, false] {
            let found = FjallEngine::peek(dir.path(), key.as_bytes(), &|_| suffices);
            assert_eq!(found.expect("read").map(|value| value[0]), expected);
        }
    }
}
