//! Commits, stages and the reads of transactions.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use parking_lot::Mutex;
use standby_interface::StateMachine;
use standby_zeo_protocol::{Oid, Tid};

use super::model::{Model, blob, put};
use super::node::{Node, tiny};
use crate::frame::{FILE_HEADER, Header};
use crate::limits::{INDEX_BATCH, RECENT_CACHE_DIVISOR};
use crate::scanner::Scanner;
use crate::{
    Command, Commit, Committed, FileName, FileSystem, Load, Metadata, Observer, StageId,
    StoreOptions,
};

#[derive(Default)]
struct Recorder(Mutex<Vec<Committed>>);

impl Observer for Recorder {
    fn committed(&self, commits: &[Committed]) {
        self.0.lock().extend_from_slice(commits);
    }

    fn resynced(&self) {}
}

#[test]
fn large_commit_becomes_visible_at_once() {
    let mut model = Model::default();
    let first = model.commit(&[put(0, "old")]);
    let mut node = Node::with(&model);
    let recorder = Arc::new(Recorder::default());
    node.state.set_observer(recorder.clone());
    let writes: Vec<_> = (0..40)
        .map(|oid| put(oid % 30, format!("new {oid}")))
        .collect();
    let second = model.commit_staged(&writes, usize::MAX);
    let (commit, pieces) = model.log[1..].split_last().unwrap();
    assert_eq!(node.state.apply(pieces).unwrap().len(), pieces.len());

    let mut steps = 0;
    while node
        .state
        .apply(std::slice::from_ref(commit))
        .unwrap()
        .is_empty()
    {
        node.state.checkpoint().unwrap();
        assert_eq!(node.reader().last_tid(), first);
        model.check_loads(&node.reader());
        steps += 1;
    }
    assert!(steps > 10);
    model.check_loads(&node.reader());
    let commits = recorder.0.lock();
    assert_eq!(
        (commits.len(), commits[0].tid, commits[0].oids.len()),
        (1, second, 30)
    );
}

#[test]
fn commit_without_its_predecessor_or_stage_is_skipped() {
    let mut model = Model::default();
    let last = model.commit(&[put(0, "root")]);
    for (previous, tid, stage) in [
        (Tid(3), Tid(99), None),
        (last, last, None),
        (last, Tid(99), Some(StageId(7))),
    ] {
        let metadata = Metadata::default();
        let changes = "".into();
        model.push(&Command::Commit(Commit {
            previous,
            tid,
            metadata,
            new_objects: 0,
            stage,
            changes,
        }));
    }
    assert_eq!(Node::with(&model).reader().last_tid(), last);
}

#[test]
fn as_of_hides_later_commits() {
    let mut model = Model::default();
    let first = model.commit(&[put(0, "a")]);
    model.commit(&[put(0, "b"), put(1, "c")]);
    let reader = Node::with(&model).reader();
    let current = Load::Found {
        data: "a".into(),
        start: first,
        end: None,
    };
    assert_eq!(
        reader.load_before(Oid(0), Tid::MAX, first).unwrap(),
        current
    );
    assert_eq!(reader.try_load_before(Oid(0), Tid::MAX, first), None);
    assert_eq!(
        reader.load_before(Oid(1), Tid::MAX, first).unwrap(),
        Load::NoObject
    );
    assert_eq!(reader.next_object(Oid(1), first).unwrap(), None);
}

#[test]
fn changes_are_listed_only_since_a_transaction_of_this_history() {
    let mut model = Model::default();
    let tids = [0, 1, 2].map(|oid| model.commit(&[put(oid, "x")]));
    let reader = Node::with(&model).reader();
    let since = |tid, most| {
        reader
            .changed_since(tid, Tid::MAX, most, |records| records <= 100)
            .unwrap()
    };
    assert_eq!(since(tids[0], 2), Some(vec![Oid(1), Oid(2)]));
    assert_eq!(since(tids[2], 0), Some(vec![]));
    assert_eq!(since(tids[0], 1), None);
    assert_eq!(since(tids[0].next(), 9), None);
    assert_eq!(since(tids[2].next(), 9), None);
}

/// A node with room for the changes of about ten transactions.
fn remembering(model: &Model) -> Node {
    let mut node = Node::new(StoreOptions {
        cache_bytes: 10 * 120 * RECENT_CACHE_DIVISOR,
        ..StoreOptions::default()
    });
    node.replay(model).unwrap();
    node
}

fn changed_since(node: &Node, tid: Tid, as_of: Tid) -> Option<Vec<u64>> {
    let changed = node.reader().changed_since(tid, as_of, 100, |_| true);
    Some(changed.unwrap()?.iter().map(|oid| oid.0).collect())
}

#[test]
fn recent_changes_are_listed_without_reading_records_and_after_a_restart_read_once() {
    for restarts in [false, true] {
        let mut model = Model::default();
        let tids = [0, 1, 2, 1].map(|oid| model.commit(&[put(oid, "x")]));
        let mut node = remembering(&model);
        if restarts {
            node.state.checkpoint().unwrap();
            node.crash(false);
            assert_eq!(changed_since(&node, tids[0], Tid::MAX), Some(vec![1, 2]));
        }
        let file = node.disk.files.open(FileName::Records(0)).unwrap();
        file.truncate(0).unwrap();
        assert_eq!(changed_since(&node, tids[0], Tid::MAX), Some(vec![1, 2]));
        assert_eq!(changed_since(&node, tids[0], tids[1]), Some(vec![1]));
        assert!(
            node.reader()
                .load_before(Oid(1), Tid::MAX, Tid::MAX)
                .is_err()
        );
        let reader = node.reader();
        assert_eq!(
            reader
                .changed_since(tids[0], Tid::MAX, 2, |_| true)
                .unwrap(),
            None
        );
        assert_eq!(
            reader
                .changed_since(tids[0], Tid::MAX, 3, |_| false)
                .unwrap(),
            None
        );
    }
}

#[test]
fn listed_changes_are_exact_across_evictions_a_resync_and_a_pack() {
    let mut model = Model::default();
    let mut tids: Vec<_> = (0..15).map(|oid| model.commit(&[put(oid, "x")])).collect();
    let mut node = remembering(&model);
    tids.extend((15..18).map(|oid| model.commit(&[put(oid, "x")])));
    node.resync(&Node::with(&model), usize::MAX).unwrap();
    tids.extend((18..20).map(|oid| model.commit(&[put(oid, "x")])));
    node.replay(&model).unwrap();
    for (last, as_of) in (0..).zip(&tids) {
        for (first, tid) in (0..=last).zip(&tids) {
            let expected = (first + 1..=last).collect();
            assert_eq!(changed_since(&node, *tid, *as_of), Some(expected));
        }
    }
    assert_eq!(changed_since(&node, tids[18].next(), Tid::MAX), None);
    model.pack(tids[18], &[]);
    node.replay(&model).unwrap();
    assert_eq!(changed_since(&node, tids[17], Tid::MAX), None);
    assert_eq!(changed_since(&node, tids[18], Tid::MAX), Some(vec![19]));
}

#[test]
fn the_changes_of_a_replaced_history_are_forgotten() {
    let mut lost = Model::default();
    let tids = [0, 1, 2].map(|oid| lost.commit(&[put(oid, "x")]));
    let mut node = remembering(&lost);
    assert_eq!(changed_since(&node, Tid::ZERO, Tid::MAX), None);
    let mut other = Model::default();
    assert_eq!([0, 7, 8].map(|oid| other.commit(&[put(oid, "x")])), tids);
    other.force_promotion(5);
    node.resync(&Node::with(&other), usize::MAX).unwrap();
    assert_eq!(changed_since(&node, tids[0], Tid::MAX), Some(vec![7, 8]));
}

#[test]
fn a_scanner_reads_one_page_for_the_header_of_each_large_transaction() {
    let mut model = Model::default();
    let tids = [0, 1, 2].map(|oid| model.commit(&[put(oid, vec![7; 300_000])]));
    let node = remembering(&model);
    let file = node.disk.files.open(FileName::Records(0)).unwrap();
    let end = file.size().unwrap();
    let mut scanner = Scanner::new(Arc::clone(&file), 0..end).with_checksum();
    let mut offset = FILE_HEADER.len() as u64;
    let mut checksum = 0;
    for tid in tids {
        assert!(scanner.skip_to(&(offset..end)));
        let header = Header::decode(scanner.next_frame().unwrap().unwrap());
        assert_eq!(header.unwrap().tid, tid);
        let mut page = [0; 4096];
        file.read_at(&mut page, offset).unwrap();
        checksum = crc32c::crc32c_append(checksum, &page);
        assert_eq!(scanner.checksum(), Some(checksum));
        offset += node.reader().transaction(tid).unwrap().unwrap().size;
    }
}

#[test]
fn the_digest_has_each_newest_revision_once_wherever_a_batch_of_the_index_ends() {
    let digest = |rounds: &[&'static str]| {
        let mut model = Model::default();
        for data in rounds {
            let oids = (0..INDEX_BATCH as u64).filter(|_| !data.is_empty());
            model.commit(&oids.map(|oid| put(oid, *data)).collect::<Vec<_>>());
        }
        remembering(&model).state.digest().unwrap()
    };
    assert_eq!(digest(&["a", "b", "c"]), digest(&["", "", "c"]));
    assert_ne!(digest(&["a", "b", "c"]), digest(&["a", "b", "d"]));
}

#[test]
fn forced_promotion_skips_oids_once() {
    let mut model = Model::default();
    model.push(&Command::ReserveOids { end: Oid(100) });
    model.force_promotion(5);
    model.force_promotion(5);
    let info = Node::with(&model).reader().info();
    assert_eq!(
        (info.next_oid, info.new_history),
        (Oid(100 + 1_000 * 4_096), true)
    );
    model.commit(&[]);
    assert!(!Node::with(&model).reader().info().new_history);
}

#[test]
fn damaged_records_and_blobs_are_reported() {
    let mut model = Model::default();
    let tid = model.commit(&[blob(1, "contents"), put(0, "some data")]);
    let reports = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&reports);
    let hook = move |_: &_| {
        counter.fetch_add(1, Relaxed);
    };
    let mut node = Node::new(StoreOptions {
        on_damage: Some(Arc::new(hook)),
        ..tiny()
    });
    node.replay(&model).unwrap();
    for name in [FileName::Records(0), FileName::Blob(Oid(1), tid)] {
        let file = node.disk.files.open(name).unwrap();
        file.write_at(b"!", file.size().unwrap() - 6).unwrap();
    }
    let reader = node.reader();
    assert_eq!(reader.try_load_before(Oid(0), Tid::MAX, Tid::MAX), None);
    assert!(
        reader
            .load_before(Oid(0), Tid::MAX, Tid::MAX)
            .unwrap_err()
            .is_corruption()
    );
    let mut blob = reader.open_blob(Oid(1), tid).unwrap().unwrap();
    assert!(blob.next_chunk(100).unwrap_err().is_corruption());
    assert_eq!(reports.load(Relaxed), 2);
}

#[test]
fn the_memory_for_changes_is_asked_for_once() {
    let mut model = Model::default();
    let tids = [0, 1].map(|oid| model.commit(&[put(oid, "x")]));
    let mut calls = 0;
    let refuse = |_| {
        calls += 1;
        false
    };
    let node = remembering(&model);
    let changed = node.reader().changed_since(tids[0], Tid::MAX, 9, refuse);
    assert_eq!((changed.unwrap(), calls), (None, 1));
}

#[test]
fn clients_are_closed_before_their_history_is_removed() {
    struct LastAtClose(crate::Reader, Mutex<Vec<Tid>>);
    impl Observer for LastAtClose {
        fn committed(&self, _: &[Committed]) {}

        fn resynced(&self) {
            self.1.lock().push(self.0.last_tid());
        }
    }

    let (mut lost, mut other) = (Model::default(), Model::default());
    let tids = [0, 1, 2].map(|oid| lost.commit(&[put(oid, "x")]));
    for oid in [0, 7, 8] {
        other.commit(&[put(oid, "x")]);
    }
    other.force_promotion(5);
    let mut node = Node::with(&lost);
    let seen = Arc::new(LastAtClose(node.reader(), Mutex::default()));
    node.state.set_observer(seen.clone());
    node.resync(&Node::with(&other), usize::MAX).unwrap();
    assert_eq!(seen.1.lock()[0], tids[2]);
}
