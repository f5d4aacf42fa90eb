//! Tests of opening a damaged state and reclaiming space, on a temporary volume.

use super::*;
use bytes::Bytes;
use standby_core::{Entry, Epoch, Index, Position};
use standby_etcd::interface::{Etcd, EtcdOptions};
use standby_etcd::state::{EtcdState, HOT_KEYS_FROM, engine_options};
use standby_store::engine::{Batch, Reclaimed};
use standby_testkit::Tmpfs;

/// Number of epoch-opening entries to apply, so that the state is not empty.
const ENTRIES: u64 = 40;

/// Options for tables, as an earlier version has written them, with a flush every few entries.
fn small() -> FjallOptions {
    FjallOptions {
        memtable_bytes: 512,
        ..FjallOptions::with_hot_keys_from(HOT_KEYS_FROM)
    }
}

/// A volume whose state has all entries applied.
fn used_volume(dir: &Path) -> Volume {
    let volume = Volume::open(dir, "a").expect("open a new volume");
    let engine = FjallEngine::open(&volume.engine_dir(), &small()).expect("open a new engine");
    let mut state = EtcdState::open(Arc::new(engine)).expect("open an empty state");
    for index in 1..=ENTRIES {
        let position = Position::new(Epoch(index), Index(index));
        let applied = state.apply(&[Entry::open(position)]);
        applied.expect("disk I/O");
    }
    state.checkpoint().expect("disk I/O");
    volume
}

fn opened(volume: &Volume, can_rebuild: bool) -> anyhow::Result<(EtcdState, bool)> {
    let options = EtcdOptions::default();
    let flags = EngineFlags::default();
    let (_, state) = open::<Etcd>(
        volume,
        &options,
        can_rebuild,
        &|_| false,
        &|| Ok(()),
        &flags,
        Leftovers::Discard,
    )?;
    Ok((state, volume.damaged_engine_dir().exists()))
}

/// Flips a bit at the start and in the middle of every file under `dir` whose path contains `path`.
fn damage(dir: &Path, path: &str) {
    for entry in std::fs::read_dir(dir).expect("open the directory") {
        let file = entry.expect("list the directory").path();
        if file.is_dir() {
            damage(&file, path);
        } else if file.to_string_lossy().contains(path) {
            let mut bytes = std::fs::read(&file).expect("read the file");
            let middle = bytes.len() / 2;
            bytes[0] ^= 0x80;
            bytes[middle] ^= 0x80;
            std::fs::write(&file, bytes).expect("write the file");
        }
    }
}

#[test]
fn damaged_state_is_quarantined_and_starts_empty() {
    for path in ["/current", "/tables/"] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let volume = used_volume(dir.path());
        let (intact, quarantined) = opened(&volume, true).expect("open the state");
        assert_eq!(
            (intact.applied().index, quarantined),
            (Index(ENTRIES), false)
        );
        drop(intact);
        let first = volume.damaged_engine_dir().join("first");
        for again in [false, true] {
            damage(&volume.engine_dir(), path);
            let (state, quarantined) = opened(&volume, true).expect("start with an empty state");
            assert_eq!(
                (state.applied(), quarantined),
                (Position::START, true),
                "{path}"
            );
            assert_eq!(first.exists(), again, "the first quarantined state is kept");
            std::fs::write(&first, "").expect("the quarantine directory exists");
        }
    }
}

#[test]
fn damaged_only_copy_is_left_in_place() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let volume = used_volume(dir.path());
    damage(&volume.engine_dir(), "/current");
    assert!(opened(&volume, false).is_err());
    assert!(!volume.damaged_engine_dir().exists());
}

#[test]
fn torn_journal_without_a_sync_mark_is_truncated_only_if_the_log_has_the_rest() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let volume = used_volume(dir.path());
    let engine = FjallEngine::open(&volume.engine_dir(), &engine_options());
    let state = EtcdState::open(Arc::new(engine.expect("open the tables")));
    let mut state = state.expect("open the state");
    let next = Position::new(Epoch(ENTRIES + 1), Index(ENTRIES + 1));
    state.apply(&[Entry::open(next)]).expect("disk I/O");
    drop(state);
    let database = volume.engine_dir().join("1");
    std::fs::remove_file(database.join("synced-0.sealed")).expect("the mark exists");
    let mut journal = std::fs::read(database.join("0.jnl")).expect("read the journal");
    // The last batch's checksum.
    *journal.iter_mut().nth_back(4).expect("a batch") ^= 1;
    std::fs::write(database.join("0.jnl"), journal).expect("write the journal");

    for (log_base, expected) in [(ENTRIES + 1, None), (ENTRIES, Some(ENTRIES))] {
        let replays = |applied: Position| applied.index.0 >= log_base;
        let options = EtcdOptions::default();
        let flags = EngineFlags::default();
        let opened = open::<Etcd>(
            &volume,
            &options,
            false,
            &replays,
            &|| Ok(()),
            &flags,
            Leftovers::Discard,
        );
        assert_eq!(
            opened.ok().map(|(_, state)| state.applied().index.0),
            expected
        );
    }
}

#[test]
fn checked_engine_reclaims_space() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let engine = Checked {
        engine: FjallEngine::open(dir.path(), &engine_options()).expect("open a new engine"),
        policy: Arc::default(),
        log_space: Arc::default(),
        quarantine: dir.path().join("quarantine"),
    };
    assert_ne!(engine.free_bytes(), u64::MAX);
    let key = Bytes::from(vec![0; 13]);
    let value = Bytes::from(vec![7; 1 << 20]);
    let write = |value| {
        let changes = vec![(key.clone(), value)];
        engine.write(Batch { changes }).expect("disk I/O");
    };
    write(Some(value));
    engine.reclaim().expect("disk I/O");
    let before = engine.disk_bytes();
    write(None);
    engine.reclaim().expect("disk I/O");
    assert!(engine.disk_bytes() < before / 2);
}

#[test]
#[ignore = "mounts a file system, which needs root and Linux"]
fn log_releases_retained_space_when_the_state_needs_it() {
    let dir = Tmpfs::mount(64);
    let opened = FjallEngine::open(&dir.path().join("engine"), &engine_options());
    let engine = Checked {
        engine: opened.expect("open a new engine"),
        policy: Arc::default(),
        log_space: Arc::default(),
        quarantine: dir.path().join("quarantine"),
    };
    for key in 0..12_u8 {
        let value = Bytes::from(vec![key; 1 << 20]);
        let changes = vec![(Bytes::from(vec![key; 13]), Some(value))];
        engine.write(Batch { changes }).expect("disk I/O");
    }
    let kept = dir.path().join("log");
    let filler_bytes = usize::try_from(engine.free_bytes()).expect("a small disk") - (12 << 20);
    std::fs::write(&kept, vec![1; filler_bytes]).expect("write the stand-in log");
    let changes = vec![(Bytes::from(vec![0; 13]), None)];
    engine.write(Batch { changes }).expect("disk I/O");
    let refused = engine.engine.reclaim().expect("disk I/O");
    assert!(
        matches!(refused, Reclaimed::InsufficientSpace { .. }),
        "{refused:?}"
    );
    let space = Arc::clone(&engine.log_space);
    space.hold(1 << 20);
    let refused = engine.reclaim().expect("disk I/O");
    assert!(
        matches!(refused, Reclaimed::InsufficientSpace { .. }),
        "the log holds too little to help"
    );
    space.hold(filler_bytes as u64);
    let log = std::thread::spawn(move || {
        while !space.is_wanted() {
            std::thread::yield_now();
        }
        std::fs::remove_file(kept)
    });
    assert_eq!(engine.reclaim().expect("disk I/O"), Reclaimed::Done);
    log.join()
        .expect("the thread finishes")
        .expect("remove the stand-in log");
    assert!(!engine.log_space.is_wanted());
}

#[test]
fn state_of_a_newer_version_is_left_in_place() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let volume = used_volume(dir.path());
    let version = volume.engine_dir().join("1/version");
    std::fs::write(&version, b"FJL\x04").expect("write the file");
    assert!(opened(&volume, true).is_err());
    assert!(!volume.damaged_engine_dir().exists());
}

#[test]
#[should_panic(expected = "fatal error, exiting: reading the state")]
fn damage_at_run_time_is_fatal_if_rebuildable() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let volume = used_volume(dir.path());
    damage(&volume.engine_dir(), "/current");
    let read = FjallEngine::open(&volume.engine_dir(), &small()).map(drop);
    let policy = DamagePolicy::default();
    policy.rebuildable.set_from_peer(true);
    // Any damage error will do.
    let _never = policy.check(read);
}

#[test]
fn damage_at_run_time_is_an_error_if_not_rebuildable() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let volume = used_volume(dir.path());
    damage(&volume.engine_dir(), "/current");
    let read = FjallEngine::open(&volume.engine_dir(), &small()).map(drop);
    assert!(DamagePolicy::default().check(read).is_err());
}

#[test]
fn a_write_that_meets_damage_advises_a_salvage_only_without_another_copy() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let volume = used_volume(dir.path());
    damage(&volume.engine_dir(), "/current");
    for has_peer in [false, true] {
        let exit = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let failed = FjallEngine::open(&volume.engine_dir(), &small()).map(drop);
            let error = MachineError::Storage(failed.expect_err("damage").into());
            let rebuildable = Rebuildable::default();
            rebuildable.set_from_peer(has_peer);
            exit_unwritable("applying", &error, &rebuildable)
        }));
        let message = exit.expect_err("an exit").downcast::<String>();
        assert_eq!(
            message.expect("a message").contains(SALVAGE_ADVICE),
            !has_peer
        );
    }
}
