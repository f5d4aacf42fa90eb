use standby_store::log::{Log, LogOptions};

use super::*;

fn quarantined(dir: &tempfile::TempDir) -> Quarantine {
    let quarantine = Quarantine::of(&Volume::open(dir.path(), "a").unwrap());
    fs::create_dir(&quarantine.state_dir).unwrap();
    assert!(quarantine.take_state().unwrap());
    quarantine
}

#[test]
fn a_partial_replacement_does_not_lower_the_extent() {
    for (last, extent) in [(Index(70), Index(70)), (Index(0), UNKNOWN_EXTENT)] {
        let dir = tempfile::tempdir().unwrap();
        let quarantine = quarantined(&dir);
        quarantine.record_extent(last);
        fs::create_dir(&quarantine.state_dir).unwrap();
        assert!(!quarantine.take_state().unwrap());
        quarantine.record_extent(Index(5));
        assert_eq!(quarantine.extent(), extent);
    }
}

#[test]
fn a_complete_replacement_is_quarantined_beside_the_earlier_state() {
    let dir = tempfile::tempdir().unwrap();
    let quarantine = quarantined(&dir);
    for file in ["second", "third"] {
        quarantine.mark_replaced().unwrap();
        fs::create_dir(&quarantine.state_dir).unwrap();
        fs::write(quarantine.state_dir.join(file), "").unwrap();
        assert!(quarantine.take_state().unwrap());
    }
    for file in ["damaged.1/replaced", "damaged.2/second", "damaged/third"] {
        assert!(dir.path().join(format!("engine.{file}")).exists(), "{file}");
    }
}

#[test]
fn an_extent_of_version_1_is_read_unless_it_is_torn() {
    let dir = tempfile::tempdir().unwrap();
    let quarantine = quarantined(&dir);
    for (text, extent) in [
        ("standby-extent 1 70\n", Index(70)),
        ("standby-extent 1 7", UNKNOWN_EXTENT),
    ] {
        fs::write(quarantine.dir.join(EXTENT_FILE), text).unwrap();
        assert_eq!(quarantine.extent(), extent);
    }
}

#[test]
fn a_state_is_kept_until_its_replacement_is_durable_or_needs_the_space() {
    let dir = tempfile::tempdir().unwrap();
    let options = LogOptions {
        segment_bytes: 1 << 16,
        ..LogOptions::default()
    };
    let (_writer, log, _) = Log::open(dir.path(), options).unwrap();
    let is_removed = |change: fn(&Shared)| {
        let shared = Shared::new(Index(0));
        change(&shared);
        let replacement = Replacement::of(&shared, &log, Index(0));
        replacement.reason_to_remove(Index(70)).is_some()
    };
    assert!(!is_removed(|shared| shared.set_applied(Index(70))));
    assert!(!is_removed(|shared| shared.set_checkpoint(Index(69))));
    assert!(is_removed(|shared| shared.set_checkpoint(Index(70))));
    assert!(is_removed(|shared| shared
        .log
        .snapshot_installed
        .store(true, Ordering::Relaxed)));
    assert!(!is_removed(|shared| {
        shared.state.losses.store(1, Ordering::Relaxed);
        shared.set_checkpoint(Index(70));
        shared.state.restore_backlog.grow(1);
        shared.disk.is_full.store(true, Ordering::Relaxed);
    }));
    assert!(!is_removed(|shared| shared.state.restore_backlog.grow(1)));
    assert!(!is_removed(|shared| shared
        .disk
        .is_full
        .store(true, Ordering::Relaxed)));
    assert!(is_removed(|shared| {
        shared.state.restore_backlog.grow(1);
        shared.disk.is_full.store(true, Ordering::Relaxed);
    }));
}
