//! Nodes whose disks are hung or full while their processes keep reporting.

use standby_api::reasons::Phase;
use standby_core::Micros;
use standby_operator_core::plan::plan;
use standby_operator_core::tracker::Tracker;

use super::NOW;
use crate::support::{ObservationExt, deletes_pods, healthy_view, id, observed};

#[test]
fn full_standby_is_replaced_only_by_a_replica_with_free_space() {
    let mut observation = observed(Some(healthy_view()));
    observation.report_of(2).disk_full = true;
    observation.report_of(1).peers[1].complete = true;
    let plan = observation.first_plan(NOW);
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!(next.synchronous, [id(3)].into());
    // The same holds while a switchover is waiting for the replacement.
    observation.annotate(standby_api::names::ANNOTATION_SWITCHOVER, "any@2");
    assert!(observation.first_plan(NOW).view_to_record().is_some());
    observation.report_of(3).disk_full = true;
    assert_eq!(observation.first_plan(NOW).phase, Phase::Healthy);
}

#[test]
fn deleted_pvc_on_a_hung_disk_does_not_wait_for_another_hung_disk() {
    let mut observation = observed(Some(healthy_view().promote(id(1))));
    for serial in [2, 3] {
        observation.report_of(serial).syncing = Micros::from_millis(3_000);
        observation.pvc_of(serial).deleting = true;
    }
    let plan = observation.first_plan(NOW).to_string();
    assert!(plan.contains("- delete pod db-3"), "{plan}");
    assert!(!plan.contains("- delete pod db-2"), "{plan}");
    observation.lose(1);
    assert!(!deletes_pods(&observation.first_plan(NOW)));
}

#[test]
fn surplus_node_gets_volume_expansion_and_certificates_while_needed() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.wanted.truncate(1);
    observation.cluster.desired.storage_bytes = 2;
    let pvc = observation.pvc_of(2);
    (pvc.requested_bytes, pvc.expandable) = (1, Some(true));
    observation.node_of(3).pod = None;
    let plan = observation.first_plan(NOW).to_string();
    assert!(plan.contains("storage.size is 2 bytes"), "{plan}");
    assert_eq!(observation.wanted_or_running(), ["db-1", "db-2"]);
}

#[test]
fn scale_down_deletes_a_retained_pvc_unless_it_is_of_another_history() {
    for is_foreign in [false, true] {
        let view = standby_core::View {
            complete: [id(1), id(2)].into(),
            ..healthy_view()
        };
        let mut observation = observed(Some(view));
        observation.cluster.wanted.truncate(2);
        observation.cluster.retain_volumes = true;
        observation.report_of(1).peers.truncate(1);
        let node = observation.node_of(3);
        (node.pod, node.report) = (None, None);
        let other = standby_core::ClusterId("another".into());
        observation.pvc_of(3).cluster_id = is_foreign.then_some(other);
        let plan = observation.first_plan(NOW).to_string();
        assert_eq!(plan.contains("delete PVC db-3"), !is_foreign, "{plan}");
    }
}

#[test]
fn full_follower_remounts_its_expanded_volume_while_there_is_no_standby() {
    let bare = healthy_view().promote(id(1));
    for view in [bare.go_alone(), bare] {
        let mut observation = observed(Some(view));
        let long_ago = observation.wall - jiff::SignedDuration::from_hours(1);
        observation.report_of(2).disk_full = true;
        observation.pod_of(2).created_at = Some(long_ago - jiff::SignedDuration::from_hours(1));
        let mut tracker = Tracker::default();
        for (minutes, expanded, deleted) in [(0, true, false), (10, false, false), (10, true, true)]
        {
            let now = NOW.plus(Micros::from_millis(minutes * 60_000));
            observation.pvc_of(2).resize_pending_since = expanded.then_some(long_ago);
            tracker.observe(&observation, now);
            let plan = plan(&observation, &mut tracker, now);
            assert_eq!(deletes_pods(&plan), deleted, "{plan}");
        }
    }
}

#[test]
fn hung_primary_without_a_standby_fails_over_to_a_working_disk() {
    let mut observation = observed(Some(healthy_view().promote(id(1))));
    let hung = observation.cluster.stuck_write_timeout;
    observation.report_of(1).syncing = hung;
    let plan = observation.first_plan(NOW);
    assert_eq!(plan.view_to_record().expect("a view").0.primary, id(2));
    observation.report_of(2).syncing = hung;
    assert_eq!(observation.first_plan(NOW).phase, Phase::Establishing);
}

#[test]
fn hung_primary_does_not_become_the_only_complete_node() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.may_go_alone = true;
    observation.lose(2);
    observation.lose(3);
    observation.report_of(1).peers.clear();
    let plan = observation.first_plan(NOW);
    assert!(plan.view_to_record().expect("a view").0.alone);
    // The hang is too short to be reported, but a write waits for its sync.
    let report = observation.report_of(1);
    report.last.index = report.durable.next();
    assert_eq!(observation.first_plan(NOW).view_to_record(), None);
    let report = observation.report_of(1);
    report.durable = report.last.index;
    assert!(observation.first_plan(NOW).view_to_record().is_some());
    observation.report_of(1).syncing = standby_core::Micros::from_millis(1_000);
    assert_eq!(observation.first_plan(NOW).view_to_record(), None);
}
