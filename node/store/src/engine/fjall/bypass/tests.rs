use std::collections::BTreeMap;
use std::fs;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::time::{Instant, SystemTime};

use bytes::Bytes;

use super::*;
use crate::engine::{Engine, FjallEngine, FjallOptions, Pair};

const MEMTABLE_BYTES: u64 = 64 << 10;
const POSITION: &[u8] = b"position";
const VALUE_BYTES: usize = 1_000;
const TIMEOUT: Duration = Duration::from_mins(1);

fn open(dir: &Path, position_keys: &'static [&'static [u8]]) -> FjallEngine {
    let options = FjallOptions {
        memtable_bytes: MEMTABLE_BYTES,
        position_keys,
        ..FjallOptions::with_hot_keys_from(b"l")
    };
    FjallEngine::open(dir, &options).expect("open engine")
}

/// Creates an engine with one durable record.
fn create(dir: &Path) -> FjallEngine {
    append(&open(dir, &[]));
    // Opening trims the journal's preallocated zeros, which are slow to copy.
    open(dir, &[POSITION])
}

fn record_key(number: u32) -> Vec<u8> {
    [&b"k"[..], &number.to_be_bytes()].concat()
}

/// Adds the next record, and returns its number.
fn append(engine: &FjallEngine) -> u32 {
    let (number, mut batch) = (position(engine) + 1, Batch::default());
    batch.put(record_key(number), vec![7; VALUE_BYTES]);
    batch.put(POSITION, number.to_be_bytes().to_vec());
    engine.write(batch).expect("engine I/O");
    number
}

fn position(engine: &FjallEngine) -> u32 {
    let value = engine.get(POSITION).expect("engine I/O");
    value.map_or(0, |it| {
        u32::from_be_bytes(it[..].try_into().expect("4 bytes"))
    })
}

fn all(engine: &FjallEngine) -> Vec<Pair> {
    let pairs = engine.range(Bound::Unbounded, Bound::Unbounded);
    pairs.map(|pair| pair.expect("read pair")).collect()
}

/// Appends until the memtables are sealed, and returns the last number.
fn fill_memtable(engine: &FjallEngine) -> u32 {
    loop {
        let number = append(engine);
        if !engine.store().has_unflushed_writes() {
            return number;
        }
    }
}

fn await_flush(keyspace: &Keyspace) {
    let started = Instant::now();
    while keyspace.sealed_memtable_count() > 0 {
        assert!(started.elapsed() < TIMEOUT, "the flush does not finish");
        sleep(Duration::from_millis(1));
    }
}

/// The files below `dir` with their sizes and times; `None` if one vanishes meanwhile.
fn files(dir: &Path) -> Option<BTreeMap<PathBuf, (u64, SystemTime)>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).ok()? {
        let path = entry.ok()?.path();
        let metadata = path.metadata().ok()?;
        if metadata.is_dir() {
            found.extend(files(&path)?);
        }
        found.insert(path, (metadata.len(), metadata.modified().ok()?));
    }
    Some(found)
}

/// Copies the files at one instant, which is what a kill leaves.
fn killed(dir: &Path) -> tempfile::TempDir {
    let attempt = || {
        let (copy, before) = (tempfile::tempdir().ok()?, files(dir)?);
        for path in before.keys() {
            let target = copy.path().join(path.strip_prefix(dir).ok()?);
            if path.is_dir() {
                fs::create_dir(target).ok()?;
            } else {
                fs::copy(path, target).ok()?;
            }
        }
        (files(dir)? == before).then_some(copy)
    };
    (0..1_000)
        .find_map(|_| attempt())
        .expect("the files settle")
}

/// Opens a copy without the bypass, as version 0.1.0 does, checks that it holds exactly the records
/// up to its position, and returns that.
fn position_after_kill(dir: &Path) -> u32 {
    let copy = killed(dir);
    let positions = [(); 2].map(|()| {
        let engine = open(copy.path(), &[]);
        let expected = (1..=position(&engine))
            .map(record_key)
            .chain([POSITION.to_vec()]);
        assert!(all(&engine).into_iter().map(|(key, _)| key).eq(expected));
        position(&engine)
    });
    assert_eq!(positions[0], positions[1], "a second start agrees");
    positions[0]
}

#[test]
fn bulk_writes_are_not_journaled() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let engine = create(dir.path());
    while append(&engine) < 1_000 {}
    drop(engine);
    assert_eq!(position(&open(dir.path(), &[])), 1_000);
    let journal = fs::metadata(dir.path().join("1/0.jnl")).expect("the journal exists");
    assert!(journal.len() < MEMTABLE_BYTES, "{} bytes", journal.len());
}

#[test]
fn kill_before_the_flush_takes_the_position_back() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let engine = create(dir.path());
    let store = engine.store();
    let Keyspaces { main, hot, .. } = &store.keyspaces;
    let flushed = fill_memtable(&engine);
    [main, hot].into_iter().for_each(await_flush);
    let flush_blocked = main.tree.get_flush_lock();
    let sealed = fill_memtable(&engine);
    append(&engine);
    // The new position is in the journal and in a file, but its records are nowhere.
    await_flush(hot);
    assert_eq!(position_after_kill(dir.path()), flushed);
    let durable = engine.durable_position(POSITION).expect("a position");
    assert_eq!(durable[..], flushed.to_be_bytes());
    drop(flush_blocked);
    await_flush(main);
    assert_eq!(position_after_kill(dir.path()), sealed);
}

#[test]
fn kill_before_the_hot_keyspace_is_flushed_keeps_the_new_position() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let engine = create(dir.path());
    let store = engine.store();
    let _flush_blocked = store.keyspaces.hot.tree.get_flush_lock();
    let sealed = fill_memtable(&engine);
    await_flush(&store.keyspaces.main);
    assert_eq!(position_after_kill(dir.path()), sealed);
}

#[test]
fn persist_covers_few_and_many_unjournaled_writes() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let engine = create(dir.path());
    for count in [10, 40, 100] {
        let last = position(&engine) + count;
        while append(&engine) < last {}
        assert!(
            position_after_kill(dir.path()) < last,
            "the journal was bypassed"
        );
        engine.persist().expect("engine I/O");
        assert_eq!(position_after_kill(dir.path()), last);
    }
}

#[test]
fn undo_records_stay_void_when_all_later_records_are_merged_away() {
    for restarts in [false, true] {
        let dir = tempfile::tempdir().expect("create temp dir");
        let mut engine = create(dir.path());
        let last = fill_memtable(&engine);
        await_flush(&engine.store().keyspaces.main);
        let copy = killed(dir.path());
        let path = if restarts { copy.path() } else { dir.path() };
        if restarts {
            engine = open(path, &[POSITION]);
        }
        let mut batch = Batch::default();
        (1..=last).for_each(|number| batch.remove(record_key(number)));
        engine.write(batch).expect("engine I/O");
        engine.reclaim().expect("engine I/O");
        assert_eq!(engine.store().keyspaces.main.table_count(), 0);
        drop(engine);
        let expected = (Bytes::from(POSITION), last.to_be_bytes().to_vec().into());
        assert_eq!(all(&open(path, &[])), [expected]);
    }
}

#[test]
fn last_put_of_a_key_wins_within_and_across_batches() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let engine = create(dir.path());
    while append(&engine) < 8 {}
    for values in [["a", "b"], ["c", "d"]] {
        let mut batch = Batch::default();
        for value in values {
            batch.put(record_key(8), value);
        }
        engine.write(batch).expect("engine I/O");
        assert_eq!(all(&engine)[7].1, values[1]);
    }
    drop(engine);
    assert_eq!(all(&open(dir.path(), &[]))[7].1, "d");
}

#[test]
fn readers_never_see_an_undo_record() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let engine = create(dir.path());
    let before = all(&engine);
    // As between a commit and the removal of its misplaced keys.
    let inserted = engine.store().keyspaces.main.insert(POSITION, "old");
    inserted.expect("engine I/O");
    assert_eq!(all(&engine), before);
}
