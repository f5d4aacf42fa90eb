//! A store that has damage and no other copy: it packs, and passes on what is intact.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use standby_interface::{MachineError, StateMachine};
use standby_zeo_protocol::{Oid, Tid};

use super::model::{Model, blob, iterated, put, read_blob};
use super::node::{Node, tiny};
use crate::frame::FILE_HEADER;
use crate::{FileName, FileSystem, Part, Reader, StoreError, StoreOptions};

const RECORDS: FileName = FileName::Records(0);
const BLOB: FileName = FileName::Blob(Oid(2), Tid(20));

/// One record file. Only the first transaction has superseded revisions.
fn model() -> Model {
    let mut model = Model::default();
    model.commit(&[put(0, "old root"), put(1, "old draft"), put(4, "kept")]);
    model.commit(&[put(0, "root"), put(1, "final"), blob(2, vec![7; 100])]);
    model.commit(&[put(3, "last")]);
    model
}

fn only_copy(model: &Model) -> Node {
    let mut node = Node::new(StoreOptions {
        is_only_copy: true,
        ..tiny()
    });
    node.replay(model).unwrap();
    node.state.checkpoint().unwrap();
    node
}

fn contents(node: &Node, name: FileName) -> Vec<u8> {
    let file = node.disk.open(name).unwrap();
    let mut bytes = vec![0; usize::try_from(file.size().unwrap()).unwrap()];
    file.read_at(&mut bytes, 0).unwrap();
    bytes
}

fn flip(node: &Node, name: FileName, at: usize) {
    let byte = contents(node, name)[at] ^ 1 << (at % 8);
    let file = node.disk.open(name).unwrap();
    file.write_at(&[byte], at as u64).unwrap();
    node.disk.sync(&[name]).unwrap();
}

fn flip_text(node: &Node, text: &str) {
    let bytes = contents(node, RECORDS);
    let at = bytes
        .windows(text.len())
        .position(|window| window == text.as_bytes());
    flip(node, RECORDS, at.unwrap());
}

/// The parts that an iteration cannot read. It must return all others as the model has them.
fn unreadable(reader: &Reader, model: &Model) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut seen = BTreeSet::new();
    let mut from = Tid::ZERO;
    while let Some(transaction) = reader.transaction_from(from).unwrap() {
        let tid = transaction.tid;
        match transaction.damage {
            Some(_) => parts.push(Part::metadata(tid)),
            None => assert_eq!(transaction.metadata.user, format!("user {}", tid.0)),
        }
        for record in reader.records(&transaction) {
            let oid = match record {
                Ok(record) => {
                    assert_eq!(record.data, model.revisions[&(record.oid, tid)].data);
                    record.oid
                }
                Err(StoreError::Unreadable { part, .. }) => {
                    parts.push(part);
                    part.oid.unwrap()
                }
                Err(error) => panic!("{error}"),
            };
            assert!(seen.insert((oid, tid)));
        }
        from = tid.next();
    }
    assert_eq!(seen, model.live());
    parts
}

/// Like [`Node::resync`]. Returns the number of losses after the last chunk.
fn resync(to: &mut Node, from: &Node, chunks: usize) -> Result<Option<u64>, MachineError> {
    let mut snapshot = from.state.snapshot_after(&to.state.snapshot_cursor())?;
    to.state.begin_restore()?;
    for _ in 0..chunks {
        let Some(chunk) = snapshot.next_chunk()? else {
            to.state.finish_restore(snapshot.position())?;
            return Ok(Some(snapshot.losses()));
        };
        to.state.restore_chunk(chunk)?;
    }
    to.state.suspend_restore().map(|_| None)
}

#[test]
fn any_bad_byte_costs_one_part_and_stops_neither_a_resync_nor_a_pack() {
    let intact = model();
    let mut packed = intact.clone();
    packed.pack(intact.last, &[]);
    for at in 0..contents(&only_copy(&intact), RECORDS).len() {
        let mut source = only_copy(&intact);
        let mut copy = Node::new(tiny());
        flip(&source, RECORDS, at);
        source.crash(true);
        let lost = unreadable(&source.reader(), &intact);
        assert_eq!(lost.len(), usize::from(at >= FILE_HEADER.len()), "{at}");
        let losses = resync(&mut copy, &source, usize::MAX).unwrap();
        assert_eq!(losses, Some(lost.len() as u64), "{at}");
        assert_eq!(unreadable(&copy.reader(), &intact), lost, "{at}");

        // A pack removes dead revisions, and replaces metadata.
        let is_live = |part: &Part| {
            part.oid
                .is_some_and(|oid| packed.live().contains(&(oid, part.tid)))
        };
        let remaining = lost.iter().filter(|part| is_live(part)).count() as u64;
        for node in [&mut source, &mut copy] {
            node.replay(&packed).unwrap();
            node.compact();
            assert!(!node.reader().info().compacting, "{at}");
            assert_eq!(node.state.losses(), remaining, "{at}");
            if remaining == 0 {
                packed.check_loads(&node.reader());
            } else {
                assert_eq!(unreadable(&node.reader(), &packed), lost, "{at}");
            }
        }
    }
}

#[test]
fn a_pack_removes_a_damaged_old_revision_that_nothing_has_read() {
    let mut model = model();
    let mut node = only_copy(&model);
    flip_text(&node, "old draft");
    model.pack(model.last, &[]);
    node.replay(&model).unwrap();
    node.compact();
    assert!(node.disk.open(RECORDS).is_err());
    assert_eq!(iterated(&node.reader()), model.live());
}

#[test]
fn a_failed_compaction_rests_until_the_next_pack() {
    let mut model = model();
    model.pack(Tid(20), &[]);
    let mut node = only_copy(&model);
    let maintenance = node.state.maintenance();
    node.disk.operations_left.store(0, Relaxed);
    assert!(maintenance.compact_step().is_err());
    node.disk.operations_left.store(u64::MAX, Relaxed);
    assert!(!maintenance.compact_step().unwrap());
    assert!(node.reader().compaction_failure().is_some());
    model.pack(model.last, &[]);
    node.replay(&model).unwrap();
    assert_eq!(node.reader().compaction_failure(), None);
    node.compact();
    assert_eq!(iterated(&node.reader()), model.live());
}

#[test]
fn only_the_only_copy_opens_with_a_short_or_missing_file() {
    for is_missing in [false, true] {
        let mut model = model();
        model.stage(b"open");
        let mut node = only_copy(&model);
        let len = contents(&node, RECORDS).len() as u64;
        node.disk.open(RECORDS).unwrap().truncate(len - 1).unwrap();
        node.disk.sync(&[RECORDS]).unwrap();
        if is_missing {
            for name in node.disk.list().unwrap() {
                node.disk.remove(name).unwrap();
            }
        }
        assert!(crate::ZeoState::open(node.disk.clone(), node.disk.clone(), tiny()).is_err());
        node.crash(true);
        model.commit(&[put(5, "later")]);
        node.replay(&model).unwrap();
        let lost = unreadable(&node.reader(), &model);
        assert_eq!(lost.len(), if is_missing { 10 } else { 1 });
    }
}

#[test]
fn a_lost_blob_is_passed_on_wherever_the_resync_breaks_and_is_reported_once() {
    let model = model();
    for chunks in 1..20 {
        let source = only_copy(&model);
        let reports = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&reports);
        let mut copy = Node::new(StoreOptions {
            on_damage: Some(Arc::new(move |_| _ = counter.fetch_add(1, Relaxed))),
            ..tiny()
        });
        flip(&source, BLOB, 0);
        resync(&mut copy, &source, chunks).unwrap();
        copy.crash(false);
        let finished = resync(&mut copy, &source, usize::MAX);
        finished.unwrap_or_else(|error| panic!("after {chunks} chunks: {error}"));
        copy.crash(false);
        assert!(copy.reader().open_blob(Oid(2), Tid(20)).is_err());
        assert_eq!((copy.state.losses(), reports.load(Relaxed)), (1, 0));
        assert_eq!(iterated(&copy.reader()), model.live());

        let restored = copy.disk.create(BLOB).unwrap();
        restored.write_at(&[7; 100], 0).unwrap();
        assert!(read_blob(&copy.reader(), Oid(2), Tid(20)).is_some());
    }
}

#[test]
fn a_receiver_keeps_what_it_has() {
    let mut model = model();
    let mut copy = Node::with(&model);
    model.commit(&[put(5, "later")]);
    let source = only_copy(&model);
    flip_text(&source, "final");
    source.disk.remove(BLOB).unwrap();
    assert_eq!(resync(&mut copy, &source, usize::MAX).unwrap(), Some(0));
    model.check_loads(&copy.reader());
    assert_eq!(source.state.losses(), 0);
}

#[test]
fn a_checkpoint_rewrites_a_deleted_record_file() {
    let mut model = Model::default();
    model.commit(&[put(0, "durable")]);
    let mut node = only_copy(&model);
    model.commit(&[put(1, "not yet durable")]);
    node.replay(&model).unwrap();
    node.disk.remove(RECORDS).unwrap();
    node.state.checkpoint().unwrap();
    model.commit(&[put(2, "appended to the copy")]);
    node.replay(&model).unwrap();
    node.state.checkpoint().unwrap();

    node.crash(false);
    assert_eq!(node.disk.list().unwrap(), [RECORDS]);
    assert_eq!(unreadable(&node.reader(), &model), []);
}

#[test]
fn later_checkpoints_name_the_cause_of_a_failed_one() {
    let mut model = Model::default();
    model.commit(&[put(0, "root")]);
    let mut node = only_copy(&model);
    model.commit(&[blob(2, vec![7; 100])]);
    node.replay(&model).unwrap();
    node.disk.remove(BLOB).unwrap();
    for _ in 0..2 {
        let error = node.state.maintenance().checkpoint().unwrap_err();
        assert!(error.to_string().contains("missing file: Blob"), "{error}");
    }

    node.crash(false);
    node.replay(&model).unwrap();
    assert_eq!(contents(&node, BLOB), [7; 100]);
}

#[test]
fn a_missing_blob_that_a_pack_keeps_is_damage_during_the_compaction_too() {
    let mut model = model();
    model.pack(model.last, &[]);
    let node = only_copy(&model);
    node.disk.remove(BLOB).unwrap();
    assert!(node.reader().info().compacting);
    assert!(node.reader().open_blob(Oid(2), Tid(20)).is_err());
}
