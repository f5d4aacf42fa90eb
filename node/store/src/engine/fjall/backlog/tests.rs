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
