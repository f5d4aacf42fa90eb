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

#[test]
fn the_primary_does_not_move_to_a_preferred_node_while_the_others_are_full() {
    let events = [
        (Change(FailoverPolicy), 0),
        (Fault(AllDisksFull), 0),
        (Change(TwoStandbys), 0),
    ];
    assert_passes(3, &[Unexpandable], &events);
}

#[test]
fn no_full_volume_is_to_be_deleted_while_another_node_is_down() {
    let events = [
        (Change(TooLowQuota), 0),
        (Fault(AllDisksFull), 0),
        (Fault(Drain(Replica)), 22),
    ];
    assert_passes(3, &[LocalVolumes, Unexpandable], &events);
}

#[test]
fn an_evacuation_goes_on_after_a_hibernation() {
    let events = [(Fault(FollowerHostsExpire), 1), (Change(Hibernation), 0)];
    assert_passes(3, &[LocalVolumes], &events);
}

#[test]
fn the_pod_spec_is_not_blamed_for_a_volume_that_is_never_provisioned() {
    let events = [
        (Change(PodSettings), 0),
        (Change(BrokenStorageClass), 3),
        (Fault(HostDown(Standby)), 0),
    ];
    assert_passes(3, &[], &events);
}

#[test]
fn a_spec_that_takes_writes_is_proved_although_it_was_edited_again() {
    let events = [
        (Fault(QuotaFull), 1),
        (Event::FollowStatus, 18),
        (Change(BrokenImage), 0),
    ];
    assert_passes(1, &[], &events);
}

#[test]
fn the_status_reports_the_rollback_of_a_group_that_may_take_over() {
    let events = [
        (Fault(AllDisksFull), 0),
        (Change(ReplicaGroups), 1),
        (Change(PodSettings), 7),
        (Fault(Partition(Replica)), 0),
    ];
    assert_passes(1, &[], &events);
}

#[test]
fn an_edit_does_not_spread_a_broken_image_to_a_pending_pod() {
    let events = [
        (Change(BrokenImage), 1),
        (Fault(Drain(Primary)), 5),
        (Change(HigherQuota), 13),
        (Fault(NoCpu), 50),
        (Event::Undo, 0),
    ];
    assert_passes(4, &[LocalVolumes], &events);
}

#[test]
fn an_edit_does_not_spread_a_broken_image_to_a_full_standby() {
    let events = [
        (Change(BrokenStorageClass), 0),
        (Event::RecoverAll, 1),
        (Change(BrokenImage), 24),
        (Fault(DiskFull(Standby)), 18),
        (Change(MissingSecret), 400),
        (Event::Undo, 0),
    ];
    assert_passes(3, &[], &events);
}

#[test]
fn a_pod_that_cannot_be_scheduled_is_no_progress_of_an_update() {
    let events = [
        (Fault(QuotaFull), 0),
        (Fault(NoCpu), 0),
        (Change(PodSettings), 20),
    ];
    assert_passes(2, &[], &events);
}

#[test]
fn a_primary_gets_the_old_spec_back_after_two_edits_and_a_crash() {
    let events = [
        (Fault(SmallHost(Primary)), 0),
        (Change(MoreMemory), 5),
        (Change(PodSettings), 5),
        (Fault(Crash(Primary)), 0),
    ];
    assert_passes(2, &[LocalVolumes], &events);
}

#[test]
fn an_evacuation_goes_on_although_two_pods_cannot_return_to_their_hosts() {
    let events = [
        (Fault(AllHostsExpire), 12),
        (Fault(Drain(Replica)), 18),
        (Event::FollowStatus, 50),
        (Fault(OperatorRestart), 13),
        (Fault(OperatorRestart), 11),
        (Change(Hibernation), 0),
    ];
    assert_passes(4, &[LocalVolumes, SlowApi], &events);
}

#[test]
fn a_pod_whose_volume_is_lost_does_not_count_as_starting() {
    let events = [
        (Change(PodSettings), 0),
        (Event::FollowStatus, 3),
        (Fault(InSyncVolumesLost), 0),
    ];
    assert_passes(2, &[SlowPulls], &events);
}

#[test]
fn the_switchover_that_makes_room_does_not_wait_for_a_refused_replica() {
    let events = [
        (Fault(QuotaFull), 1),
        (Event::FollowStatus, 8),
        (Fault(TightMemoryQuota), 0),
    ];
    assert_passes(3, &[], &events);
}

#[test]
fn an_update_that_makes_room_goes_on_after_its_first_pod_is_refused() {
    let events = [
        (Fault(QuotaFull), 1),
        (Event::FollowStatus, 1),
        (Fault(TightMemoryQuota), 0),
    ];
    assert_passes(3, &[], &events);
}

#[test]
fn a_recreated_cluster_gets_past_pvcs_that_never_had_a_volume() {
    let events = [
        (Change(BrokenStorageClass), 0),
        (Change(ReplicaGroups), 1),
        (Fault(Recreation), 0),
    ];
    assert_passes(1, &[], &events);
}

#[test]
fn a_primary_that_may_go_alone_makes_room_although_its_standby_is_full() {
    let events = [
        (Fault(MemoryFull), 0),
        (Fault(AllHostsExpire), 0),
        (Fault(DiskFull(Primary)), 0),
    ];
    assert_passes(1, &[Unexpandable], &events);
}

#[test]
fn a_cluster_with_an_unknown_time_zone_is_not_called_healthy() {
    assert_passes(3, &[], &[(Change(MistypedTimeZone), 0)]);
}

#[test]
fn a_cluster_whose_volumes_cannot_expand_is_not_called_healthy() {
    assert_passes(3, &[Unexpandable], &[(Change(LargerVolumes), 0)]);
}

#[test]
fn a_cluster_with_a_mistyped_bucket_is_not_called_healthy() {
    assert_passes(3, &[], &[(Change(MistypedBucket), 0)]);
}

#[test]
fn a_cluster_with_a_mistyped_config_map_or_credentials_secret_is_not_called_healthy() {
    for change in [MistypedConfigMap, MistypedCredentials] {
        assert_passes(3, &[], &[(Change(change), 0)]);
    }
}

#[test]
fn a_cluster_that_prefers_a_removed_node_is_not_called_healthy() {
    let events = [(Change(FailoverPolicy), 0), (Change(ScaleDown), 0)];
    assert_passes(3, &[], &events);
}

#[test]
fn a_standby_is_rolled_back_with_a_primary_that_is_full_by_its_spec() {
    let events = [
        (Change(TooLowQuota), 1),
        (Fault(VolumeLost(Primary)), 1),
        (Change(TooLittleMemory), 0),
    ];
    assert_passes(2, &[], &events);
}

#[test]
fn a_new_primary_whose_followers_are_all_full_gets_a_standby() {
    let events = [(Fault(AllDisksFull), 0), (Fault(AllHostsCordoned), 0)];
    assert_passes(2, &[Unexpandable], &events);
}

#[test]
fn an_update_does_not_hand_the_standby_role_to_a_node_at_its_quota() {
    let events = [(Change(TooLowQuota), 0), (Fault(FollowerHostsExpire), 0)];
    assert_passes(3, &[LocalVolumes, Toleration], &events);
}

#[test]
fn an_update_does_not_hand_the_standby_role_to_a_full_disk() {
    let events = [
        (Fault(AllHostsCordoned), 0),
        (Change(RefusedPod), 0),
        (Fault(AllDisksFull), 0),
    ];
    assert_passes(3, &[LocalVolumes, Unexpandable], &events);
}

#[test]
fn a_single_node_that_is_full_with_an_abandoned_spec_gets_the_last_healthy_one() {
    let events = [
        (Change(PodSettings), 17),
        (Change(TooLowQuota), 1),
        (Fault(Drain(Primary)), 10),
        (Change(MistypedConfigMap), 0),
    ];
    assert_passes(1, &[], &events);
}

#[test]
fn a_node_that_has_just_returned_is_not_replaced_for_blocking_an_update() {
    let events = [
        (Fault(ExceededQuota), 0),
        (Change(MistypedTimeZone), 0),
        (Fault(DiskFull(Primary)), 0),
        (Change(MissingSecret), 0),
        (Fault(HostDown(Standby)), 0),
        (Fault(OperatorRestart), 0),
    ];
    assert_passes(3, &[OfflineExpansion], &events);
}

#[test]
fn full_disks_are_remounted_although_the_new_spec_lacks_a_config_map() {
    let events = [
        (Fault(AllDisksFull), 1),
        (Event::FollowStatus, 0),
        (Change(MistypedConfigMap), 0),
    ];
    assert_passes(2, &[OfflineExpansion], &events);
}

#[test]
fn a_full_primary_is_remounted_although_the_new_spec_is_refused() {
    let events = [
        (Change(LargerVolumes), 0),
        (Fault(DiskFull(Primary)), 0),
        (Change(RefusedPod), 0),
    ];
    for nodes in [2, 3] {
        assert_passes(nodes, &[OfflineExpansion], &events);
    }
}

#[test]
fn volumes_move_beside_a_second_standby_that_an_invalid_spec_asked_for() {
    let events = [
        (Change(MistypedTimeZone), 0),
        (Change(TwoStandbys), 0),
        (Change(MistypedStorageClass), 0),
    ];
    assert_passes(3, &[], &events);
}

#[test]
fn a_full_node_with_a_deleted_pvc_stays_beside_a_full_primary_while_another_is_down() {
    let events = [
        (Change(ScaleUp), 1),
        (Fault(FollowerHostsExpire), 23),
        (Fault(Drain(Replica)), 0),
        (Fault(AllDisksFull), 0),
    ];
    assert_passes(4, &[LocalVolumes], &events);
}

#[test]
fn the_only_member_of_a_group_is_updated_once_its_expiring_host_evicts_it() {
    let events = [
        (Change(ReplicaGroups), 1),
        (Fault(FollowerHostsExpire), 0),
        (Change(PodSettings), 0),
    ];
    assert_passes(1, &[], &events);
}
