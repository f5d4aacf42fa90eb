use super::*;
use crate::engine::{Batch, FjallOptions};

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
    assert_eq!(value.map(|it| it.len()), Some(ENGINE_HOT_RUNS_MAX));
}
