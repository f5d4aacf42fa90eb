//! Followers whose disks hang or are full, while their processes go on reporting.

use standby_core::Micros;

use crate::plan::Phase;
use crate::plan::fixtures::{healthy_view, id, observed};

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
    assert!(!observation.first_plan(NOW).deletes_pods());
}
