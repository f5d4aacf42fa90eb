//! Nodes whose disks hang or are full, while their processes go on reporting.

use standby_core::Micros;
use standby_operator_core::memory::Tracker;
use standby_operator_core::plan::{Phase, plan};

use crate::support::{ObservationExt, deletes_pods, healthy_view, id, observed};

const NOW: Micros = Micros::from_millis(100_000);

#[test]
fn a_full_standby_gives_way_to_a_replica_with_room_and_to_no_other() {
    let mut observation = observed(Some(healthy_view()));
    observation.said(2).disk_full = true;
    observation.said(1).peers[1].complete = true;
    let plan = observation.first_plan(NOW);
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!(next.synchronous, [id(3)].into());
    // Also while a move waits for that.
    observation.order(standby_api::names::ANNOTATION_SWITCHOVER, "any@2");
    assert!(observation.first_plan(NOW).view_to_record().is_some());
    observation.said(3).disk_full = true;
    assert_eq!(observation.first_plan(NOW).phase, Phase::Healthy);
}

#[test]
fn a_deleted_claim_on_a_hung_disk_does_not_wait_for_another_hung_disk() {
    let mut observation = observed(Some(healthy_view().promote(id(1))));
    for serial in [2, 3] {
        observation.said(serial).syncing = Micros::from_millis(3_000);
        observation.claim_of(serial).deleting = true;
    }
    let plan = observation.first_plan(NOW).to_string();
    assert!(plan.contains("- delete pod db-3"), "{plan}");
    assert!(!plan.contains("- delete pod db-2"), "{plan}");
    observation.lose(1);
    assert!(!deletes_pods(&observation.first_plan(NOW)));
}

#[test]
fn a_node_above_the_wanted_ones_gets_room_and_certificates_while_it_is_needed() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.wanted.truncate(1);
    observation.cluster.desired.storage_bytes = 2;
    let claim = observation.claim_of(2);
    (claim.requested_bytes, claim.expandable) = (1, Some(true));
    observation.facts(3).pod = None;
    let plan = observation.first_plan(NOW).to_string();
    assert!(plan.contains("storage.size is 2 bytes"), "{plan}");
    assert_eq!(observation.wanted_or_running(), ["db-1", "db-2"]);
}

#[test]
fn a_full_follower_mounts_its_grown_volume_anew_while_a_standby_is_missing() {
    let bare = healthy_view().promote(id(1));
    for view in [bare.go_alone(), bare] {
        let mut observation = observed(Some(view));
        let long_ago = observation.wall - jiff::SignedDuration::from_hours(1);
        observation.said(2).disk_full = true;
        observation.pod_of(2).created_at = Some(long_ago - jiff::SignedDuration::from_hours(1));
        let mut memory = Tracker::default();
        for (minutes, grown, goes) in [(0, true, false), (10, false, false), (10, true, true)] {
            let now = NOW.plus(Micros::from_millis(minutes * 60_000));
            observation.claim_of(2).resize_pending_since = grown.then_some(long_ago);
            memory.observe(&observation, now);
            let plan = plan(&observation, &mut memory, now);
            assert_eq!(deletes_pods(&plan), goes, "{plan}");
        }
    }
}

#[test]
fn a_primary_whose_disk_hangs_before_it_has_a_standby_is_followed_by_one_whose_disk_works() {
    let mut observation = observed(Some(healthy_view().promote(id(1))));
    let hung = observation.cluster.stuck_write_timeout;
    observation.said(1).syncing = hung;
    let plan = observation.first_plan(NOW);
    assert_eq!(plan.view_to_record().expect("a view").0.primary, id(2));
    observation.said(2).syncing = hung;
    assert_eq!(observation.first_plan(NOW).phase, Phase::Establishing);
}

#[test]
fn a_primary_whose_disk_hangs_does_not_become_the_only_complete_node() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.may_go_alone = true;
    observation.lose(2);
    observation.lose(3);
    observation.said(1).peers.clear();
    let plan = observation.first_plan(NOW);
    assert!(plan.view_to_record().expect("a view").0.alone);
    observation.said(1).syncing = observation.cluster.stuck_write_timeout;
    assert_eq!(observation.first_plan(NOW).view_to_record(), None);
}
