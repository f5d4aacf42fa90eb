use std::fs;
use std::time::{Duration, Instant};

use super::*;
use crate::engine::{AfterBreak, Engine as _, FjallEngine, Remains};

const POSITION: &[u8] = b"position";

fn open(dir: &Path) -> FjallEngine {
    let options = FjallOptions {
        undo_keys: &[POSITION],
        ..FjallOptions::with_hot_keys_from(b"l")
    };
    FjallEngine::open(dir, &options).unwrap()
}

fn write(engine: &FjallEngine, key: &'static [u8], value: Option<Vec<u8>>) {
    let changes = vec![(key.into(), value.map(Bytes::from))];
    engine.write(Batch { changes }).unwrap();
}

fn await_condition(holds: impl Fn() -> bool) {
    let started = Instant::now();
    while !holds() {
        assert!(started.elapsed() < Duration::from_mins(1), "timed out");
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn flush(store: &Store) {
    store.rotate_now().unwrap();
    await_condition(|| store.keyspaces.main.sealed_memtable_count() == 0);
}

/// Journals a new position with an undo record, as version 0.2.0 did before it flushed records.
fn write_undo_record(store: &Store) {
    let Keyspaces { main, hot, .. } = &store.keyspaces;
    let mut batch = store.database.batch();
    batch.insert(hot, POSITION, "new");
    batch.insert(main, POSITION, "old");
    store.journal.commit(&store.database, batch).unwrap();
    assert!(main.tree.active_memtable().items.back().unwrap().remove());
}

#[test]
fn an_undo_record_takes_the_position_back_unless_a_later_record_was_flushed() {
    for (is_flushed, expected) in [(false, "old"), (true, "new")] {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path());
        write_undo_record(&engine.store());
        if is_flushed {
            write(&engine, b"k", Some(vec![7]));
            flush(&engine.store());
        }
        drop(engine);
        assert_eq!(open(dir.path()).get(POSITION).unwrap().unwrap(), expected);
    }
}

#[test]
fn an_undo_record_stays_void_when_all_later_records_are_merged_away() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    write_undo_record(&engine.store());
    write(&engine, b"k", Some(vec![7]));
    flush(&engine.store());
    drop(engine);
    let engine = open(dir.path());
    write(&engine, b"k", None);
    engine.reclaim().unwrap();
    assert_eq!(engine.store().keyspaces.main.table_count(), 0);
    drop(engine);
    assert_eq!(open(dir.path()).get(POSITION).unwrap().unwrap(), "new");
}

#[test]
fn canceling_undo_records_hides_no_position_from_a_salvage() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    write(&engine, POSITION, Some(vec![7]));
    write(&engine, b"k", None);
    flush(&engine.store());
    drop(engine);
    let remains = Remains::read(dir.path(), b"l", AfterBreak::Keep).unwrap();
    let pairs: Vec<_> = remains.pairs().map(Result::unwrap).collect();
    assert_eq!(pairs, [(POSITION.into(), vec![7].into())]);
}

#[test]
fn pacing_finds_each_table_by_its_number() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    write(&engine, b"k", Some(vec![7]));
    let store = engine.store();
    flush(&store);
    let tables = files_of(&store.keyspaces.main).concat();
    let found = super::super::pacing::newest(store.keyspaces.main.path());
    assert_eq!(found.collect::<Vec<_>>(), [tables[0].path.to_path_buf()]);
}

#[test]
fn the_last_owner_of_a_merged_table_deletes_it() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let store = engine.store();
    for value in [1, 2] {
        write(&engine, b"k", Some(vec![value]));
        flush(&store);
    }
    let mut pinned = PinnedTables::default();
    let runs = files_of(&store.keyspaces.main);
    let paths: Vec<_> = runs
        .concat()
        .iter()
        .map(|table| table.path.to_path_buf())
        .collect();
    pinned.replace(runs);
    engine.reclaim().unwrap();
    assert!(!paths.is_empty() && paths.iter().all(|path| path.exists()));
    pinned.replace(Vec::new());
    drop(pinned);
    await_condition(|| paths.iter().all(|path| fs::metadata(path).is_err()));
}

#[test]
fn the_hints_of_an_earlier_version_outlast_a_start_but_not_a_rewrite() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()));
    let hints = dir.path().join("1/hints");
    fs::create_dir(&hints).unwrap();
    let engine = open(dir.path());
    write(&engine, b"k", Some(vec![7]));
    assert!(hints.exists());
    engine.reclaim().unwrap();
    assert!(!hints.exists());
}

#[test]
fn a_scrub_lets_go_of_converted_tables() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    write(&engine, POSITION, Some(vec![7]));
    write(&engine, b"k123456789012", Some(vec![7]));
    flush(&engine.store());
    let files = engine.files().unwrap();
    engine.convert().unwrap();
    assert!(engine.store().is_current());
    let error = files.scrub(0..=u64::MAX, &mut Vec::new()).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::Interrupted);
}
