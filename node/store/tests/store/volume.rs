//! Tests of the volume's identity and view files.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use standby_core::feed::{Source, SourceKind};
use standby_core::{ClusterId, Epoch, Index, NodeId, OTHER_INTERFACE_MESSAGE, Position, View};
use standby_store::volume::{
    Committed, FeedSettings, PeerAddress, Site, StoredFeed, StoredView, Volume, VolumeError,
};

use crate::support::open_volume;

fn stored(epoch: u64) -> StoredView {
    let primary = NodeId::new("db-1", "00000000000000aa");
    let second = NodeId::new("db-2", "00000000000000bb");
    let view = View {
        epoch: Epoch(epoch),
        synchronous: BTreeSet::from([second.clone()]),
        complete: BTreeSet::from([primary.clone(), second]),
        ..View::first(ClusterId("c1".into()), primary)
    };
    let peer = PeerAddress {
        name: "db-2".into(),
        peer: "10.0.0.2:2380".into(),
        client_url: "https://10.0.0.2:2379".into(),
        ha_url: String::new(),
    };
    StoredView {
        view,
        peers: vec![peer],
        client_url: "https://db-rw:2379".into(),
    }
}

fn open(dir: &Path) -> Volume {
    open_volume(dir, "db-1", "etcd").unwrap()
}

#[test]
fn volume_keeps_its_identity() {
    let dir = tempfile::tempdir().unwrap();
    let first = open(dir.path()).identity().clone();
    assert_eq!(first.volume.0.len(), 16);
    assert!(first.volume.0.bytes().all(|byte| byte.is_ascii_hexdigit()));
    assert_eq!(first.cluster_id, None);
    assert_eq!(*open(dir.path()).identity(), first);
    let other = tempfile::tempdir().unwrap();
    assert_ne!(open(other.path()).identity().volume, first.volume);
    let renamed = open_volume(dir.path(), "db-7", "etcd").unwrap();
    assert_eq!(renamed.identity().node_name, "db-7");
    assert_eq!(renamed.identity().volume, first.volume);
}

#[test]
fn locked_volume_cannot_be_opened_until_it_is_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let held = open(dir.path());
    let error = open_volume(dir.path(), "db-1", "etcd").unwrap_err();
    assert!(matches!(error, VolumeError::InUse { .. }));
    assert!(
        error.to_string().contains("in use by another process"),
        "{error}"
    );
    drop(held);
    open(dir.path());
}

#[test]
fn volume_is_bound_to_one_cluster_permanently() {
    let dir = tempfile::tempdir().unwrap();
    let one = ClusterId("one".into());
    let two = ClusterId("two".into());
    let mut volume = open(dir.path());
    volume.bind(&one).unwrap();
    volume.bind(&one).unwrap();
    drop(volume);
    let mut volume = open(dir.path());
    assert!(matches!(
        volume.bind(&two),
        Err(VolumeError::OtherCluster { .. })
    ));
    assert_eq!(volume.identity().cluster_id, Some(one));
}

#[test]
fn renewing_the_identity_changes_the_id_and_keeps_the_view() {
    let dir = tempfile::tempdir().unwrap();
    let mut volume = open(dir.path());
    volume.store_view(&stored(3)).unwrap();
    let before = volume.identity().volume.clone();
    let after = volume.renew_identity().unwrap();
    assert_ne!(before, after);
    drop(volume);
    let volume = open(dir.path());
    assert_eq!(volume.identity().volume, after);
    assert_eq!(volume.load_view().unwrap(), Some(stored(3)));
}

#[test]
fn load_view_returns_none_or_the_last_stored_view() {
    let dir = tempfile::tempdir().unwrap();
    let mut volume = open(dir.path());
    assert_eq!(volume.load_view().unwrap(), None);
    volume.store_view(&stored(3)).unwrap();
    volume.store_view(&stored(4)).unwrap();
    drop(volume);
    assert_eq!(open(dir.path()).load_view().unwrap(), Some(stored(4)));
}

#[test]
fn missing_view_file_is_damage() {
    let dir = tempfile::tempdir().unwrap();
    open(dir.path()).store_view(&stored(3)).unwrap();
    fs::remove_file(dir.path().join("state")).unwrap();
    assert!(matches!(
        open(dir.path()).load_view(),
        Err(VolumeError::Damaged { .. })
    ));
}

/// The slot size, and an upper bound of the bytes used in a slot.
const SLOT: usize = 16 * 1024;
const USED: usize = 600;

/// Returns a volume with two views stored, and the path of its view file.
fn written_twice(dir: &Path) -> (Volume, std::path::PathBuf) {
    let mut volume = open(dir);
    volume.store_view(&stored(3)).unwrap();
    volume.store_view(&stored(4)).unwrap();
    (volume, dir.join("state"))
}

#[test]
fn mirrored_view_survives_any_bit_flip_in_one_slot() {
    let dir = tempfile::tempdir().unwrap();
    let (mut volume, path) = written_twice(dir.path());
    volume.mirror_view().unwrap();
    let good = fs::read(&path).unwrap();
    assert_eq!(good.len(), 2 * SLOT);
    assert!(good[USED..SLOT].iter().all(|byte| *byte == 0));
    for slot in [0, SLOT] {
        for bit in 0..USED * 8 {
            let mut bad = good.clone();
            bad[slot + bit / 8] ^= 1 << (bit % 8);
            fs::write(&path, bad).unwrap();
            match volume.load_view() {
                Ok(read) => assert_eq!(read, Some(stored(4)), "bit {bit}"),
                // A slot that seems to have a newer format is never skipped.
                Err(error) => assert!(matches!(error, VolumeError::Version { .. }), "bit {bit}"),
            }
        }
    }
    // The first slot is still complete.
    for kept in (USED..good.len()).step_by(97) {
        fs::write(&path, &good[..kept]).unwrap();
        assert_eq!(volume.load_view().unwrap(), Some(stored(4)), "{kept} bytes");
    }
}

#[test]
fn damage_in_both_slots_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let (mut volume, path) = written_twice(dir.path());
    volume.mirror_view().unwrap();
    let good = fs::read(&path).unwrap();
    let damaged = |file: Vec<u8>, case: usize| {
        fs::write(&path, file).unwrap();
        let read = volume.load_view();
        assert!(matches!(read, Err(VolumeError::Damaged { .. })), "{case}");
    };
    for byte in 0..300 {
        let mut bad = good.clone();
        (bad[byte], bad[SLOT + byte]) = (b'~', b'~');
        damaged(bad, byte);
    }
    for kept in 0..300 {
        damaged(good[..kept].to_vec(), kept);
    }
    damaged(vec![0; 2 * SLOT], 0);
}

#[test]
fn torn_write_leaves_the_previous_view() {
    let dir = tempfile::tempdir().unwrap();
    let (volume, path) = written_twice(dir.path());
    assert_eq!(volume.load_view().unwrap(), Some(stored(4)));
    let mut torn = fs::read(&path).unwrap();
    // The second view is in the second slot.
    torn[SLOT + 200..].fill(0);
    fs::write(&path, torn).unwrap();
    assert_eq!(volume.load_view().unwrap(), Some(stored(3)));
    drop(volume);
    let mut volume = open(dir.path());
    volume.store_view(&stored(5)).unwrap();
    assert_eq!(volume.load_view().unwrap(), Some(stored(5)));
}

#[test]
fn damaged_identity_is_never_replaced() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()));
    let path = dir.path().join("identity");
    fs::write(&path, "").unwrap();
    assert!(matches!(
        open_volume(dir.path(), "db-1", "etcd"),
        Err(VolumeError::Damaged { .. })
    ));
    assert_eq!(fs::read(&path).unwrap(), b"");
}

#[test]
fn newer_format_version_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()));
    let path = dir.path().join("identity");
    let text = fs::read_to_string(&path).unwrap();
    fs::write(
        &path,
        text.replacen("standby-identity 1 ", "standby-identity 3 ", 1),
    )
    .unwrap();
    let error = open_volume(dir.path(), "db-1", "etcd").unwrap_err();
    assert!(
        matches!(
            error,
            VolumeError::Version {
                found: 3,
                known: 2,
                ..
            }
        ),
        "{error}"
    );
}

#[test]
fn data_without_an_identity_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("lost+found")).unwrap();
    fs::write(dir.path().join("identity.new"), "partial").unwrap();
    drop(open(dir.path()));
    fs::remove_file(dir.path().join("identity")).unwrap();
    fs::create_dir(dir.path().join("log")).unwrap();
    let error = open_volume(dir.path(), "db-1", "etcd").unwrap_err();
    assert!(matches!(&error, VolumeError::IdentityMissing { found, .. } if found == "log"));
}

/// Every file's name and contents.
fn files(dir: &Path) -> BTreeSet<(std::ffi::OsString, Vec<u8>)> {
    let entries = fs::read_dir(dir).unwrap().map(Result::unwrap);
    entries
        .map(|entry| (entry.file_name(), fs::read(entry.path()).unwrap()))
        .collect()
}

#[test]
fn etcd_volume_names_no_interface_and_stores_even_the_first_level() {
    let dir = tempfile::tempdir().unwrap();
    let mut volume = open_volume(dir.path(), "db-1", "etcd").unwrap();
    volume.store_view(&stored(3)).unwrap();
    let text = |name| fs::read_to_string(dir.path().join(name)).unwrap();
    assert!(text("identity").starts_with("standby-identity 1 "));
    assert!(!text("identity").contains("interface"));
    assert!(text("state").starts_with("standby-state 3 "));
    assert_eq!(volume.load_level().unwrap(), 5);
}

#[test]
fn volume_of_another_interface_is_refused_and_unchanged() {
    for (actual, given) in [("etcd", "zeo"), ("zeo", "etcd")] {
        let dir = tempfile::tempdir().unwrap();
        let mut volume = open_volume(dir.path(), "db-1", actual).unwrap();
        volume.store_view(&stored(3)).unwrap();
        volume.renew_identity().unwrap();
        drop(volume);
        fs::remove_file(dir.path().join("lock")).unwrap();
        let before = files(dir.path());
        let error = open_volume(dir.path(), "renamed", given).unwrap_err();
        let expected = format!("{OTHER_INTERFACE_MESSAGE}: {actual}, not {given}");
        assert!(error.to_string().contains(&expected), "{error}");
        assert_eq!(files(dir.path()), before);
        open_volume(dir.path(), "db-1", actual).unwrap();
    }
}

#[test]
fn identity_of_version_2_is_read_and_written() {
    let fixture = include_str!("../fixtures/identity-2");
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("identity");
    fs::write(&path, fixture).unwrap();
    // Each rename rewrites the file.
    for name in ["renamed", "db-1"] {
        let volume = open_volume(dir.path(), name, "zeo").unwrap();
        assert_eq!(volume.identity().volume.0, "00000000000000aa");
    }
    assert_eq!(fs::read_to_string(&path).unwrap(), fixture);
}

#[test]
fn state_of_version_3_is_read_and_written_with_at_least_level_5() {
    let fixture = include_str!("../fixtures/state-3");
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state");
    open(dir.path()).store_view(&stored(3)).unwrap();
    let body = |text: &str| text.lines().nth(1).unwrap().to_owned();
    assert_eq!(
        body(&fs::read_to_string(&path).unwrap()),
        body(fixture).replace("\"level\":2", "\"level\":5")
    );
    fs::write(&path, fixture).unwrap();
    let mut volume = open(dir.path());
    assert_eq!(volume.load_level().unwrap(), 5);
    volume.store_level().unwrap();
    assert!(fs::read_to_string(&path).unwrap().contains("\"level\":5"));
    assert_eq!(volume.load_view().unwrap(), Some(stored(3)));
    volume.raise_level(6);
    volume.store_level().unwrap();
    drop(volume);
    let mut volume = open(dir.path());
    volume.store_view(&stored(4)).unwrap();
    assert_eq!(
        volume.load_level().unwrap(),
        6,
        "a later view keeps the level"
    );
}

#[test]
fn feed_of_version_1_is_read_and_written() {
    let fixture = include_str!("../fixtures/feed-1");
    let source = |name: &str, kind| Source {
        name: name.into(),
        address: format!("{name}:2383"),
        kind,
    };
    let expected = StoredFeed {
        settings: Some(FeedSettings {
            sources: vec![
                source("m", SourceKind::Member),
                source("h", SourceKind::Home),
            ],
            sites: vec![Site {
                name: "b".into(),
                may_take_over: true,
            }],
            announce_to: vec![source("r", SourceKind::Remote)],
        }),
        committed: Some(Committed::Through(Position::new(Epoch(3), Index(7)))),
    };
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("feed");
    let mut volume = open(dir.path());
    volume.update_feed(|feed| feed.settings = None).unwrap();
    assert!(!path.exists(), "a cluster without a feed has no such file");
    volume.update_feed(|feed| *feed = expected.clone()).unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), fixture);
    assert_eq!(volume.load_feed().unwrap(), expected);
    fs::write(&path, fixture.replace("2383", "2384")).unwrap();
    let damaged = volume.load_feed();
    assert!(matches!(damaged, Err(VolumeError::Damaged { .. })));
}

#[test]
fn deleted_view_is_written_again_unless_the_volume_was_wiped() {
    let dir = tempfile::tempdir().unwrap();
    let mut volume = open(dir.path());
    let file = dir.path().join("state");
    volume.store_view(&stored(1)).unwrap();
    fs::remove_file(&file).unwrap();
    volume.store_view(&stored(2)).unwrap();
    assert_eq!(volume.load_view().unwrap(), Some(stored(2)));
    volume.store_view(&stored(3)).unwrap();
    fs::remove_file(&file).unwrap();
    volume.mirror_view().unwrap();
    assert_eq!(volume.load_view().unwrap(), Some(stored(3)));

    fs::remove_file(&file).unwrap();
    fs::remove_file(dir.path().join("identity")).unwrap();
    assert!(volume.store_view(&stored(4)).is_err());
    assert!(!file.exists());
}
