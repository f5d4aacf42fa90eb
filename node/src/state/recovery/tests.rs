use super::*;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use standby_core::{Entry, Epoch, Index};
use standby_etcd::state::{EtcdState, HOT_KEYS_FROM};
use standby_interface::StateMachine as _;
use standby_store::engine::{FjallEngine, FjallOptions};
use standby_store::log::{Log, LogOptions};

fn at(epoch: u64, index: u64) -> Position {
    Position::new(Epoch(epoch), Index(index))
}

fn reconciled(applied: Position) -> Reconciled {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (mut log, _, _) = Log::open(dir.path(), small()).expect("open a new log");
    log.reset(at(1, 4)).expect("reset the log");
    let entries: Vec<_> = (5..9)
        .map(|i| Entry::data(at(2, i), Bytes::from("x")))
        .collect();
    log.append(&entries).expect("append");
    log.sync().expect("sync");
    drop(log);
    let (mut log, _, recovered) = Log::open(dir.path(), small()).expect("reopen");
    reconcile(&mut log, &recovered, applied).expect("disk I/O")
}

#[test]
fn state_within_the_log_is_continued() {
    for applied in [at(1, 4), at(2, 6), at(2, 8)] {
        let reconciled = reconciled(applied);
        assert_eq!(reconciled.refusal, None);
        assert_eq!(reconciled.outline.last, at(2, 8));
    }
}

#[test]
fn log_is_reset_to_a_state_restored_from_a_snapshot() {
    let reconciled = reconciled(at(3, 20));
    assert_eq!(reconciled.refusal, None);
    assert_eq!(reconciled.outline.base, at(3, 20));
}

#[test]
fn state_older_than_the_log_is_reported_as_lost() {
    assert!(matches!(
        reconciled(Position::START).refusal,
        Some(RefusalReason::LostState { .. })
    ));
}

/// Creates a volume with log entries 5 to 8, all applied.
fn used_volume(dir: &Path) {
    let volume = Volume::open(dir, "a").expect("open a new volume");
    let (mut log, _, _) = Log::open(&volume.log_dir(), small()).expect("open a new log");
    log.reset(at(1, 4)).expect("reset the log");
    let entries: Vec<_> = (5..9).map(|i| Entry::open(at(i, i))).collect();
    log.append(&entries).expect("append");
    log.sync().expect("sync");
    let mut state = state_in(&volume);
    state.begin_restore().expect("disk I/O");
    state.finish_restore(at(1, 4)).expect("disk I/O");
    state.apply(&entries).expect("disk I/O");
    state.checkpoint().expect("disk I/O");
}

fn small() -> LogOptions {
    LogOptions {
        segment_bytes: 64 << 10,
        ..LogOptions::default()
    }
}

fn state_in(volume: &Volume) -> EtcdState {
    let options = FjallOptions::with_hot_keys_from(HOT_KEYS_FROM);
    let engine = FjallEngine::open(&volume.engine_dir(), &options);
    EtcdState::open(Arc::new(engine.expect("open"))).expect("the state is intact")
}

#[test]
fn discard_interrupted_at_any_step_is_recoverable() {
    for done in 0..=3 {
        let dir = tempfile::tempdir().expect("a temporary directory");
        used_volume(dir.path());
        let mut volume = Volume::open(dir.path(), "a").expect("reopen");
        let old = volume.identity().volume.clone();
        // The same steps, in the same order, as the log thread's discard.
        if done >= 1 {
            volume.renew_identity().expect("disk I/O");
        }
        if done >= 2 {
            FjallEngine::destroy(&volume.engine_dir()).expect("disk I/O");
        }
        if done >= 3 {
            let (mut log, _, _) = Log::open(&volume.log_dir(), small()).expect("open");
            log.reset(Position::START).expect("disk I/O");
        }
        drop(volume);

        let volume = Volume::open(dir.path(), "a").expect("reopen");
        assert_eq!(volume.identity().volume == old, done == 0);
        let (mut log, _, found) = Log::open(&volume.log_dir(), small()).expect("open");
        let applied = state_in(&volume).applied();
        let reconciled = reconcile(&mut log, &found, applied).expect("disk I/O");
        let actual = (
            applied,
            reconciled.outline.last,
            reconciled.refusal.is_some(),
        );
        let expected = match done {
            // The data is intact; after step 1 it has a new volume ID.
            0 | 1 => (at(8, 8), at(8, 8), false),
            // The log cannot be continued, so the node must resync from the primary.
            2 => (Position::START, at(8, 8), true),
            _ => (Position::START, Position::START, false),
        };
        assert_eq!(actual, expected, "after {done} steps");
    }
}

#[test]
fn a_restore_file_of_version_1_sets_the_level_and_an_unfinished_one_stops_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let mut volume = Volume::open(dir.path(), "a").unwrap();
    let finished = "standby-restore 1 crc32c 2a58787c bytes 44\n\
                    {\"finished\":{\"level\":2,\"source\":\"loopback\"}}\n";
    std::fs::write(dir.path().join("restore"), finished).unwrap();
    assert_eq!(load_level(&volume, &Capabilities::own()).unwrap(), 5);
    let newer = Restore::Finished {
        level: 6,
        source: None,
        mark: None,
        fingerprint: None,
        last_write_ms: None,
    };
    volume.store_restore(&newer).unwrap();
    let error = load_level(&volume, &Capabilities::own()).unwrap_err();
    assert!(error.to_string().contains("newer version"), "{error}");
    volume.store_restore(&Restore::Unfinished).unwrap();
    let error = load_level(&volume, &Capabilities::own()).unwrap_err();
    assert!(error.to_string().contains("unfinished restore"), "{error}");
}
