//! The store on fjall and real files, with its threads.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use standby_core::{Entry, Position};
use standby_interface::StateMachine;
use standby_store::engine::{FjallEngine, FjallOptions};
use standby_zeo_protocol::{Oid, Tid};

use super::model::{Model, blob, iterated, put};
use super::node::{replay, resync};
use crate::{
    Directory, FileName, FileSystem as _, HOT_KEYS_FROM, Load, Salvage, StoreOptions, ZeoState,
    blob_path,
};

fn open(root: &Path) -> ZeoState {
    let options = FjallOptions::with_hot_keys_from(HOT_KEYS_FROM);
    let engine = FjallEngine::open(&root.join("index"), &options).unwrap();
    let files = Directory::open(root, None).unwrap();
    let options = StoreOptions {
        file_bytes: 100_000,
        cache_bytes: 4_096,
        ..StoreOptions::default()
    };
    let state = ZeoState::open(Arc::new(engine), Arc::new(files), options).unwrap();
    state
        .maintenance()
        .spawn(|error| panic!("{error}"))
        .unwrap();
    state
}

fn wait_until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_mins(2);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn loads_stay_current_during_packs_and_after_a_restart() {
    let root = tempfile::tempdir().unwrap();
    let mut model = Model::default();
    let mut state = open(&root.path().join("source"));
    // More revisions than one batch of an index scan holds.
    let writes: Vec<_> = (0..5_000).map(|oid| put(oid, "first")).collect();
    model.commit(&writes);
    replay(&mut state, &model).unwrap();
    let mut replica = open(&root.path().join("replica"));
    replay(&mut replica, &model).unwrap();
    let reader = state.reader();
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for oid in (0..60).cycle().take_while(|_| !done.load(Relaxed)) {
                let last = reader.last_tid();
                let load = reader.load_before(Oid(oid), Tid::MAX, Tid::MAX).unwrap();
                assert!(
                    matches!(load, Load::Found { start, end: None, .. } if start >= last),
                    "{load:?}"
                );
                std::thread::yield_now();
            }
        });
        for round in 0..4 {
            let writes: Vec<_> = (1..60).map(|oid| put(oid, vec![round; 500])).collect();
            let tid = model.commit(&[writes, vec![blob(0, vec![round; 100])]].concat());
            let garbage: Vec<_> = (100..300).map(|oid| oid + u64::from(round) * 200).collect();
            model.pack(tid, &garbage);
            replay(&mut state, &model).unwrap();
            wait_until(|| !reader.info().compacting);
        }
        done.store(true, Relaxed);
    });
    resync(&mut replica, &state, usize::MAX).unwrap();
    wait_until(|| !replica.reader().info().compacting);
    assert_eq!(iterated(&replica.reader()), model.live());
    assert_eq!(replica.reader().info().objects, 4_200);

    wait_until(|| state.background_checkpoint() == Some(state.applied()));
    drop((state, reader));
    let state = open(&root.path().join("source"));
    assert_eq!(iterated(&state.reader()), model.live());
    let blob = root
        .path()
        .join("source/blobs")
        .join(blob_path(Oid(0), model.last));
    assert_eq!(std::fs::read(&blob).unwrap(), [3; 100]);
    assert_eq!(blob.parent().unwrap().read_dir().unwrap().count(), 1);
}

#[test]
fn an_index_that_is_rebuilt_after_a_pack_has_the_same_revisions() {
    let root = tempfile::tempdir().unwrap();
    let mut model = Model::default();
    let dir = root.path().join("store");
    let new = root.path().join("new");
    let mut state = open(&dir);
    for round in 0..8 {
        let writes: Vec<_> = (1..60).map(|oid| put(oid, vec![round; 500])).collect();
        let tid = model.commit(&[writes, vec![blob(0, vec![round; 100])]].concat());
        if round == 5 {
            model.pack(tid, &[]);
        }
    }
    replay(&mut state, &model).unwrap();
    wait_until(|| !state.reader().info().compacting);
    let applied = state.checkpoint().unwrap();
    drop(state);
    std::fs::remove_file(dir.join("index/1/keyspaces/2/current")).unwrap();

    let salvage = Salvage::plan(&dir, None, applied, &|_, _| Ok(()), false);
    let salvage = salvage.unwrap().expect("the index is damaged");
    assert_eq!(salvage.applied, Some(applied));
    assert!(salvage.losses.concat().contains("may be back"));
    salvage.write_index(&new, None, 0).unwrap();
    FjallEngine::replace_keeping(&dir.join("index"), &new, &root.path().join("old")).unwrap();
    let state = open(&dir);
    wait_until(|| !state.reader().info().compacting);
    assert_eq!(iterated(&state.reader()), model.live());
}

#[test]
fn no_index_is_rebuilt_without_a_file_that_is_later_than_the_pack() {
    let root = tempfile::tempdir().unwrap();
    let mut model = Model::default();
    let mut state = open(root.path());
    for round in 0..8 {
        let tid = model.commit(&[put(round, vec![7; 110_000])]);
        if round == 0 {
            model.pack(tid, &[]);
        }
    }
    replay(&mut state, &model).unwrap();
    wait_until(|| !state.reader().info().compacting);
    let applied = state.checkpoint().unwrap();
    drop(state);
    std::fs::remove_file(root.path().join("index/1/keyspaces/2/current")).unwrap();
    let files = root.path().join("records").read_dir().unwrap();
    let mut files: Vec<_> = files.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    std::fs::remove_file(&files[files.len() / 2]).unwrap();

    let salvage = Salvage::plan(root.path(), None, applied, &|_, _| Ok(()), false);
    let error = salvage.err().expect("a file is missing");
    assert!(error.to_string().contains("short or missing"), "{error}");
}

#[test]
fn a_short_file_during_a_rewrite_keeps_the_history_after_a_logged_pack() {
    for is_logged in [true, false] {
        let root = tempfile::tempdir().unwrap();
        let (dir, new) = (root.path().join("store"), root.path().join("new"));
        let mut model = Model::default();
        let tids = [0, 1, 2, 3].map(|round| model.commit(&[blob(0, vec![round; 100])]));
        model.commit(&[put(1, "the file ends inside this record")]);
        let mut state = open(&dir);
        replay(&mut state, &model).unwrap();
        let applied = state.checkpoint().unwrap();
        drop(state);
        // The pack has deleted a blob, and has begun to copy the file.
        if is_logged {
            model.pack(tids[1], &[]);
        }
        let blob_file = |tid| dir.join("blobs").join(blob_path(Oid(0), tid));
        std::fs::remove_file(blob_file(tids[0])).unwrap();
        let source = dir.join("records/0000000000.records");
        let copy = dir.join("records/0000000001.records");
        let bytes = std::fs::read(&source).unwrap();
        std::fs::write(source, &bytes[..bytes.len() - 10]).unwrap();
        std::fs::write(copy, &bytes[..bytes.len() / 2]).unwrap();

        let log = |after: Position, visit: &mut dyn FnMut(Entry)| {
            let later = model.log.iter().filter(|entry| entry.position > after);
            later.cloned().for_each(visit);
            Ok(())
        };
        let salvage = Salvage::plan(&dir, None, applied, &log, false);
        let salvage = salvage.unwrap().expect("a file is short");
        let losses = salvage.losses.concat();
        assert_eq!(losses.contains("all history"), !is_logged, "{losses}");
        salvage.write_index(&new, Some(applied), 0).unwrap();
        FjallEngine::replace_keeping(&dir.join("index"), &new, &root.path().join("old")).unwrap();
        let state = open(&dir);
        wait_until(|| !state.reader().info().compacting);
        for &tid in &tids[1..3] {
            let found = state.reader().revision(Oid(0), tid).unwrap();
            assert_eq!(found.is_some(), is_logged);
            assert_eq!(blob_file(tid).exists(), is_logged);
        }
    }
}

#[test]
fn an_index_is_rebuilt_around_a_damaged_frame() {
    // The damage hits a record's data, its length, and the checksum of the header before it.
    for (back, loss, is_lost) in [
        (0, "the revision of object", true),
        (4, "revisions in or right after", true),
        (15, "the description of transaction", false),
    ] {
        let root = tempfile::tempdir().unwrap();
        let (dir, new) = (root.path().join("store"), root.path().join("new"));
        let mut model = Model::default();
        model.commit(&[put(0, "first")]);
        model.commit(&[put(1, "<damaged>"), put(2, "same transaction")]);
        model.commit(&[put(3, "later")]);
        let mut state = open(&dir);
        replay(&mut state, &model).unwrap();
        let applied = state.checkpoint().unwrap();
        drop(state);
        std::fs::remove_file(dir.join("index/1/keyspaces/2/current")).unwrap();
        let file = dir.join("records").read_dir().unwrap().next();
        let file = file.unwrap().unwrap().path();
        let mut bytes = std::fs::read(&file).unwrap();
        let at = bytes.windows(9).position(|text| text == b"<damaged>");
        bytes[at.unwrap() - back] ^= 0x40;
        std::fs::write(&file, &bytes).unwrap();

        let salvage = Salvage::plan(&dir, None, applied, &|_, _| Ok(()), false);
        let salvage = salvage.unwrap().expect("the index is damaged");
        assert!(
            salvage.losses.concat().contains(loss),
            "{:?}",
            salvage.losses
        );
        salvage.write_index(&new, None, 0).unwrap();
        FjallEngine::replace_keeping(&dir.join("index"), &new, &root.path().join("old")).unwrap();
        let state = open(&dir);
        for oid in 0..4 {
            let found = state.reader().revision(Oid(oid), Tid::MAX).unwrap();
            assert_eq!(found.is_none(), is_lost && oid == 1, "{oid}");
        }
        assert_eq!(std::fs::read(&file).unwrap(), bytes);
    }
}

#[test]
fn a_pack_removes_the_empty_blob_directories() {
    let root = tempfile::tempdir().unwrap();
    let mut model = Model::default();
    let mut state = open(root.path());
    let shared = root.path().join("blobs/0x00/0x00/0x00/0x00/0x00/0x00");
    // An earlier pack has left this one.
    std::fs::create_dir_all(shared.join("0x09")).unwrap();
    let garbage = [0x100, 0x101, 0x200, 0x300, 0x1_0000];
    let writes: Vec<_> = garbage.iter().map(|oid| blob(*oid, vec![1; 10])).collect();
    let tid = model.commit(&[writes, vec![blob(0x301, vec![2; 10])]].concat());
    model.pack(tid, &garbage);
    replay(&mut state, &model).unwrap();
    wait_until(|| !state.reader().info().compacting);
    let kept = root.path().join("blobs").join(blob_path(Oid(0x301), tid));
    assert_eq!(std::fs::read(&kept).unwrap(), [2; 10]);
    for dir in kept.ancestors().skip(1).take(8) {
        assert_eq!(dir.read_dir().unwrap().count(), 1, "{}", dir.display());
    }
}

#[test]
fn a_blob_is_linked_while_empty_directories_are_removed() {
    let root = tempfile::tempdir().unwrap();
    let files = Directory::open(root.path(), None).unwrap();
    let (stage, blob) = (FileName::Stage(1), FileName::Blob(Oid(1), Tid(1)));
    files.create(stage).unwrap();
    std::thread::scope(|scope| {
        let commits = scope.spawn(|| {
            for _ in 0..300 {
                files.link(stage, blob).unwrap();
                files.open(blob).unwrap();
                files.remove(blob).unwrap();
            }
        });
        while !commits.is_finished() {
            files.remove_empty_directories();
        }
    });
    files.remove_empty_directories();
    assert!(!root.path().join("blobs/0x00").exists());
}

#[test]
fn blob_paths_follow_the_bushy_layout() {
    assert_eq!(
        blob_path(Oid(0x1b7f), Tid(0x03f0_0000_0000_00aa)),
        "0x00/0x00/0x00/0x00/0x00/0x00/0x1b/0x7f/0x03f00000000000aa.blob"
    );
}

#[test]
fn a_damaged_layout_marker_is_rewritten_and_a_lawn_one_refused() {
    let root = tempfile::tempdir().unwrap();
    let marker = root.path().join("blobs/.layout");
    Directory::open(root.path(), None).unwrap();
    for damaged in [&[0; 5][..], b"bu", b"bu\xffhy"] {
        std::fs::write(&marker, damaged).unwrap();
        Directory::open(root.path(), None).unwrap();
        assert_eq!(std::fs::read(&marker).unwrap(), b"bushy");
    }
    std::fs::write(&marker, "lawn\n").unwrap();
    assert!(Directory::open(root.path(), None).is_err());
}
