//! Tests of reclaiming the disk space of deleted pairs.

use std::ops::Bound;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use standby_store::engine::{Batch, Engine, FjallEngine, FjallOptions, Reclaimed};

use crate::support::on_tmpfs;

const MIB: u64 = 1 << 20;
const VALUE_BYTES: usize = 64 << 10;
/// Enough to fill several memtables. An unpaced writer can keep the engine's workers busy for the
/// whole minute that a merge waits for them.
const UNPACED_WRITES: u32 = 50_000;

fn open(dir: &Path) -> FjallEngine {
    let options = FjallOptions {
        memtable_bytes: MIB,
        ..FjallOptions::with_hot_keys_from(b"s")
    };
    FjallEngine::open(dir, &options).unwrap()
}

fn write(engine: &FjallEngine, number: u32, value: Option<Vec<u8>>) {
    let mut batch = Batch::default();
    let key = [&b"r"[..], &number.to_be_bytes()].concat();
    match value {
        Some(value) => batch.put(key, value),
        None => batch.remove(key),
    }
    batch.put(&b"s"[..], number.to_be_bytes().to_vec());
    engine.write(batch).unwrap();
}

fn populate(engine: &FjallEngine, bytes: u64) -> u32 {
    let count = u32::try_from(bytes / VALUE_BYTES as u64).unwrap();
    (0..count).for_each(|number| write(engine, number, Some(vec![7; VALUE_BYTES])));
    count
}

/// An incompressible value.
fn noise(seed: u32) -> Vec<u8> {
    let mut state = u64::from(seed) + 1;
    let next = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (state >> 56) as u8
    };
    std::iter::repeat_with(next).take(VALUE_BYTES).collect()
}

fn records(engine: &FjallEngine) -> usize {
    let from = Bound::Included(&b"r"[..]);
    let to = Bound::Excluded(&b"s"[..]);
    engine.range(from, to).map(Result::unwrap).count()
}

/// Size of all files under `dir`, including obsolete ones.
fn files_bytes(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).unwrap().map(Result::unwrap);
    let bytes = entries.map(|entry| match entry.metadata().unwrap() {
        metadata if metadata.is_dir() => files_bytes(&entry.path()),
        metadata => metadata.len(),
    });
    bytes.sum()
}

#[test]
fn reclaim_frees_deleted_pairs_without_blocking_writes() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let count = populate(&engine, 32 * MIB);
    let image = engine.snapshot();
    (1..count).for_each(|number| write(&engine, number, None));
    assert!(
        engine.disk_bytes() > 30 * MIB,
        "deletions are still tombstones"
    );

    let done = AtomicBool::new(false);
    let written = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let numbers = (count..).take_while(|_| !done.load(Ordering::Relaxed));
            numbers
                .map(|number| {
                    write(&engine, number, Some(vec![8; 10]));
                    if number - count > UNPACED_WRITES {
                        std::thread::sleep(Duration::from_millis(1));
                    }
                })
                .count()
        });
        assert_eq!(engine.reclaim().unwrap(), Reclaimed::Done);
        done.store(true, Ordering::Relaxed);
        writer.join().unwrap()
    });
    assert!(written > 0);
    assert_eq!(records(&engine), 1 + written);
    let all = (Bound::Unbounded, Bound::Unbounded);
    assert_eq!(
        image.range(all.0, all.1).count(),
        count as usize + 1,
        "a snapshot keeps its data"
    );

    drop(image);
    assert_eq!(engine.reclaim().unwrap(), Reclaimed::Done);
    let left = written as u64 * 200 + 2 * MIB;
    assert!(engine.disk_bytes() < left, "{} bytes", engine.disk_bytes());
    let files = files_bytes(&dir.path().join("1/keyspaces"));
    assert!(files < left, "{files} bytes of files");
    drop(engine);
    assert_eq!(records(&open(dir.path())), 1 + written);
}

#[test]
fn reclaim_releases_obsolete_files_before_checking_free_space() {
    on_tmpfs(380, |dir| {
        let engine = open(&dir.join("engine"));
        (0..1_600).for_each(|number| write(&engine, number, Some(noise(number))));
        let image = engine.snapshot();
        assert_eq!(engine.reclaim().unwrap(), Reclaimed::Done);
        let outcome = engine.reclaim().unwrap();
        assert!(
            matches!(outcome, Reclaimed::InsufficientSpace { .. }),
            "{outcome:?}"
        );
        drop(image);
        assert_eq!(engine.reclaim().unwrap(), Reclaimed::Done);
    });
}

#[test]
fn reclaim_is_refused_when_the_live_data_does_not_fit() {
    on_tmpfs(432, |dir| {
        let engine = open(&dir.join("engine"));
        let count = populate(&engine, 176 * MIB);
        let outcome = engine.reclaim().unwrap();
        assert!(
            matches!(outcome, Reclaimed::InsufficientSpace { needed_bytes, free_bytes }
        if needed_bytes > 176 * MIB && free_bytes < 176 * MIB),
            "{outcome:?}"
        );
        // With less live data, the merge needs less space.
        (8..count).for_each(|number| write(&engine, number, None));
        assert_eq!(engine.reclaim().unwrap(), Reclaimed::Done);
        assert!(engine.disk_bytes() < 2 * MIB);
        assert_eq!(records(&engine), 8);
    });
}
