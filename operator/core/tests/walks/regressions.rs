//! Walks that have found a fault, written out so that they outlive a change of the generator.

use super::changes::Change::*;
use super::faults::Fault::*;
use super::faults::Target::*;
use super::walk::Event::{self, Change, Fault};
use super::walk::Trait::{self, *};
use super::walk::{Step, Walk};
use super::walker::play;

/// Each event has the seconds until the next.
#[track_caller]
fn assert_passes(nodes: u8, traits: &[Trait], events: &[(Event, u64)]) {
    let steps = events.iter().map(|&(event, wait_seconds)| Step {
        event,
        wait_seconds,
    });
    let walk = Walk {
        nodes,
        traits: traits.to_vec(),
        steps: steps.collect(),
    };
    if let Err(failure) = play(&walk) {
        panic!("{failure}\n{}", failure.transcript);
    }
}

#[test]
fn a_pod_that_has_pulled_slowly_is_not_rolled_back_as_it_starts() {
    let events = [(Change(PodSettings), 0)];
    assert_passes(1, &[SlowPulls], &events);
}

#[test]
fn a_primary_is_not_rolled_back_as_its_standby_returns() {
    let events = [(Change(PodSettings), 0), (Fault(DiskFull(Primary)), 0)];
    assert_passes(2, &[], &events);
}

#[test]
fn a_pod_that_lacks_a_secret_does_not_count_as_starting() {
    let events = [(Change(MissingSecret), 1), (Change(Hibernation), 0)];
    assert_passes(1, &[], &events);
}

#[test]
fn a_full_follower_that_writes_wait_for_is_remounted_at_once() {
    let events = [(Fault(DiskFull(Primary)), 0)];
    assert_passes(2, &[OfflineExpansion], &events);
}

#[test]
fn a_full_node_does_not_block_its_own_evacuation() {
    let events = [(Fault(AllHostsExpire), 0), (Fault(AllDisksFull), 0)];
    assert_passes(2, &[LocalVolumes, OfflineExpansion], &events);
}

#[test]
fn the_status_names_a_storage_class_that_provides_no_volume() {
    let events = [
        (Change(BrokenStorageClass), 0),
        (Fault(VolumeLost(Replica)), 0),
    ];
    assert_passes(2, &[], &events);
}

#[test]
fn a_first_spec_that_is_edited_before_it_is_ready_can_be_returned_to() {
    let events = [(Fault(Recreation), 1), (Change(UnschedulablePod), 0)];
    assert_passes(1, &[], &events);
}

#[test]
fn a_spec_that_drops_a_toleration_can_be_rolled_back_on_a_new_volume() {
    let events = [
        (Fault(VolumeLost(Primary)), 20),
        (Change(UnschedulablePod), 0),
        (Change(NoTolerations), 0),
    ];
    assert_passes(2, &[LocalVolumes, Toleration], &events);
}

#[test]
fn the_only_copy_is_offered_although_the_spec_has_dropped_its_node() {
    let events = [(Fault(InSyncVolumesLost), 0), (Change(ScaleDown), 0)];
    assert_passes(3, &[], &events);
}

#[test]
fn a_trial_on_a_full_disk_does_not_hold_up_an_update_that_makes_room() {
    let events = [(Fault(MemoryFull), 6), (Fault(DiskFull(Replica)), 0)];
    assert_passes(3, &[Unexpandable], &events);
}

#[test]
fn a_full_primary_with_an_abandoned_spec_gets_the_last_healthy_one() {
    let events = [
        (Fault(BrokenNode(Replica)), 16),
        (Change(TooLowQuota), 50),
        (Fault(InSyncVolumesLost), 16),
        (Event::Recover(Replica), 5),
        (Change(RefusedPod), 11),
    ];
    assert_passes(3, &[LocalVolumes], &events);
}

#[test]
fn a_higher_tenant_quota_is_urgent_after_a_change_of_sites() {
    let events = [(Change(Sites), 65), (Fault(TenantFull), 0)];
    assert_passes(2, &[Tenants, WindowClosed], &events);
}
