//! Fails each disk access of the volume's metadata files in turn, with torn writes and loss of
//! unsynced data. A restart must find either the last stored state or the one being stored.

use std::io;
use std::path::Path;
use std::sync::Arc;

use standby_core::{ClusterId, Epoch, NodeId, View};
use standby_store::volume::{Identity, PeerAddress, StoredView, Volume, VolumeError};

use crate::support::{Fault, FaultyDisk, Rng};

/// Number of random power-loss outcomes per fault.
const CRASHES: u64 = 12;

fn open(disk: &FaultyDisk, name: &str) -> Result<Volume, VolumeError> {
    Volume::open_on(Arc::new(disk.clone()), Path::new("/data"), name)
}

fn stored(epoch: u64, address: &str) -> StoredView {
    let primary = NodeId::new("db-1", "00000000000000aa");
    StoredView {
        view: View {
            epoch: Epoch(epoch),
            ..View::first(ClusterId("c1".into()), primary)
        },
        peers: vec![PeerAddress {
            name: "db-2".into(),
            peer: address.into(),
            client_url: String::new(),
            ha_url: String::new(),
        }],
        client_url: "https://db-rw:2379".into(),
    }
}

/// The stored state of a volume.
#[derive(Clone, Debug, PartialEq)]
struct VolumeState {
    identity: Identity,
    stored: Option<StoredView>,
}

fn state(volume: &Volume) -> VolumeState {
    VolumeState {
        identity: volume.identity().clone(),
        stored: volume
            .load_view()
            .expect("the view is never damaged or lost"),
    }
}

type Step = fn(&mut Volume) -> Result<(), VolumeError>;

/// A node's metadata updates, in order.
const STEPS: [Step; 10] = [
    |volume| volume.bind(&ClusterId("c1".into())),
    |volume| volume.store_view(&stored(1, "10.0.0.2:2380")),
    |volume| volume.store_view(&stored(2, "10.0.0.2:2380")),
    Volume::mirror_view,
    // Only the addresses change.
    |volume| volume.store_view(&stored(2, "10.0.0.7:2380")),
    |volume| volume.renew_identity().map(drop),
    |volume| volume.store_view(&stored(5, "10.0.0.7:2380")),
    Volume::ensure_view_durable,
    Volume::mirror_view,
    |volume| volume.bind(&ClusterId("c1".into())),
];

/// Runs the steps until one fails. Returns the state after opening and after each successful step.
fn run_steps(disk: &FaultyDisk) -> Vec<VolumeState> {
    let Ok(mut volume) = open(disk, "db-1") else {
        return Vec::new();
    };
    let mut done = vec![state(&volume)];
    for step in STEPS {
        if step(&mut volume).is_err() {
            break;
        }
        done.push(state(&volume));
    }
    done
}

/// The comparable part of a state. Volume IDs are random, so only a change of ID is compared.
fn summary(state: &VolumeState, first: &VolumeState) -> (bool, bool, bool, Option<StoredView>) {
    let Identity {
        volume,
        cluster_id,
        view_stored,
        ..
    } = &state.identity;
    let renewed = *volume != first.identity.volume;
    // `view_stored` is written after the view itself.
    let flagged = *view_stored || state.stored.is_none();
    (renewed, cluster_id.is_some(), flagged, state.stored.clone())
}

/// Restarts, checks the recovered state, and runs the remaining steps.
fn restart_and_check(
    disk: &FaultyDisk,
    done: &[VolumeState],
    expected: &[VolumeState],
    case: &str,
) {
    let volume = open(disk, "db-1").unwrap_or_else(|error| panic!("{case}: {error}"));
    let found = state(&volume);
    if let Some(last) = done.last() {
        let first = &done[0];
        let next = expected
            .get(done.len())
            .map(|next| summary(next, &expected[0]));
        let mut actual = summary(&found, first);
        let previous = summary(last, first);
        // The first view may be stored without `view_stored` being set yet.
        actual.2 = actual.2 || previous.3.is_none();
        assert!(
            actual == previous || Some(&actual) == next.as_ref(),
            "{case}: {actual:?} after {previous:?}"
        );
        if actual.0 == previous.0 {
            assert_eq!(found.identity.volume, last.identity.volume, "{case}");
        }
    }
    drop(volume);
    let mut volume = open(disk, "db-1").unwrap();
    assert_eq!(
        state(&volume),
        found,
        "{case}: a second restart finds the same state"
    );
    for step in STEPS.iter().skip(done.len().saturating_sub(1)) {
        step(&mut volume).unwrap_or_else(|error| panic!("{case}: {error}"));
    }
    drop(volume);
    let last = state(&open(disk, "db-1").unwrap());
    assert_eq!(last.stored, Some(stored(5, "10.0.0.7:2380")), "{case}");
    assert!(last.identity.view_stored);
}

#[test]
fn restart_after_any_fault_finds_the_old_or_the_new_state() {
    let disk = FaultyDisk::default();
    let expected = run_steps(&disk);
    assert_eq!(expected.len(), STEPS.len() + 1);
    let accesses = disk.accesses();
    assert!(accesses > 30, "{accesses}");
    for access in 0..accesses {
        let faults = [
            Fault::Fails(io::ErrorKind::Other),
            Fault::Torn(1),
            Fault::Torn(40),
            Fault::Torn(100),
            Fault::Torn(16_500),
            Fault::Torn(usize::MAX),
        ];
        for fault in faults {
            for crash in 0..=CRASHES {
                let case = format!("{fault:?} at access {access}, crash {crash}");
                let disk = FaultyDisk::default();
                disk.fail_at(access, fault);
                let done = run_steps(&disk);
                assert!(
                    done.len() < expected.len(),
                    "{case}: the fault was reported"
                );
                if crash == 0 {
                    disk.kill();
                } else {
                    disk.crash(&mut Rng::new(access * 1_000 + crash));
                }
                restart_and_check(&disk, &done, &expected, &case);
            }
        }
    }
}

#[test]
fn stored_state_survives_power_loss() {
    for crash in 0..CRASHES {
        let disk = FaultyDisk::default();
        let expected = run_steps(&disk);
        disk.crash(&mut Rng::new(crash));
        assert_eq!(state(&open(&disk, "db-1").unwrap()), expected[STEPS.len()]);
    }
}

#[test]
fn interrupted_node_rename_keeps_the_volume() {
    let before = FaultyDisk::default();
    let expected = run_steps(&before);
    for access in 0..6 {
        for crash in 0..CRASHES {
            let disk = before.copy();
            disk.fail_at(disk.accesses() + access, Fault::Torn(7));
            // This may fail; only the state afterwards matters.
            let _ = open(&disk, "db-9");
            disk.crash(&mut Rng::new(crash));
            let found = state(&open(&disk, "db-1").unwrap());
            assert_eq!(found, expected[STEPS.len()]);
        }
    }
}
