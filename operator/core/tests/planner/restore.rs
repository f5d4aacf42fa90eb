//! A cluster with `spec.bootstrap`: no node starts before the first volume is filled, and no empty
//! node leads.

use standby_api::names;
use standby_api::reasons::Phase;
use standby_core::{ClusterId, Epoch, Index, Position, View};
use standby_operator_core::model::{
    Action, BootstrapRequest, Container, Exit, NodeFacts, Observation, Recorded, Source,
    StartFacts, TaskPod,
};
use standby_operator_core::plan::Plan;
use standby_operator_core::resources::backup::Task;
use standby_operator_core::resources::origin::OriginRecord;

use super::{Change, planned, steady_plan};
use crate::support::{ObservationExt, cluster_id, healthy_view, id, observed, pod};

/// The restore has filled the PVC of `db-1`, and all nodes report.
fn restored() -> Observation {
    let mut observation = observed(None);
    observation.cluster.start = request();
    set_restored_pvc(&mut observation, Some("pvc-1"));
    observation.report_of(1).last = Position::new(Epoch(0), Index(10));
    observation.report_of(2).last = Position::START;
    observation.report_of(3).last = Position::START;
    observation
}

fn request() -> StartFacts {
    StartFacts {
        uid: cluster_id().0,
        is_new: true,
        request: Some(BootstrapRequest {
            key: "key".into(),
            repeated_key: None,
            released_key: "hash".into(),
            source: Source::OtherArchive,
            has_target: true,
        }),
        ..StartFacts::default()
    }
}

fn set_restored_pvc(observation: &mut Observation, uid: Option<&str>) {
    let pod = uid.map(|uid| TaskPod {
        subject: Some(uid.to_owned()),
        exit: Some(Exit::parse(0, "", "")),
        ..TaskPod::default()
    });
    observation.cluster.start.pods = pod.map(|pod| (Task::Restore, pod)).into_iter().collect();
}

/// Only the PVC of `db-1` exists, and it is not filled.
fn restoring() -> Observation {
    let mut observation = restored();
    set_restored_pvc(&mut observation, None);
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
    set_restored_pvc(&mut observation, Some("an earlier PVC"));
    assert_eq!(changes(&planned(&observation)), [""; 0]);
    set_restored_pvc(&mut observation, Some("pvc-1"));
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
    for restored_pvc in [Some("pvc-1"), None] {
        set_restored_pvc(&mut observation, restored_pvc);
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
                observation.cluster.start.is_new = false;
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
    observation.cluster.start = request();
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
    let cases: [Change; 3] = [
        |observation| observation.recorded = Recorded::View(healthy_view()),
        |observation| observation.cluster.start.is_new = false,
        |observation| observation.report_of(2).view = Some(healthy_view()),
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
fn lifted_protection_applies_to_the_volume_that_is_being_filled() {
    let mut observation = restoring();
    (observation.cluster.protected, observation.pvc_of(1).owned) = (true, false);
    assert_eq!(changes(&planned(&observation)), [""; 0]);
    observation.cluster.protected = false;
    assert_eq!(changes(&planned(&observation)), ["own PVC db-1"]);
}

#[test]
fn pvcs_of_an_earlier_release_get_their_record_also_during_a_deletion() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.start = request();
    observation.pvc_of(2).cluster_id = Some(ClusterId("another".into()));
    observation.pvc_of(3).cluster_id = Some(cluster_id());
    for deleting in [false, true] {
        observation.cluster.deleting = deleting;
        let plan = planned(&observation);
        assert_eq!(changes(&plan), ["record the origin of PVC db-3"]);
        assert_eq!(plan.start.record.unwrap().origin.bootstraps, ["key"]);
    }
}

#[test]
fn a_restore_that_the_user_has_abandoned_loses_its_volume() {
    let mut observation = restoring();
    observation.pvc_of(1).cluster_id = Some(cluster_id());
    assert_eq!(
        changes(&planned(&observation)),
        ["record the origin of PVC db-1"]
    );
    let record = planned(&observation).start.record.unwrap();
    let pvc_uid = "pvc-1".to_owned();
    observation.pvc_of(1).record = Some(OriginRecord { pvc_uid, ..record });
    assert_eq!(changes(&planned(&observation)), [""; 0]);
    observation.annotate(names::ANNOTATION_START_FROM, "empty@c0ffee");
    assert_eq!(changes(&planned(&observation)), ["delete PVC db-1"]);
    // Without the decision, the record is that of a cluster that has started.
    observation.pvc_of(1).record.as_mut().unwrap().decision = None;
    assert!(!changes(&planned(&observation)).contains(&"delete PVC db-1".to_owned()));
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
