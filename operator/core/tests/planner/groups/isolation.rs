//! V12: a node that never takes over is never waited for or promoted.

use standby_api::names;
use standby_api::reasons::Phase;
use standby_core::{Index, View};
use standby_operator_core::model::{Observation, Recorded};
use standby_operator_core::plan::{Outcome, Plan};

use super::{Operator, changes};
use crate::planner::{Change, planned, request_outcome, steady_plan};
use crate::support::{GroupExt, ObservationExt, cluster_id, id, observed, observed_with_group};

fn kill_primary(observation: &mut Observation) {
    observation.node_of(1).pod = None;
    observation.lose(1);
}

/// What a plan decides about the candidates.
fn decisions(plan: &Plan) -> String {
    let actions = plan.actions.iter();
    let own = actions.filter(|planned| {
        planned
            .action
            .node()
            .is_none_or(|node| !node.contains("-eu-"))
    });
    let own: Vec<_> = own.collect();
    let Plan {
        phase,
        candidates,
        rollout,
        min_available,
        ..
    } = plan;
    format!("{phase} {own:?} {candidates:?} {rollout:?} {min_available:?}")
}

#[test]
fn cluster_is_planned_the_same_whatever_its_group_does() {
    let situations: [(Phase, Change); 6] = [
        (Phase::FailingOver, kill_primary),
        (Phase::FirstView, |observation| {
            (observation.nodes, observation.recorded) = (observed(None).nodes, Recorded::Absent);
        }),
        (Phase::Establishing, |observation| {
            let bare = observed(Some(View::first(cluster_id(), id(1))));
            (observation.nodes, observation.recorded) = (bare.nodes, bare.recorded);
        }),
        (Phase::Recovering, |observation| {
            observation.recorded = Recorded::Absent;
        }),
        (Phase::Healthy, |observation| {
            observation.cluster.desired.built_from = "new".into();
        }),
        (Phase::Healthy, |observation| {
            observation.cluster.desired.format_level = 6;
            (1..=3).for_each(|n| observation.report_of(n).level_max = 6);
        }),
    ];
    let groups: [Change; 3] = [
        |observation| (1..=3).for_each(|n| observation.member_report(n).level_max = 6),
        |observation| (1..=3).for_each(|n| observation.cut_off(n)),
        |observation| {
            observation
                .replicas
                .values_mut()
                .for_each(|facts| facts.report = None);
        },
    ];
    for (phase, situation) in situations {
        let mut alone = observed_with_group();
        situation(&mut alone);
        let with_group = alone.clone();
        alone.replicas.clear();
        alone.cluster.groups.clear();
        assert_eq!(steady_plan(&alone).phase, phase);
        for group in groups {
            let mut observation = with_group.clone();
            group(&mut observation);
            for plan in [planned, steady_plan] {
                assert_eq!(decisions(&plan(&observation)), decisions(&plan(&alone)));
            }
        }
    }
}

#[test]
fn no_request_promotes_a_member_even_if_only_the_group_is_left() {
    let approval =
        r#"{"cluster":"shop/db","epoch":2,"node":"db-eu-1","losesUpTo":10,"by":"a","why":"b"}"#;
    for (annotation, value) in [
        (names::ANNOTATION_PROMOTE, "db-eu-1@2"),
        (names::ANNOTATION_SWITCHOVER, "db-eu-1@2"),
        (names::ANNOTATION_ACCEPT_DATA_LOSS, approval),
    ] {
        for is_home_lost in [false, true] {
            let mut observation = observed_with_group();
            if is_home_lost {
                observation.nodes.clear();
            }
            observation.annotate(annotation, value);
            let plan = steady_plan(&observation);
            assert_eq!(plan.view_to_record(), None, "{plan}");
            let (outcome, reason) = request_outcome(&plan);
            assert_eq!(outcome, Outcome::Refused);
            assert!(reason.contains("db-eu-1 never takes over"), "{reason}");
        }
    }
}

#[test]
fn unreachable_group_does_not_affect_ready() {
    let mut operator = Operator::default();
    let mut observation = observed_with_group();
    operator.pass(&mut observation, 1);
    assert_eq!(operator.condition("GroupsInSync"), "True InSync");
    (1..=3).for_each(|n| observation.cut_off(n));
    operator.pass(&mut observation, 60);
    assert_eq!(operator.condition("GroupsInSync"), "False Unreachable");
    assert_eq!(operator.condition("Ready"), "True ClusterIsReady");
    assert_eq!(operator.condition("Reconciling"), "False Steady");
    assert_eq!(operator.status.nodes_ready.as_deref(), Some("3/3"));
}

#[test]
fn reachable_member_with_an_old_image_defers_the_format_level() {
    let mut observation = observed_with_group();
    observation.cluster.desired.format_level = 6;
    (1..=3).for_each(|n| observation.report_of(n).level_max = 6);
    let plan = steady_plan(&observation);
    assert_eq!(plan.raised_level, None);
    assert!(plan.deferred[0].why.contains("db-eu-1"), "{plan}");
}

#[test]
fn member_is_a_witness_of_what_a_forced_promotion_loses() {
    let mut observation = observed_with_group();
    observation.member_report(2).commit = Index(500);
    observation.nodes.retain(|name, _| name == "db-3");
    let plan = steady_plan(&observation);
    let lost = plan.options.iter().find_map(|option| option.loses_up_to);
    assert_eq!(lost, Some(500), "{plan}");
}

/// A group can be removed and added again with the other promotion before its pods are gone.
#[test]
fn pod_keeps_the_promotion_that_it_was_created_with() {
    let mut observation = observed_with_group();
    observation.replicas.retain(|name, _| name == "db-eu-1");
    observation.cluster.groups[0].never_promoted = false;
    observation.cluster.groups[0].members.truncate(1);
    observation.cluster.wanted.push("db-eu-1".into());
    let regroup = |mut observation: Observation| {
        observation.nodes.append(&mut observation.replicas);
        observation.with_replicas_apart()
    };
    let mut observation = regroup(observation);
    assert_eq!(changes(&steady_plan(&observation)), ["delete pod db-eu-1"]);

    let member = observation.member(1);
    (member.pod, member.report) = (None, None);
    let observation = regroup(observation);
    assert!(observation.replicas.is_empty());
    assert_eq!(changes(&steady_plan(&observation)), ["create pod db-eu-1"]);
}

#[test]
fn volume_of_a_candidate_is_not_given_to_a_member() {
    let mut observation = observed_with_group();
    observation.cluster.retain_volumes = true;
    let mut former = observation.replicas.remove("db-eu-1").expect("a member");
    (former.never_promoted, former.pod, former.report) = (false, None, None);
    observation.nodes.insert("db-eu-1".into(), former);
    let plan = steady_plan(&observation);
    assert!(
        !changes(&plan)
            .iter()
            .any(|change| change.starts_with("create")),
        "{plan}"
    );
    assert_eq!(plan.deferred[0].what, "create db-eu-1");
}
