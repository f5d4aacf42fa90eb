use std::sync::mpsc;

use super::*;
use crate::engine::{Batch, FjallOptions};

fn put(store: &Store, key: &'static [u8]) {
    let mut batch = Batch::default();
    batch.put(key, vec![7]);
    store.write(&batch).expect("engine I/O");
}

fn open() -> (tempfile::TempDir, Store) {
    let dir = tempfile::tempdir().expect("a directory");
    let store = Store::open(dir.path(), &FjallOptions::with_hot_keys_from(b"s"));
    (dir, store.expect("engine I/O"))
}

/// Unlike rotations, this asks no worker for a merge.
fn add_runs(store: &Store, key: &'static [u8], count: usize) {
    for _ in 0..count {
        put(store, key);
        for keyspace in [&store.keyspaces.main, &store.keyspaces.hot] {
            keyspace.tree.flush_active_memtable(0).expect("engine I/O");
        }
    }
}

#[test]
fn a_backlog_needs_many_runs_and_a_running_merge() {
    let (_dir, store) = open();
    store.merging.store(true, Ordering::Relaxed);
    add_runs(&store, b"a", ENGINE_BACKLOG_RUNS - 1);
    assert!(!store.is_backlogged());
    add_runs(&store, b"a", 1);
    assert!(store.is_backlogged());
    store.merging.store(false, Ordering::Relaxed);
    assert!(!store.is_backlogged());
}

#[test]
fn a_halted_writer_merges_if_no_worker_does() {
    for key in [b"a", b"s"] {
        let (_dir, store) = open();
        add_runs(&store, key, ENGINE_HALT_RUNS);
        let (done, written) = mpsc::channel();
        std::thread::spawn(move || {
            put(&store, key);
            done.send(store).expect("the test waits");
        });
        let store = written.recv_timeout(Duration::from_mins(1));
        let store = store.expect("the write ends");
        assert_eq!(runs(&store.keyspaces.main) + runs(&store.keyspaces.hot), 0);
        assert!(store.get(key).expect("engine I/O").is_some());
    }
}

#[test]
fn the_writer_merges_the_hot_keyspace_while_a_full_merge_blocks_the_workers() {
    let dir = tempfile::tempdir().expect("a directory");
    let options = FjallOptions {
        memtable_bytes: 4 << 10,
        ..FjallOptions::with_hot_keys_from(b"s")
    };
    let store = Store::open(dir.path(), &options).expect("engine I/O");
    let put = |key: &'static [u8], bytes| {
        let mut batch = Batch::default();
        batch.put(key, vec![7; bytes]);
        store.write(&batch).expect("engine I/O");
    };
    store.merging.store(true, Ordering::Relaxed);
    let hot = &store.keyspaces.hot.tree;
    for bytes in 1..=ENGINE_HOT_RUNS_MAX {
        put(b"s", bytes);
        // Unlike a rotation, this asks no worker for a merge.
        hot.flush_active_memtable(0).expect("engine I/O");
    }
    assert_eq!(hot.l0_run_count(), ENGINE_HOT_RUNS_MAX);
    put(b"r", 8 << 10);
    assert_eq!(hot.l0_run_count(), 0);
    let value = store.get(b"s").expect("engine I/O");
    assert_eq!(value.map(|value| value.len()), Some(ENGINE_HOT_RUNS_MAX));
}
