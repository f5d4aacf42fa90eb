//! When the pods and volumes of a group are created, replaced and deleted.

use standby_api::names;
use standby_api::reasons::{EventReason, GroupReason, SiteReason};
use standby_core::Micros;
use standby_operator_core::model::{
    Container, GroupFacts, GroupName, HostFacts, Observation, Stream,
};
use standby_operator_core::plan::Outcome;
use standby_operator_core::spec::policy::Window;

use super::{Operator, changes, serving};
use crate::planner::{Change, request_outcome, steady_plan};
use crate::support::{
    GroupExt, ObservationExt, SILENT, healthy_view, observed, observed_with_group,
};

fn outdated() -> Observation {
    let mut observation = observed_with_group();
    observation.cluster.groups[0].desired.built_from = "new".into();
    observation
}

fn strand(observation: &mut Observation, serial: u32) {
    observation.cut_off(serial);
    let member = observation.member(serial);
    member.host = HostFacts::Gone(Micros(0));
    let pvc = member.pvc.as_mut().expect("a PVC");
    (pvc.bound_to_host, pvc.volume_host) = (Some("gone".into()), member.host);
}

#[test]
fn group_waits_for_a_primary() {
    let mut observation = observed_with_group();
    observation.replicas.clear();
    assert_eq!(changes(&steady_plan(&observation)).len(), 6);
    observation.nodes.clear();
    let plan = steady_plan(&observation);
    assert!(
        !changes(&plan).iter().any(|change| change.contains("-eu-")),
        "{plan}"
    );
    assert_eq!(plan.groups[0].state, GroupReason::WaitingForFeed);
    assert!(plan.groups[0].why.contains("first primary"), "{plan}");
}

#[test]
fn pod_leaves_the_service_in_the_plan_that_deletes_it_unless_paused() {
    let mut observation = outdated();
    let plan = steady_plan(&observation);
    assert_eq!(changes(&plan), ["delete pod db-eu-3"]);
    assert_eq!(serving(&plan), [1, 2]);
    observation.annotate(names::ANNOTATION_PAUSED, "true");
    let plan = steady_plan(&observation);
    assert_eq!((changes(&plan).len(), serving(&plan).len()), (0, 3));
}

#[test]
fn rolling_update_waits_for_a_window_but_a_restart_does_not() {
    let mut observation = outdated();
    let never = Window::new("0 0 29 2 *", "UTC", 1).expect("a valid window");
    observation.cluster.policy.windows = vec![never];
    assert_eq!(changes(&steady_plan(&observation)), [""; 0]);
    observation.annotate(names::ANNOTATION_RESTART, "db-eu-1@pod-11");
    let plan = steady_plan(&observation);
    assert_eq!(changes(&plan), ["delete pod db-eu-1"]);
    assert_eq!(request_outcome(&plan).0, Outcome::Accepted);
}

#[test]
fn updated_pod_that_does_not_start_stops_the_rolling_update() {
    let mut observation = outdated();
    let member = observation.member(3);
    (member.stream, member.report) = (Stream::Lost(standby_core::detect::Loss::Refused), None);
    let pod = observation.member_pod(3);
    (pod.built_from, pod.ready) = (Some("new".into()), false);
    pod.container = Container {
        exited: true,
        termination_message: standby_core::OTHER_INTERFACE_MESSAGE.into(),
        ..Container::default()
    };
    let plan = steady_plan(&observation);
    assert_eq!(changes(&plan), ["retain PVCs db-eu-3"]);
    let reasons: Vec<_> = plan.events.iter().map(|event| event.reason).collect();
    assert_eq!(
        reasons,
        [EventReason::RolloutStopped, EventReason::InterfaceMismatch]
    );
}

#[test]
fn update_of_the_only_member_says_that_it_waits_for_an_eviction() {
    let mut observation = outdated();
    observation.cluster.groups[0].members.truncate(1);
    observation.replicas.retain(|name, _| name == "db-eu-1");
    observation.member_pod(1).cordoned = true;
    let plan = steady_plan(&observation);
    assert_eq!(changes(&plan), [""; 0]);
    assert!(plan.to_string().contains("until it is evicted"), "{plan}");
}

#[test]
fn only_member_is_not_replaced_while_it_may_be_partitioned() {
    let mut observation = outdated();
    observation.cluster.groups[0].members.truncate(1);
    observation.replicas.retain(|name, _| name == "db-eu-1");
    observation.member(1).report = None;
    assert_eq!(changes(&steady_plan(&observation)), [""; 0]);
}

#[test]
fn member_on_a_dead_host_is_moved_only_after_the_others_were_heard_for_a_while() {
    let mut operator = Operator::default();
    let mut observation = observed_with_group();
    (1..=3).for_each(|n| observation.cut_off(n));
    operator.pass(&mut observation, 0);
    observation.member(1).stream = Stream::Alive;
    observation.member(2).stream = Stream::Alive;
    observation.cluster.replace_after = Micros::from_millis(1_000);
    for second in [600, 620] {
        assert_eq!(changes(&operator.pass(&mut observation, second)), [""; 0]);
    }
    let plan = operator.pass(&mut observation, 631);
    assert_eq!(changes(&plan), ["delete pod db-eu-3 by force"]);
}

#[test]
fn no_volume_of_a_group_is_deleted_while_the_primary_is_down() {
    let cases: [Change; 3] = [
        |observation| strand(observation, 3),
        |observation| observation.member(3).pvc.as_mut().expect("a PVC").lost = true,
        |observation| {
            observation.cluster.groups[0].members.pop();
            (observation.member(3).pod, observation.member(3).stream) = (None, Stream::None);
        },
    ];
    let deletion = "delete PVC db-eu-3".to_owned();
    for change in cases {
        let mut observation = observed_with_group();
        change(&mut observation);
        assert!(changes(&steady_plan(&observation)).contains(&deletion));
        observation
            .nodes
            .values_mut()
            .for_each(|facts| facts.stream = SILENT);
        let plan = steady_plan(&observation);
        assert!(!changes(&plan).contains(&deletion), "{plan}");
    }
}

#[test]
fn diverged_member_keeps_its_volume_until_its_pvc_is_deleted() {
    let mut observation = observed_with_group();
    for n in 1..=3 {
        observation.member_feed(n).failure = Some(SiteReason::Diverged);
        observation.member_report(n).refusal = "diverged".into();
    }
    let plan = steady_plan(&observation);
    assert_eq!(changes(&plan), [""; 0]);
    assert_eq!(plan.groups[0].state, GroupReason::Diverged);
    assert!(plan.groups[0].why.contains("delete the PVC db-eu-1"));
    observation.member(1).pvc.as_mut().expect("a PVC").deleting = true;
    assert_eq!(changes(&steady_plan(&observation)), ["delete pod db-eu-1"]);
}

#[test]
fn volumes_of_a_removed_group_stay_if_they_are_of_another_history() {
    let mut observation = observed_with_group();
    observation.cluster.retain_volumes = true;
    observation.cluster.groups.clear();
    observation.nodes.clear();
    for facts in observation.replicas.values_mut() {
        (facts.pod, facts.report) = (None, None);
        facts.pvc.as_mut().expect("a PVC").cluster_id = Some(standby_core::ClusterId("old".into()));
    }
    assert_eq!(steady_plan(&observation).groups, []);
    observation.cluster.deleting = true;
    let plan = steady_plan(&observation);
    assert_eq!(changes(&plan)[0], "retain PVCs db-eu-1, db-eu-2, db-eu-3");
}

#[test]
fn node_of_a_candidate_group_is_an_ordinary_follower_with_its_own_settings() {
    let mut observation = observed(Some(healthy_view()));
    let mut desired = observation.cluster.desired.clone();
    desired.built_from = "near".into();
    observation.cluster.wanted[2] = "db-near-1".into();
    observation.cluster.groups = vec![GroupFacts {
        name: GroupName::Named("near".into()),
        never_promoted: false,
        members: vec!["db-near-1".into()],
        desired,
    }];
    observation.report_of(3).node.name = "db-near-1".into();
    observation.report_of(1).peers[1].node.name = "db-near-1".into();
    observation.pod_of(3).built_from = Some("near".into());
    let facts = observation.nodes.remove("db-3").expect("a node");
    observation.nodes.insert("db-near-1".into(), facts);
    let plan = steady_plan(&observation);
    assert_eq!(changes(&plan), [""; 0]);
    assert_eq!(
        (plan.groups[0].state, serving(&plan)),
        (GroupReason::InSync, vec![1])
    );
    assert_eq!(
        (plan.min_available, plan.groups[0].min_available),
        (Some(2), None)
    );
    observation.cluster.groups[0].desired.built_from = "newer".into();
    assert_eq!(
        changes(&steady_plan(&observation)),
        ["delete pod db-near-1"]
    );
}
