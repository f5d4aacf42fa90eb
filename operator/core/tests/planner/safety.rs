//! Safety: what must never be deleted, promoted or recorded, and the exits from states that could
//! otherwise deadlock.

use standby_api::names;
use standby_api::reasons::Phase;
use standby_core::{Epoch, Micros, View};
use standby_operator_core::limits;
use standby_operator_core::model::{
    Action, NodeFacts, NodeRole, Observation, PvcFacts, Recorded, WriteStall,
};
use standby_operator_core::plan::{Plan, plan};
use standby_operator_core::spec::last_healthy::Revision;
use standby_operator_core::tracker::Tracker;

use super::{NOW, has_action, planned};
use crate::support::{ObservationExt, cluster_id, healthy_view, id, observed, pvc};

pub(super) fn deletes_pod(plan: &Plan, name: &str) -> bool {
    has_action(
        plan,
        |a| matches!(a, Action::DeletePod { node, .. } if node == name),
    )
}

fn deletes_pvc(plan: &Plan, name: &str) -> bool {
    has_action(
        plan,
        |a| matches!(a, Action::DeletePvc { node, .. } if node == name),
    )
}

/// Sets `spec.instances` below the number of existing nodes.
pub(super) fn with_instances(mut observation: Observation, instances: usize) -> Observation {
    observation.cluster.wanted.truncate(instances);
    observation
}

#[test]
fn surplus_pod_and_pvc_are_deleted_when_no_view_needs_them() {
    let mut observation = with_instances(observed(Some(healthy_view())), 2);
    assert!(deletes_pod(&planned(&observation), "db-3"));
    observation.node_of(3).pod = None;
    assert!(deletes_pvc(&planned(&observation), "db-3"));
}

#[test]
fn nothing_is_deleted_while_nodes_are_ahead_of_the_recorded_view() {
    let mut observation = with_instances(observed(Some(healthy_view())), 2);
    let newer = healthy_view().with_synchronous([id(3)].into());
    observation.recorded = Recorded::View(healthy_view());
    observation.report_of(1).view = Some(newer);
    observation.node_of(3).pod = None;
    observation.lose(3);
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::RecoveryBlocked, "{plan}");
    assert!(!deletes_pvc(&plan, "db-3"), "{plan}");
    assert!(has_action(
        &plan,
        |a| matches!(a, Action::CreatePod { node, .. } if node == "db-3")
    ));
}

#[test]
fn surplus_pvc_is_kept_until_the_primary_confirms_the_view() {
    let mut observation = with_instances(observed(Some(healthy_view())), 2);
    observation.node_of(3).pod = None;
    observation.lose(1);
    assert!(!deletes_pvc(&planned(&observation), "db-3"));
}

#[test]
fn surplus_volumes_must_report_before_a_view_is_recovered() {
    let mut observation = with_instances(observed(Some(healthy_view())), 2);
    observation.recorded = Recorded::Absent;
    for serial in [1, 2] {
        observation.report_of(serial).role = NodeRole::Restarted;
    }
    observation.nodes.insert(
        "db-3".into(),
        NodeFacts {
            pvc: Some(pvc(3)),
            ..NodeFacts::default()
        },
    );
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::RecoveryBlocked);
    assert!(
        has_action(&plan, |a| *a
            == Action::CreatePod {
                revision: Revision::Desired,
                node: "db-3".into(),
                may_share_host: false,
            }),
        "{plan}"
    );
    let all_reporting = with_instances(
        Observation {
            recorded: Recorded::Absent,
            ..observed(Some(healthy_view()))
        },
        2,
    );
    let plan = planned(&all_reporting);
    assert_eq!(plan.phase, Phase::Recovering);
    assert!(!deletes_pod(&plan, "db-3"));
}

#[test]
fn endpoint_of_a_working_primary_stays_while_recovery_is_blocked() {
    let mut observation = observed(Some(healthy_view()));
    observation.recorded = Recorded::Absent;
    observation.lose(3);
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::RecoveryBlocked);
    assert!(
        !has_action(&plan, |a| *a == Action::WithdrawEndpoint),
        "{plan}"
    );
}

#[test]
fn pod_of_a_complete_node_stays_while_its_pvc_is_being_deleted() {
    for alone in [false, true] {
        let mut observation = observed(Some(healthy_view()));
        if alone {
            let view = View::first(cluster_id(), id(1)).go_alone();
            observation = observed(Some(view));
            observation.lose(2);
            observation.lose(3);
        }
        let deleting = PvcFacts {
            deleting: true,
            ..pvc(1)
        };
        observation.node_of(1).pvc = Some(deleting);
        let plan = planned(&observation);
        assert!(!deletes_pod(&plan, "db-1"), "{plan}");
        assert!(
            plan.events
                .iter()
                .any(|n| n.reason.as_str() == "VolumeEnding")
        );
        if !alone {
            assert_eq!(plan.phase, Phase::SwitchingOver, "a switchover comes first");
        }
    }
}

#[test]
fn node_whose_pvc_is_being_deleted_does_not_stay_synchronous() {
    let mut observation = observed(Some(healthy_view()));
    observation.pvc_of(2).deleting = true;
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::ReplacingSynchronous);
    assert!(!deletes_pod(&plan, "db-2"));
    observation.recorded = Recorded::View(healthy_view().with_synchronous([id(3)].into()));
    for serial in 1..=3 {
        observation.report_of(serial).view = observation.view().cloned();
    }
    assert!(deletes_pod(&planned(&observation), "db-2"));
}

#[test]
fn pvc_ownership_follows_the_deletion_policy() {
    let mut observation = observed(Some(healthy_view()));
    assert!(!has_action(&planned(&observation), |a| matches!(
        a,
        Action::OwnPvc { .. } | Action::RetainPvcs { .. }
    )));
    observation.cluster.retain_volumes = true;
    assert!(has_action(&planned(&observation), |a| matches!(
        a,
        Action::RetainPvcs { .. }
    )));
    observation.cluster.retain_volumes = false;
    observation.pvc_of(2).owned = false;
    assert!(has_action(&planned(&observation), |a| *a
        == Action::OwnPvc {
            node: "db-2".into()
        }));
}

#[test]
fn cluster_scaled_to_one_goes_alone_and_removes_the_other_nodes() {
    let mut observation = with_instances(observed(Some(healthy_view())), 1);
    observation.cluster.may_go_alone = true;
    let plan = planned(&observation);
    let (next, _) = plan.view_to_record().expect("a view");
    assert!(next.alone, "{plan}");
    let mut alone = with_instances(observed(Some(next.clone())), 1);
    alone.cluster.may_go_alone = true;
    let after = planned(&alone);
    assert!(
        deletes_pod(&after, "db-2") && deletes_pod(&after, "db-3"),
        "{after}"
    );
}

#[test]
fn surplus_primary_switches_over_before_the_cluster_goes_alone() {
    let view = View::first(cluster_id(), id(2)).with_synchronous([id(3)].into());
    let mut observation = with_instances(observed(Some(view)), 1);
    observation.cluster.may_go_alone = true;
    let plan = planned(&observation);
    assert_eq!(plan.view_to_record(), None, "{plan}");
}

#[test]
fn failed_pending_standby_is_dropped_while_the_standby_is_being_replaced() {
    let mut observation = observed(Some(healthy_view()));
    observation.annotate(names::ANNOTATION_FENCE, "db-2");
    let report = observation.report_of(1);
    report.peers[1].awaited = true;
    assert_eq!(planned(&observation).phase, Phase::ReplacingSynchronous);
    // The intended replacement fails, and it alone now blocks writes.
    let report = observation.report_of(1);
    report.peers[1].connected = false;
    report.stall = Some(WriteStall {
        waiting: Micros::from_millis(60_000),
        local_disk: false,
        nodes: vec![id(3)],
    });
    observation.lose(3);
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::DroppingPendingStandby, "{plan}");
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!((next.epoch, &next.synchronous), (Epoch(3), &[id(2)].into()));
    // If the standby has failed too, a new epoch with it would not unblock writes.
    observation.lose(2);
    observation.report_of(1).peers[0].connected = false;
    assert_eq!(planned(&observation).phase, Phase::ReplacingSynchronous);
}

#[test]
fn primary_that_cannot_store_its_view_fails_over_to_a_complete_node() {
    // The disk of db-1 hangs just as db-3 replaces db-2.
    let view = healthy_view().with_synchronous([id(3)].into());
    let mut observation = observed(Some(view));
    observation.report_of(1).view = Some(healthy_view());
    let mut tracker = Tracker::default();
    let mut plan_at = |observation: &Observation, at| {
        tracker.observe(observation, at);
        plan(observation, &mut tracker, at)
    };
    assert_eq!(plan_at(&observation, NOW).phase, Phase::Adopting);
    let late = NOW.plus(Micros::from_millis(limits::ADOPT_MAX_MS));
    let overdue = plan_at(&observation, late);
    let (next, _) = overdue.view_to_record().expect("a view");
    assert_eq!((next.epoch, &next.primary), (Epoch(4), &id(3)), "{overdue}");
    // It stays overdue until a view is recorded. Without another candidate, the operator waits for
    // it.
    let later = late.plus(Micros::from_millis(1_000));
    assert_eq!(plan_at(&observation, later).phase, Phase::FailingOver);
    observation.lose(3);
    assert_eq!(plan_at(&observation, later).phase, Phase::Adopting);
}
