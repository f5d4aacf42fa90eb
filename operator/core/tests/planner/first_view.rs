//! Before the first view: who is asked, and who goes (V10).

use standby_core::{FOREIGN_VOLUME_MESSAGE, Micros};
use standby_operator_core::memory::Tracker;
use standby_operator_core::observe::{Container, NodeFacts, Observation, PodFacts, Stream};
use standby_operator_core::plan::{Action, Phase, Plan, plan};

use crate::support::{ObservationExt, healthy_view, observed};

/// What is different.
type Happens = fn(&mut Observation);

const NOW: Micros = Micros::from_millis(100_000);

fn planned(observation: &Observation, memory: &mut Tracker) -> Plan {
    memory.observe(observation, NOW);
    plan(observation, memory, NOW)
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

/// No host has room for this pod.
fn finds_no_host(facts: &mut NodeFacts) {
    facts.stream = Stream::None;
    facts.report = None;
    let pod = facts.pod.as_mut().expect("it has one");
    *pod = PodFacts {
        ip: None,
        host: None,
        container: Container::default(),
        ..pod.clone()
    };
}

/// There were to be three nodes, one of them found no host, and now two are wanted.
fn made_smaller(without_host: u32) -> Observation {
    let mut observation = observed(None);
    finds_no_host(observation.facts(without_host));
    observation.cluster.wanted.truncate(2);
    observation
}

#[test]
fn a_node_that_never_ran_and_is_wanted_no_more_is_not_waited_for() {
    let mut observation = made_smaller(3);
    let plan = planned(&observation, &mut Tracker::default());
    assert_eq!(plan.phase, Phase::FirstView, "{plan}");
    observation.cluster.wanted.push("db-3".into());
    let plan = planned(&observation, &mut Tracker::default());
    assert_eq!(plan.phase, Phase::AwaitingNodes, "{plan}");
    assert!(deleted_pods(&plan).is_empty(), "{plan}");
}

#[test]
fn a_new_node_that_is_wanted_no_more_makes_room_for_one_that_is() {
    let plan = planned(&made_smaller(2), &mut Tracker::default());
    assert_eq!(plan.phase, Phase::AwaitingNodes, "{plan}");
    assert!(plan.why.ends_with("db-2 has not reported"), "{plan}");
    assert_eq!(deleted_pods(&plan), ["db-3"], "{plan}");
}

#[test]
fn v10_a_volume_that_may_hold_data_is_asked_although_its_node_is_wanted_no_more() {
    let cases: [(&str, Happens); 3] = [
        ("it was taken over from an earlier cluster", |it| {
            it.facts(3).pvc_created_for_cluster = false;
        }),
        ("a view was recorded once", |it| it.cluster.had_view = true),
        ("it is the volume of another cluster", |it| {
            it.pod_of(3).container.termination_message = FOREIGN_VOLUME_MESSAGE.into();
        }),
    ];
    for (what, is_so) in cases {
        let mut observation = made_smaller(3);
        is_so(&mut observation);
        let plan = planned(&observation, &mut Tracker::default());
        assert_eq!(plan.phase, Phase::AwaitingNodes, "{what}: {plan}");
        assert!(deleted_pods(&plan).is_empty(), "{what}: {plan}");
    }
    let mut memory = Tracker::default();
    memory.observe_recorded_view(&healthy_view());
    let plan = planned(&made_smaller(3), &mut memory);
    assert_eq!(plan.phase, Phase::AwaitingNodes, "{plan}");
}

#[test]
fn a_new_volume_that_a_person_deletes_before_the_first_view_is_let_go() {
    let mut observation = observed(None);
    finds_no_host(observation.facts(2));
    observation.claim_of(2).deleting = true;
    let plan = planned(&observation, &mut Tracker::default());
    assert_eq!(deleted_pods(&plan), ["db-2"], "{plan}");
    observation.facts(2).pvc_created_for_cluster = false;
    let plan = planned(&observation, &mut Tracker::default());
    assert!(deleted_pods(&plan).is_empty(), "it may hold data: {plan}");
}
