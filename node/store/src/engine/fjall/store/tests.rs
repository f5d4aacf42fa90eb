use std::fs;
use std::time::{Duration, Instant};

use fjall::AbstractTree as _;

use super::*;
use crate::engine::{AfterBreak, Engine as _, FjallEngine, Remains};

const POSITION: &[u8] = b"position";

fn open(dir: &Path) -> FjallEngine {
    FjallEngine::open(dir, &FjallOptions::with_hot_keys_from(b"l")).unwrap()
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

impl Store {
    /// Waits until everything written so far is in tables.
    fn flush(&self) {
        self.rotate_memtables(&mut self.unflushed.lock()).unwrap();
        drop(std::mem::take(&mut *self.pinned.lock()));
        let Keyspaces { main, hot, .. } = &self.keyspaces;
        await_condition(|| main.sealed_memtable_count() + hot.sealed_memtable_count() == 0);
    }

    /// Merges all tables of the main keyspace, and lets fjall release the old ones.
    fn merge(&self) {
        self.keyspaces.main.major_compact().unwrap();
        let mut batch = self.database.batch();
        batch.remove(&self.keyspaces.hot, "unused");
        self.journal.commit(&self.database, batch).unwrap();
        self.flush();
    }
}

/// Lets the tests of other modules flush and merge.
impl FjallEngine {
    pub(crate) fn flush(&self) {
        self.store().flush();
    }

    pub(crate) fn merge(&self) {
        self.store().merge();
    }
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
            engine.flush();
        }
        drop(engine);
        assert_eq!(open(dir.path()).get(POSITION).unwrap().unwrap(), expected);
    }
}

#[test]
fn canceling_undo_records_hides_no_position_from_a_salvage() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    write(&engine, POSITION, Some(vec![7]));
    // Versions up to 0.9.0 canceled an undo record with a deletion in the main keyspace.
    let store = engine.store();
    let mut batch = store.database.batch();
    batch.remove(&store.keyspaces.main, POSITION);
    store.journal.commit(&store.database, batch).unwrap();
    drop(store);
    engine.flush();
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
    store.flush();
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
        store.flush();
    }
    let mut pinned = PinnedTables::default();
    let runs = files_of(&store.keyspaces.main);
    let paths: Vec<_> = runs
        .concat()
        .iter()
        .map(|table| table.path.to_path_buf())
        .collect();
    pinned.replace(runs);
    engine.merge();
    assert!(!paths.is_empty() && paths.iter().all(|path| path.exists()));
    pinned.replace(Vec::new());
    drop(pinned);
    await_condition(|| paths.iter().all(|path| fs::metadata(path).is_err()));
}

#[test]
fn damaged_manifest_fails_the_open_and_loses_no_table() {
    let dir = tempfile::tempdir().unwrap();
    let options = FjallOptions::with_hot_keys_from(b"l");
    let keys = |engine: &FjallEngine| -> Vec<_> {
        let pairs = engine.range(Bound::Unbounded, Bound::Unbounded);
        pairs.map(|pair| pair.unwrap().0).collect()
    };
    let engine = open(dir.path());
    write(&engine, b"flushed", Some(vec![7]));
    engine.flush();
    engine.store().keyspaces.main.major_compact().unwrap();
    write(&engine, b"journaled", Some(vec![7]));
    engine.persist().unwrap();
    drop(engine);
    let list = |dir: &Path| {
        fs::read_dir(dir)
            .unwrap()
            .map(|entry| entry.unwrap().path())
    };
    let mut files = Vec::new();
    // A start removes the replaced manifests, but a merge that it resumes replaces another.
    for _ in 0..10 {
        drop(open(dir.path()));
        files = vec![dir.path().join("1/version")];
        for keyspace in list(&dir.path().join("1/keyspaces")) {
            files.extend(list(&keyspace).filter(|path| path.is_file()));
        }
        if files.len() == 7 {
            break;
        }
    }
    assert_eq!(files.len(), 7);
    for file in files {
        let intact = fs::read(&file).unwrap();
        let is_refused = |damaged: Option<&[u8]>| {
            damaged
                .map_or_else(|| fs::remove_file(&file), |bytes| fs::write(&file, bytes))
                .unwrap();
            let opened = FjallEngine::open(dir.path(), &options).map(|engine| keys(&engine));
            fs::write(&file, &intact).unwrap();
            match &opened {
                Ok(keys) => assert_eq!(keys, &["flushed", "journaled"]),
                Err(error) => assert!(error.is_corruption(), "{}: {error}", file.display()),
            }
            opened.is_err()
        };
        assert!(is_refused(None) && is_refused(Some(&intact[..intact.len() / 2])));
        for at in (0..intact.len()).step_by(intact.len() / 20 * 3 + 1) {
            let mut flipped = intact.clone();
            flipped[at] ^= 0x41;
            let is_harmless = file.ends_with("current") && at >= 8;
            assert_eq!(is_refused(Some(&flipped)), !is_harmless, "{at}");
        }
    }
    assert_eq!(keys(&open(dir.path())), ["flushed", "journaled"]);
}
