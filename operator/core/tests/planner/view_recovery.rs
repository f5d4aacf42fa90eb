//! V10: the view object was restored to an older epoch, and the operator knows of a later one.

use standby_api::names;
use standby_api::reasons::Phase;
use standby_core::{Epoch, Micros, View};
use standby_operator_core::limits;
use standby_operator_core::model::{
    Action, HostFacts, NodeRole, Observation, PlannedAction, Recorded,
};
use standby_operator_core::plan::{Plan, plan};
use standby_operator_core::tracker::Tracker;

use super::LATE;
use crate::support::{ObservationExt, cluster_id, healthy_view, id, observed};

/// Epoch 6: `db-3` is primary and `db-2` is its standby.
fn later() -> View {
    healthy_view()
        .promote(id(2))
        .with_synchronous([id(3)].into())
        .promote(id(3))
        .with_synchronous([id(2)].into())
}

/// The view object was restored to epoch 2. `db-2` and `db-3` are unreachable, and `db-1` was down
/// in all later epochs.
fn restored() -> Observation {
    let mut observation = observed(Some(healthy_view()));
    for serial in [2, 3] {
        observation.lose(serial);
        observation.node_of(serial).report = None;
    }
    observation.report_of(1).role = NodeRole::Restarted;
    observation
}

fn plan_after_seeing(observation: &Observation, view: &View) -> Plan {
    let mut tracker = Tracker::default();
    tracker.observe_recorded_view(view);
    tracker.observe(observation, LATE);
    plan(observation, &mut tracker, LATE)
}

#[test]
fn operator_that_saw_a_later_view_does_not_continue_a_restored_one() {
    let observation = restored();
    let plan = plan_after_seeing(&observation, &later());
    assert_eq!(plan.phase, Phase::RecoveryBlocked, "{plan}");
    let fragment = "the view object is at epoch 2, but epoch 6 was recorded before; recovery \
        without loss \
                 needs every node";
    assert!(plan.why.starts_with(fragment), "{}", plan.why);
    assert_eq!(plan.view_to_record(), None);
    // Without that knowledge, the restored view is indistinguishable from a current one.
    let mut fresh = Tracker::default();
    fresh.observe(&observation, LATE);
    let waits = standby_operator_core::plan::plan(&observation, &mut fresh, LATE);
    assert_eq!(waits.view_to_record(), None, "{waits}");
    let later = LATE.plus(Micros::from_millis(limits::TAKEOVER_GRACE_MS));
    fresh.observe(&observation, later);
    let uninformed = standby_operator_core::plan::plan(&observation, &mut fresh, later);
    let (next, _) = uninformed
        .view_to_record()
        .expect("no later epoch is known");
    assert_eq!((next.epoch, &next.primary), (Epoch(3), &id(1)));
}

#[test]
fn running_operator_remembers_the_views_it_observed() {
    let mut tracker = Tracker::default();
    tracker.observe(&observed(Some(later())), LATE);
    let observation = restored();
    tracker.observe(&observation, LATE);
    let plan = plan(&observation, &mut tracker, LATE);
    assert_eq!(plan.phase, Phase::RecoveryBlocked, "{plan}");
}

#[test]
fn recovery_continues_above_the_remembered_epoch_once_nodes_report() {
    let mut observation = observed(Some(later()));
    observation.recorded = Recorded::View(healthy_view());
    let plan = plan_after_seeing(&observation, &later().promote(id(2)));
    assert_eq!(plan.phase, Phase::Recovering, "{plan}");
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!(next.epoch, Epoch(8));
    assert!(later().complete.contains(&next.primary));
}

#[test]
fn approved_recovery_names_the_remembered_epoch_and_skips_far_ahead() {
    let mut observation = restored();
    let text = r#"{"cluster":"shop/db","epoch":6,"losesUpTo":99,"by":"ann","why":"both burned"}"#;
    observation.annotate(names::ANNOTATION_ACCEPT_RECOVERY, text);
    let plan = plan_after_seeing(&observation, &later());
    let (next, precondition) = plan.view_to_record().expect("a view");
    assert_eq!(next.primary, id(1));
    assert_eq!(next.epoch, Epoch(6 + limits::RECOVERY_EPOCH_MARGIN));
    assert!(precondition.loss().is_some());
}

#[test]
fn view_of_another_cluster_with_the_same_name_is_ignored() {
    let mut other = later();
    other.cluster_id = standby_core::ClusterId("0ther".into());
    assert_ne!(other.cluster_id, cluster_id());
    let plan = plan_after_seeing(&observed(Some(healthy_view())), &other);
    assert_eq!(plan.phase, Phase::Healthy, "{plan}");
}

#[test]
fn missing_view_is_recovered_above_the_remembered_epoch() {
    let mut observation = observed(Some(healthy_view()));
    observation.recorded = Recorded::Absent;
    let plan = plan_after_seeing(&observation, &healthy_view().promote(id(2)));
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!(next.epoch, Epoch(4), "{plan}");
}

#[test]
fn recovery_does_not_wait_for_a_node_that_never_had_a_volume() {
    let mut observation = observed(Some(later()));
    observation.recorded = Recorded::Absent;
    observation.node_of(1).report = None;
    observation.lose(1);
    let pod = observation.pod_of(1);
    (pod.host, pod.waiting_reason) = (None, "0/3 nodes are available".into());
    let pvc = observation.pvc_of(1);
    pvc.volume = Some("volume-1".into());
    let blocked = plan_after_seeing(&observation, &later());
    assert_eq!(blocked.phase, Phase::RecoveryBlocked, "{blocked}");
    let pvc = observation.pvc_of(1);
    pvc.volume = None;
    let proceeds = plan_after_seeing(&observation, &later());
    assert_eq!(proceeds.phase, Phase::Recovering, "{proceeds}");
    assert!(proceeds.view_to_record().is_some(), "{proceeds}");
}

#[test]
fn restored_view_does_not_justify_releasing_a_volume() {
    for (hibernated, host_away) in [(false, false), (true, false), (true, true)] {
        let mut observation = restored();
        observation.cluster.hibernated = hibernated;
        observation.pvc_of(3).deleting = true;
        observation.pod_of(3).container.exited = true;
        if host_away {
            observation.node_of(3).host = HostFacts::NotReady(Micros(0));
            observation.pod_of(3).deleting_since = Some(Micros(0));
        }
        let plan = plan_after_seeing(&observation, &later());
        let deletes_pod = |planned: &PlannedAction| matches!(&planned.action, Action::DeletePod { node, .. } if node == "db-3");
        assert!(!plan.actions.iter().any(deletes_pod), "{plan}");
    }
}

#[test]
fn recovery_blocked_by_fences_offers_to_lift_one() {
    let mut observation = observed(Some(later()));
    observation.recorded = Recorded::Absent;
    observation.report_of(3).role = NodeRole::SteppedDown;
    observation.annotate(names::ANNOTATION_FENCE, "db-2,db-3");
    let plan = plan_after_seeing(&observation, &later());
    assert_eq!(plan.phase, Phase::RecoveryBlocked, "{plan}");
    assert!(plan.why.contains("db-2: it is fenced"), "{plan}");
    let command = plan.options[0].command.as_deref().unwrap_or_default();
    assert!(command.ends_with("fence='db-3'"), "{command}");
    observation.annotate(names::ANNOTATION_FENCE, "db-3");
    assert_eq!(
        plan_after_seeing(&observation, &later()).phase,
        Phase::Recovering
    );
}

#[test]
fn later_view_is_remembered_after_the_reporting_node_is_gone() {
    for recorded in [Recorded::View(healthy_view()), Recorded::Absent] {
        let mut reported = restored();
        reported.recorded = recorded;
        let gone = reported.clone();
        reported
            .node_of(3)
            .clone_from(observed(Some(later())).node_of(3));
        let mut tracker = Tracker::default();
        tracker.observe(&reported, LATE);
        tracker.observe(&gone, LATE);
        let plan = plan(&gone, &mut tracker, LATE);
        assert!(plan.why.contains("epoch 6 was recorded before"), "{plan}");
    }
}

#[test]
fn lossless_approval_does_not_promote_a_restarted_node_that_may_be_behind() {
    let mut observation = observed(Some(later()));
    observation.recorded = Recorded::Absent;
    observation.lose(3);
    let text = r#"{"cluster":"shop/db","epoch":6,"by":"ann","why":"a replica burned"}"#;
    observation.annotate(names::ANNOTATION_ACCEPT_RECOVERY, text);
    assert_eq!(
        plan_after_seeing(&observation, &later()).phase,
        Phase::Recovering
    );
    observation.report_of(2).log_unconfirmed = true;
    assert_eq!(
        plan_after_seeing(&observation, &later()).phase,
        Phase::RecoveryBlocked
    );
    observation.node_of(3).stream = standby_operator_core::model::Stream::Alive;
    observation.report_of(3).node = standby_core::NodeId::new("db-3", "another");
    assert_eq!(
        plan_after_seeing(&observation, &later()).phase,
        Phase::Recovering
    );
}
