//! Before the first view: which nodes must report, and which are removed (V10).

use standby_api::reasons::Phase;
use standby_core::FOREIGN_VOLUME_MESSAGE;
use standby_operator_core::model::{Action, Container, NodeFacts, Observation, PodFacts, Stream};
use standby_operator_core::plan::{Plan, plan};
use standby_operator_core::tracker::Tracker;

use super::{Change, NOW};
use crate::support::{ObservationExt, healthy_view, observed};

fn planned(observation: &Observation, tracker: &mut Tracker) -> Plan {
    tracker.observe(observation, NOW);
    plan(observation, tracker, NOW)
}

fn deleted_pods(plan: &Plan) -> Vec<&str> {
    let planned = plan.actions.iter();
    planned
        .filter_map(|planned| match &planned.action {
            Action::DeletePod { node, .. } => Some(node.as_str()),
            _ => None,
        })
        .collect()
}

/// Makes the node's pod unschedulable.
fn make_unschedulable(facts: &mut NodeFacts) {
    facts.stream = Stream::None;
    facts.report = None;
    let pod = facts.pod.as_mut().expect("the node has a pod");
    *pod = PodFacts {
        ip: None,
        host: None,
        container: Container::default(),
        ..pod.clone()
    };
}

/// A new cluster of three was scaled down to two after one pod could not be scheduled.
fn scaled_down(without_host: u32) -> Observation {
    let mut observation = observed(None);
    make_unschedulable(observation.node_of(without_host));
    observation.cluster.wanted.truncate(2);
    observation
}

#[test]
fn first_view_does_not_wait_for_a_surplus_node_that_never_ran() {
    let mut observation = scaled_down(3);
    let plan = planned(&observation, &mut Tracker::default());
    assert_eq!(plan.phase, Phase::FirstView, "{plan}");
    observation.cluster.wanted.push("db-3".into());
    let plan = planned(&observation, &mut Tracker::default());
    assert_eq!(plan.phase, Phase::AwaitingNodes, "{plan}");
    assert!(deleted_pods(&plan).is_empty(), "{plan}");
}

#[test]
fn new_surplus_pod_is_deleted_to_free_its_host() {
    let plan = planned(&scaled_down(2), &mut Tracker::default());
    assert_eq!(plan.phase, Phase::AwaitingNodes, "{plan}");
    assert!(plan.why.ends_with("db-2 has not reported"), "{plan}");
    assert_eq!(deleted_pods(&plan), ["db-3"], "{plan}");
}

#[test]
fn v10_first_view_waits_for_a_surplus_volume_that_may_hold_data() {
    let cases: [(&str, Change); 3] = [
        (
            "the PVC was adopted from an earlier cluster",
            |observation| {
                observation.node_of(3).pvc_created_for_cluster = false;
            },
        ),
        ("a view was recorded before", |observation| {
            observation.cluster.had_view = true;
        }),
        ("the volume belongs to another cluster", |observation| {
            observation.pod_of(3).container.termination_message = FOREIGN_VOLUME_MESSAGE.into();
        }),
    ];
    for (case, change) in cases {
        let mut observation = scaled_down(3);
        change(&mut observation);
        let plan = planned(&observation, &mut Tracker::default());
        assert_eq!(plan.phase, Phase::AwaitingNodes, "{case}: {plan}");
        assert!(deleted_pods(&plan).is_empty(), "{case}: {plan}");
    }
    let mut tracker = Tracker::default();
    tracker.observe_recorded_view(&healthy_view());
    let plan = planned(&scaled_down(3), &mut tracker);
    assert_eq!(plan.phase, Phase::AwaitingNodes, "{plan}");
}

#[test]
fn deleted_pvc_is_released_before_the_first_view_only_if_new() {
    let mut observation = observed(None);
    make_unschedulable(observation.node_of(2));
    observation.pvc_of(2).deleting = true;
    let plan = planned(&observation, &mut Tracker::default());
    assert_eq!(deleted_pods(&plan), ["db-2"], "{plan}");
    observation.node_of(2).pvc_created_for_cluster = false;
    let plan = planned(&observation, &mut Tracker::default());
    assert!(deleted_pods(&plan).is_empty(), "it may hold data: {plan}");
}
