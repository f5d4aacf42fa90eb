//! Compaction after a pack.

use std::sync::atomic::Ordering::Relaxed;

use standby_interface::StateMachine;
use standby_zeo_protocol::{Oid, Tid};

use super::model::{Model, blob, delete, iterated, put};
use super::node::{Node, tiny};
use crate::FileName;
use crate::limits::{CHECKPOINT_QUIET_MS, MAINTENANCE_MIN_FREE_BYTES};

/// Objects 0 and 1 survive, 2 is deleted, and 3 is garbage.
fn packed() -> Model {
    let mut model = Model::default();
    for round in 0..12 {
        model.commit(&[
            put(0, vec![round; 100]),
            blob(1, vec![round; 70]),
            blob(3, "garbage"),
        ]);
    }
    model.commit(&[put(2, "soon deleted")]);
    let tid = model.commit(&[delete(2)]);
    model.commit(&[put(0, "after the pack time")]);
    model.pack(tid, &[3]);
    model
}

fn check_packed(model: &Model, node: &Node) {
    model.check_loads(&node.reader());
    assert_eq!(iterated(&node.reader()), model.live());
    let mut blobs = node.disk.files.names();
    blobs.retain(|name| matches!(name, FileName::Blob(..)));
    assert_eq!(blobs, [FileName::Blob(Oid(1), Tid(120))]);
    let info = node.reader().info();
    assert_eq!((info.objects, info.compacting), (2, false));
}

#[test]
fn the_digest_depends_on_the_data_and_not_on_compaction_or_resyncs() {
    let mut model = packed();
    let mut replayed = Node::with(&model);
    let mut resynced = Node::new(tiny());
    let digest = replayed.state.digest().unwrap();
    resynced.resync(&replayed, usize::MAX).unwrap();
    assert_eq!(resynced.state.digest().unwrap(), digest);
    replayed.compact();
    assert_eq!(replayed.state.digest().unwrap(), digest);

    let mut other = packed();
    let tid = model.commit(&[put(0, "a")]);
    other.commit(&[put(0, "b")]);
    let mut one = Node::with(&model);
    let mut other = Node::with(&other);
    assert_eq!((one.state.mark(), other.state.mark()), (tid.0, tid.0));
    assert_ne!(one.state.digest().unwrap(), other.state.digest().unwrap());
}

#[test]
fn compaction_survives_a_crash_at_every_operation() {
    let model = packed();
    for (operations, engine_synced) in (0..).flat_map(|count| [(count, false), (count, true)]) {
        let mut node = Node::with(&model);
        let before = node.state.disk_bytes();
        node.disk.operations_left.store(operations, Relaxed);
        let maintenance = node.state.maintenance();
        let end = std::iter::repeat_with(|| maintenance.compact_step())
            .find(|step| !matches!(step, Ok(true)));
        node.crash(engine_synced);
        node.replay(&model).unwrap();
        model.check_loads(&node.reader());
        node.compact();
        check_packed(&model, &node);
        assert!(node.state.disk_bytes() < before / 5);
        if matches!(end, Some(Ok(_))) {
            assert!(operations > 30);
            return;
        }
    }
}

#[test]
fn completely_full_disk_is_not_written_in_the_background() {
    let model = packed();
    let node = Node::with(&model);
    node.disk.free_bytes.store(0, Relaxed);
    node.disk.operations_left.store(0, Relaxed);
    let (failed, failures) = std::sync::mpsc::channel();
    let on_error = move |error| failed.send(error).unwrap();
    node.state.maintenance().spawn(on_error).unwrap();
    assert!(node.state.snapshot().unwrap().next_chunk().is_err());
    let quiet = std::time::Duration::from_millis(5 * CHECKPOINT_QUIET_MS / 2);
    assert!(failures.recv_timeout(quiet).is_err());
    assert!(node.reader().info().compacting);
}

#[test]
fn nearly_full_disk_still_frees_blobs_and_dead_files() {
    let model = packed();
    let node = Node::with(&model);
    node.disk
        .free_bytes
        .store(MAINTENANCE_MIN_FREE_BYTES, Relaxed);
    node.compact();
    check_packed(&model, &node);
}

#[test]
fn compaction_waits_for_open_snapshots() {
    let model = packed();
    let node = Node::with(&model);
    let snapshot = node.state.snapshot().unwrap();
    node.compact();
    assert!(node.reader().info().compacting);
    drop(snapshot);
    node.compact();
    check_packed(&model, &node);
}

#[test]
fn packed_transactions_cannot_be_undone() {
    let reader = Node::with(&packed()).reader();
    let after = reader.transaction_until(Tid::MAX).unwrap().unwrap();
    let before = reader
        .transaction_until(after.tid.previous())
        .unwrap()
        .unwrap();
    assert_eq!((after.undoable, after.metadata.status), (true, b' '));
    assert_eq!((before.undoable, before.metadata.status), (false, b'p'));
}
