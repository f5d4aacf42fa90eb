//! Which nodes the read Services may route to.

use standby_core::Index;
use standby_operator_core::readers::may_read;

use crate::support::{ObservationExt, healthy_view, observed};

#[test]
fn nobody_is_led_to_a_follower_that_has_nothing_to_read_yet() {
    let mut observation = observed(Some(healthy_view()));
    assert!(may_read(&observation, "db-3"));
    observation.said(3).applied = Index(0);
    assert!(!may_read(&observation, "db-3"));
}

#[test]
fn a_new_operator_leaves_a_ready_node_in_until_it_has_spoken() {
    let mut observation = observed(Some(healthy_view()));
    observation.facts(3).report = None;
    assert!(may_read(&observation, "db-3"));
    observation.pod_of(3).ready = false;
    assert!(!may_read(&observation, "db-3"));
}

#[test]
fn a_lost_node_is_left_out_unless_the_operator_hears_nobody() {
    let mut observation = observed(Some(healthy_view()));
    observation.lose(3);
    assert!(!may_read(&observation, "db-3"));
    observation.lose(1);
    observation.lose(2);
    assert!(may_read(&observation, "db-3"));
    observation.order(standby_api::names::ANNOTATION_FENCE, "db-3");
    assert!(!may_read(&observation, "db-3"));
}
