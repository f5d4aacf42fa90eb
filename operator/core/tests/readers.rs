//! Which nodes the read Services may route to.

use standby_core::Index;
use standby_operator_core::health::may_read;

use crate::support::{ObservationExt, healthy_view, observed};

#[test]
fn follower_without_applied_entries_gets_no_reads() {
    let mut observation = observed(Some(healthy_view()));
    assert!(may_read(&observation, "db-3"));
    observation.report_of(3).applied = Index(0);
    assert!(!may_read(&observation, "db-3"));
}

#[test]
fn new_operator_keeps_routing_to_a_ready_node_until_it_reports() {
    let mut observation = observed(Some(healthy_view()));
    observation.node_of(3).report = None;
    assert!(may_read(&observation, "db-3"));
    observation.pod_of(3).ready = false;
    assert!(!may_read(&observation, "db-3"));
}

#[test]
fn lost_node_is_removed_unless_the_operator_has_lost_all_nodes() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(3);
    assert!(!may_read(&observation, "db-3"));
    observation.lose(1);
    observation.lose(2);
    assert!(may_read(&observation, "db-3"));
    observation.annotate(standby_api::names::ANNOTATION_FENCE, "db-3");
    assert!(!may_read(&observation, "db-3"));
}

#[test]
fn resyncing_follower_gets_no_reads_although_it_has_an_old_state() {
    let mut observation = observed(Some(healthy_view()));
    observation.report_of(1).peers[1].in_snapshot = true;
    assert!(may_read(&observation, "db-2"));
    assert!(!may_read(&observation, "db-3"));
}
