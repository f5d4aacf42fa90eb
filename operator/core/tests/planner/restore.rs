//! A cluster with `spec.bootstrap`: no node starts before the first volume is filled, and no empty
//! node leads.

use standby_api::names;
use standby_api::reasons::Phase;
use standby_core::{ClusterId, Epoch, Index, Position, View};
use standby_operator_core::model::{
    Action, BootstrapFacts, Container, NodeFacts, Observation, Recorded,
};
use standby_operator_core::plan::Plan;

use super::{Change, planned, steady_plan};
use crate::support::{ObservationExt, cluster_id, healthy_view, id, observed, pod};

/// The restore has filled the PVC of `db-1`, and all nodes report.
fn restored() -> Observation {
    let mut observation = observed(None);
    observation.cluster.bootstrap = Some(BootstrapFacts {
        restored_pvc: Some("pvc-1".into()),
        ..BootstrapFacts::default()
    });
    observation.report_of(1).last = Position::new(Epoch(0), Index(10));
    observation.report_of(2).last = Position::START;
    observation.report_of(3).last = Position::START;
    observation
}

fn bootstrap(observation: &mut Observation) -> &mut BootstrapFacts {
    observation.cluster.bootstrap.as_mut().expect("a bootstrap")
}

/// Only the PVC of `db-1` exists, and it is not filled.
fn restoring() -> Observation {
    let mut observation = restored();
    bootstrap(&mut observation).restored_pvc = None;
    let first = NodeFacts {
        pvc: observation.node_of(1).pvc.clone(),
        pvc_created_for_cluster: true,
        ..NodeFacts::default()
    };
    observation.nodes = [("db-1".to_owned(), first)].into();
    observation
}

fn changes(plan: &Plan) -> Vec<String> {
    let actions = plan.actions.iter().map(|planned| &planned.action);
    let changes = actions.filter(|action| action.node().is_some());
    changes.map(Action::to_string).collect()
}

#[test]
fn first_node_starts_alone_and_only_on_a_filled_volume() {
    let mut observation = restoring();
    assert_eq!(changes(&planned(&observation)), [""; 0]);
    bootstrap(&mut observation).restored_pvc = Some("an earlier PVC".into());
    assert_eq!(changes(&planned(&observation)), [""; 0]);
    bootstrap(&mut observation).restored_pvc = Some("pvc-1".into());
    assert_eq!(changes(&planned(&observation)), ["create pod db-1"]);

    observation.nodes.clear();
    for recorded in [Recorded::Absent, Recorded::Unknown] {
        observation.recorded = recorded;
        assert_eq!(changes(&planned(&observation)), ["create PVC db-1"]);
    }
}

#[test]
fn first_view_names_the_restored_node() {
    let mut observation = restored();
    // The node's report is proof enough, if the pod that restored it was deleted.
    for restored_pvc in [Some("pvc-1".into()), None] {
        bootstrap(&mut observation).restored_pvc = restored_pvc;
        let plan = planned(&observation);
        let (view, _) = plan.view_to_record().expect("a view");
        assert_eq!(view.primary, id(1));
        assert_eq!(view.complete, [id(1)].into());
    }
}

#[test]
fn no_empty_node_leads_the_first_view() {
    let cases: [(Change, &str); 4] = [
        (
            |observation| observation.annotate(names::ANNOTATION_FENCE, "db-1"),
            "fenced",
        ),
        (|observation| observation.lose(1), "db-1 has not reported"),
        (
            |observation| observation.report_of(1).last = Position::START,
            "delete its PVC",
        ),
        (
            |observation| {
                bootstrap(observation).had_view = true;
                observation.report_of(1).last = Position::START;
            },
            "so keep them",
        ),
    ];
    for (change, why) in cases {
        let mut observation = restored();
        change(&mut observation);
        let plan = steady_plan(&observation);
        assert_eq!(plan.phase, Phase::AwaitingNodes, "{plan}");
        assert!(plan.why.contains(why), "{plan}");
        assert!(plan.view_to_record().is_none(), "{plan}");
    }
}

#[test]
fn volume_that_is_replaced_before_the_first_view_is_filled_again() {
    let cases: [Change; 3] = [
        |observation| observation.pvc_of(1).deleting = true,
        |observation| observation.node_of(1).pvc = None,
        |observation| {
            observation.pvc_of(1).uid = "a new PVC".into();
            observation.report_of(1).last = Position::START;
        },
    ];
    for change in cases {
        let mut observation = restored();
        change(&mut observation);
        let plan = planned(&observation);
        assert_eq!(changes(&plan), ["delete pod db-1"], "{plan}");
        assert!(plan.view_to_record().is_none(), "{plan}");
    }
}

#[test]
fn empty_nodes_do_not_take_over_if_the_restored_one_is_lost_after_the_first_view() {
    let mut observation = observed(Some(View::first(cluster_id(), id(1))));
    observation.cluster.bootstrap = Some(BootstrapFacts::default());
    observation.nodes.remove("db-1");
    let plan = steady_plan(&observation);
    assert!(plan.view_to_record().is_none(), "{plan}");
    assert!(
        plan.candidates
            .iter()
            .all(|candidate| !candidate.promotable),
        "{plan}"
    );
}

#[test]
fn cluster_that_may_have_newer_data_replaces_the_first_node_as_usual() {
    let cases: [Change; 4] = [
        |observation| observation.recorded = Recorded::View(healthy_view()),
        |observation| bootstrap(observation).had_view = true,
        |observation| observation.report_of(2).view = Some(healthy_view()),
        |observation| observation.node_of(2).pvc_created_for_cluster = false,
    ];
    for change in cases {
        let mut observation = restored();
        change(&mut observation);
        observation.nodes.remove("db-1");
        let changes = changes(&planned(&observation));
        assert_eq!(changes[..2], ["create PVC db-1", "create pod db-1"]);
    }
}

#[test]
fn pod_that_a_backup_tool_may_be_filling_is_not_deleted() {
    let mut observation = restoring();
    observation.node_of(1).pod = Some(pod(1));
    observation.pod_of(1).container = Container::default();
    assert_eq!(changes(&planned(&observation)), ["delete pod db-1"]);
    observation.pod_of(1).adopted = true;
    assert_eq!(changes(&planned(&observation)), [""; 0]);
}

#[test]
fn cluster_without_an_archive_starts_empty_on_adopted_volumes() {
    let mut observation = restored();
    observation.report_of(1).last = Position::START;
    (1..=3).for_each(|serial| observation.node_of(serial).pvc_created_for_cluster = false);
    *bootstrap(&mut observation) = BootstrapFacts {
        fallback_pvc: Some("pvc-1".into()),
        ..BootstrapFacts::default()
    };
    let plan = steady_plan(&observation);
    assert!(plan.view_to_record().is_some(), "{plan}");
    bootstrap(&mut observation).had_view = true;
    assert!(steady_plan(&observation).view_to_record().is_none());
}

#[test]
fn lifted_protection_applies_to_the_volume_that_is_being_filled() {
    let mut observation = restoring();
    (observation.cluster.protected, observation.pvc_of(1).owned) = (true, false);
    assert_eq!(changes(&planned(&observation)), [""; 0]);
    observation.cluster.protected = false;
    assert_eq!(changes(&planned(&observation)), ["own PVC db-1"]);
}

#[test]
fn pvcs_of_an_earlier_release_get_the_hash_once_the_cluster_has_started() {
    let hash = Some("hash".to_owned());
    let mut unstarted = restored();
    bootstrap(&mut unstarted).hash.clone_from(&hash);
    assert_eq!(changes(&planned(&unstarted)), [""; 0]);

    let mut observation = observed(Some(healthy_view()));
    observation.cluster.bootstrap = unstarted.cluster.bootstrap;
    observation.pvc_of(1).bootstrap = hash;
    observation.pvc_of(2).cluster_id = Some(ClusterId("another".into()));
    for deleting in [false, true] {
        observation.cluster.deleting = deleting;
        let changes = changes(&planned(&observation));
        assert_eq!(changes, ["record the bootstrap of PVC db-3"]);
    }
}

#[test]
fn deletion_retains_only_volumes_that_may_hold_a_write() {
    let cases: [(Change, bool); 5] = [
        (|_| {}, false),
        (|it| it.node_of(1).pvc_created_for_cluster = false, true),
        (|it| it.cluster.had_view = true, true),
        (|it| it.recorded = Recorded::Unknown, true),
        (|it| it.recorded = Recorded::View(healthy_view()), true),
    ];
    for (change, is_retained) in cases {
        let mut observation = restoring();
        let cluster = &mut observation.cluster;
        (cluster.deleting, cluster.retain_volumes, cluster.had_view) = (true, true, false);
        observation.pvc_of(1).owned = false;
        change(&mut observation);
        let plan = planned(&observation);
        let action = plan.actions[0].action.to_string();
        assert_eq!(action == "own PVC db-1", !is_retained, "{plan}");
        let message = &plan.events[0].message;
        assert_eq!(message.contains("PVCs db-1"), is_retained, "{message}");
        assert!(message.ends_with("delete pvc,secret -l standby.dev/cluster=db"));
    }
}
