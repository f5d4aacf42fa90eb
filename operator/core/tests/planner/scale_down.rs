//! Surplus nodes after `spec.instances` is lowered.

use standby_core::{Micros, View};
use standby_operator_core::limits::POD_STUCK_MS;
use standby_operator_core::model::{Action, Container, HostFacts, Observation};

use super::maintenance::{deleted, deleted_by, on_unresponsive_host};
use super::{NOW, planned};
use crate::support::{ObservationExt, cluster_id, healthy_view, id, observed};

#[test]
fn scale_down_keeps_other_copies_while_the_primary_pvc_is_being_deleted() {
    let mut observation = observed(Some(View::first(cluster_id(), id(1)).go_alone()));
    observation.cluster.may_go_alone = true;
    observation.cluster.wanted.truncate(1);
    assert_eq!(
        deleted(&observation),
        ["delete pod db-2", "delete pod db-3"]
    );
    observation.pvc_of(1).deleting = true;
    assert!(deleted(&observation).is_empty());
}

#[test]
fn primary_whose_pvc_is_being_deleted_does_not_go_alone_on_scale_down() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.may_go_alone = true;
    observation.cluster.wanted.truncate(1);
    assert!(
        planned(&observation)
            .view_to_record()
            .expect("a view")
            .0
            .alone
    );
    observation.pvc_of(1).deleting = true;
    let plan = planned(&observation);
    assert!(
        plan.view_to_record().is_none_or(|(next, _)| !next.alone),
        "{plan}"
    );
}

#[test]
fn surplus_node_is_removed_although_its_host_is_down() {
    let mut observation = on_unresponsive_host(3);
    observation.cluster.wanted.truncate(2);
    assert_eq!(deleted(&observation), ["delete pod db-3"]);
    observation.pod_of(3).deleting_since = Some(Micros(0));
    assert_eq!(deleted(&observation), ["delete pod db-3 by force"]);
    assert_eq!(
        planned(&observation).min_available,
        Some(1),
        "the budget of a two-node cluster"
    );
}

#[test]
fn surplus_node_becomes_standby_until_another_can() {
    let mut observation = observed(Some(healthy_view().promote(id(2))));
    observation.cluster.wanted = vec!["db-2".into(), "db-3".into()];
    observation.lose(3);
    observation
        .report_of(2)
        .peers
        .retain(|peer| peer.node == id(1));
    let awaited = |observation: &Observation| {
        let actions = planned(observation).actions;
        let pushed = actions
            .into_iter()
            .find_map(|planned| match planned.action {
                Action::PushView { await_nodes, .. } => Some(await_nodes),
                _ => None,
            });
        pushed.expect("the plan pushes the view")
    };
    assert_eq!(awaited(&observation), [id(1)].into());
}

#[test]
fn lone_primary_keeps_a_surplus_node_and_makes_it_standby() {
    let mut observation = observed(Some(View::first(cluster_id(), id(1)).go_alone()));
    observation.cluster.may_go_alone = true;
    observation.cluster.wanted.truncate(2);
    observation.lose(2);
    observation.report_of(1).peers[0].connected = false;
    observation.report_of(1).peers[1].complete = true;
    assert!(deleted(&observation).is_empty());
    let plan = planned(&observation);
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!(next.synchronous, [id(3)].into());
    observation.cluster.wanted.truncate(1);
    let plan = planned(&observation);
    assert_eq!(plan.view_to_record(), None, "one copy is enough: {plan}");
}

#[test]
fn only_a_useless_node_is_offered_for_deletion_to_free_a_host() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.wanted.truncate(2);
    observation.lose(2);
    observation
        .report_of(1)
        .peers
        .retain(|peer| peer.node != id(2));
    let pod = observation.pod_of(2);
    (pod.host, pod.container, pod.since) = (None, Container::default(), NOW);
    let offered_after = |observation: &Observation, millis| {
        let plan = observation.first_plan(NOW.plus(Micros::from_millis(millis)));
        assert!(deleted_by(&plan).is_empty(), "{plan}");
        let mut options = plan
            .options
            .into_iter()
            .filter(|option| option.action.as_str() == "makeRoom");
        options
            .next()
            .map(|option| option.node.unwrap_or("a host".into()))
    };
    let offered = |observation: &Observation| offered_after(observation, POD_STUCK_MS);
    assert_eq!(
        offered(&observation).as_deref(),
        Some("a host"),
        "db-3 can become the standby"
    );
    observation.lose(3);
    observation.report_of(1).peers.clear();
    assert_eq!(offered_after(&observation, POD_STUCK_MS - 1), None);
    assert_eq!(offered(&observation).as_deref(), Some("db-3"));
    let mut witness = observation.clone();
    witness.refuse_primary(3);
    assert_eq!(offered(&witness).as_deref(), Some("a host"), "V11");
    observation.pvc_of(2).volume_host = HostFacts::NotReady(Micros(0));
    assert_eq!(offered(&observation), None, "a free host would not help");
}
