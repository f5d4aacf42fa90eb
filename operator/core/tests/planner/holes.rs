//! Nodes with holes in their history rank last, but are used whenever they are needed.

use std::collections::BTreeSet;

use standby_api::reasons::Phase;
use standby_core::NodeId;
use standby_operator_core::model::Observation;

use super::{planned, steady_plan};
use crate::support::{ObservationExt, healthy_view, id, observed};

fn with_holes_in(serial: u32, mut observation: Observation) -> Observation {
    observation.report_of(serial).has_holes = true;
    observation
}

fn set_in_sync(observation: &mut Observation, serials: &[u32]) {
    for peer in &mut observation.report_of(1).peers {
        peer.complete = serials.iter().any(|serial| peer.node == id(*serial));
    }
}

fn next_standbys(observation: &Observation) -> Option<BTreeSet<NodeId>> {
    let plan = steady_plan(observation);
    plan.view_to_record()
        .map(|(next, _)| next.synchronous.clone())
}

#[test]
fn node_with_holes_becomes_the_standby_only_if_no_other_is_in_sync() {
    let mut observation = with_holes_in(2, observed(Some(healthy_view().promote(id(1)))));
    set_in_sync(&mut observation, &[2]);
    assert_eq!(next_standbys(&observation), Some([id(2)].into()));

    let first = standby_core::View::first(observation.cluster.id, id(1));
    let mut observation = with_holes_in(2, observed(Some(first)));
    set_in_sync(&mut observation, &[2, 3]);
    assert_eq!(next_standbys(&observation), Some([id(3)].into()));
}

#[test]
fn standby_with_holes_is_replaced_later_unless_that_costs_isolation() {
    let mut observation = with_holes_in(2, observed(Some(healthy_view())));
    set_in_sync(&mut observation, &[2, 3]);
    assert_eq!(planned(&observation).phase, Phase::Healthy);
    assert_eq!(next_standbys(&observation), Some([id(3)].into()));
    observation.pod_of(3).zone = Some("zone-1".into());
    assert_eq!(next_standbys(&observation), None);
}

#[test]
fn failover_prefers_a_full_history_but_promotes_a_node_with_holes() {
    for (standbys, promoted) in [(vec![2], 2), (vec![2, 3], 3)] {
        let view = healthy_view().with_synchronous(standbys.into_iter().map(id).collect());
        let mut observation = with_holes_in(2, observed(Some(view)));
        observation.fail_to_start(1, "killed");
        let plan = steady_plan(&observation);
        let (next, _) = plan.view_to_record().unwrap_or_else(|| panic!("{plan}"));
        assert_eq!(next.primary, id(promoted));
    }
}

#[test]
fn preference_does_not_move_the_primary_to_a_node_with_holes() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.policy.nodes = vec!["db-3".into()];
    assert_eq!(steady_plan(&observation).phase, Phase::PreparingSwitchover);
    assert_eq!(
        steady_plan(&with_holes_in(3, observation)).phase,
        Phase::Healthy
    );
}
