//! V10: a new operator waits for node reports before it trusts the recorded view.

use standby_api::names;
use standby_api::reasons::Phase;
use standby_core::detect::Loss;
use standby_core::{Index, Micros, View};
use standby_operator_core::limits;
use standby_operator_core::model::{Action, NodeRole, Stream, WriteStall};
use standby_operator_core::plan::{Plan, plan};
use standby_operator_core::tracker::Tracker;

use super::{NOW, has_action};
use crate::support::{
    ObservationExt, cluster_id, healthy_view, id, observed, restarted_with_short_log,
};

#[test]
fn unconfirmed_view_is_not_pushed_so_it_cannot_confirm_itself() {
    // The API store was restored. Nodes are in a later epoch, except one that lags behind the
    // recorded view.
    let mut observation = observed(Some(healthy_view()));
    observation.report_of(2).view = Some(View::first(cluster_id(), id(1)));
    observation.node_of(1).report = None;
    observation.node_of(3).report = None;
    let mut tracker = Tracker::default();
    tracker.observe(&observation, NOW);
    let pushes = |plan: &Plan| has_action(plan, |a| matches!(a, Action::PushView { .. }));
    assert!(!pushes(&plan(&observation, &mut tracker, NOW)));
    // The grace period for reports is over.
    let limit = NOW.plus(Micros::from_millis(limits::TAKEOVER_GRACE_MS));
    assert!(pushes(&plan(&observation, &mut tracker, limit)));
    // Alternatively, one node confirms exactly this view.
    observation.report_of(2).view = Some(healthy_view());
    let mut tracker = Tracker::default();
    tracker.observe(&observation, NOW);
    assert!(pushes(&plan(&observation, &mut tracker, NOW)));
}

#[test]
fn v10_partitioned_primary_of_a_restored_view_keeps_its_standby_until_all_report() {
    // The API store was restored to a view that db-1 still holds, because it has been partitioned
    // ever since.
    let mut observation = observed(Some(healthy_view()));
    let third = observation.report_of(3).node.clone();
    observation.report_of(1).stall = Some(WriteStall {
        waiting: Micros::from_millis(60_000),
        local_disk: false,
        nodes: vec![id(2)],
    });
    let peer = observation
        .report_of(1)
        .peers
        .iter_mut()
        .find(|peer| peer.node == third);
    let peer = peer.expect("db-3 is a peer");
    (peer.awaited, peer.complete) = (true, true);
    observation.lose(2);
    observation.node_of(2).stream = Stream::None;
    observation.node_of(2).report = None;
    let mut tracker = Tracker::default();
    tracker.observe(&observation, NOW);
    let waits = plan(&observation, &mut tracker, NOW);
    assert_eq!(waits.view_to_record(), None, "{waits}");
    assert!(
        waits.deferred.iter().any(|step| step.why.contains("db-2")),
        "{waits}"
    );
    let limit = NOW.plus(Micros::from_millis(limits::TAKEOVER_GRACE_CONFIRMED_MS));
    tracker.observe(&observation, limit);
    let proceeds = plan(&observation, &mut tracker, limit);
    let next = proceeds
        .view_to_record()
        .map(|(next, _)| next.synchronous.clone());
    assert_eq!(next, Some([id(3)].into()), "{proceeds}");
}

#[test]
fn v10_step_down_in_a_restored_view_promotes_no_node_until_all_report() {
    // The API store was restored to an epoch in which db-1 stepped down. db-3 now leads a later
    // one.
    let mut observation = observed(Some(healthy_view()));
    observation.report_of(1).role = NodeRole::SteppedDown;
    observation.report_of(1).drained = true;
    observation.lose(2);
    observation.node_of(2).report = None;
    observation.node_of(3).report = None;
    observation.annotate(
        names::ANNOTATION_ACCEPT_DATA_LOSS,
        r#"{"cluster":"shop/db","epoch":2,"node":"db-1","losesUpTo":99,"by":"ann","why":"also restored"}"#,
    );
    let mut tracker = Tracker::default();
    tracker.observe(&observation, NOW);
    let waits = plan(&observation, &mut tracker, NOW);
    assert_eq!(waits.view_to_record(), None, "{waits}");
    let limit = NOW.plus(Micros::from_millis(limits::TAKEOVER_GRACE_MS));
    tracker.observe(&observation, limit);
    let proceeds = plan(&observation, &mut tracker, limit);
    let next = proceeds
        .view_to_record()
        .map(|(next, _)| next.primary.clone());
    assert_eq!(next, Some(id(1)), "{proceeds}");
}

#[test]
fn v10_returning_node_does_not_confirm_a_restored_view_before_others_report() {
    // The API store was restored. db-1 led epoch 2, was down while db-2 was promoted, and reports
    // first.
    let mut observation = restarted_with_short_log();
    let later = healthy_view().promote(id(2)).go_alone();
    observation.report_of(1).last.index = Index(10);
    observation.node_of(2).report = None;
    observation.node_of(3).report = None;
    let mut tracker = Tracker::default();
    tracker.observe(&observation, NOW);
    let waits = plan(&observation, &mut tracker, NOW);
    assert_eq!(waits.phase, Phase::Confirming, "{waits}");
    assert_eq!(waits.view_to_record(), None);
    // An operator that recorded the view itself need not wait.
    let mut recorder = tracker.clone();
    recorder.view_recorded(&healthy_view(), NOW);
    assert_eq!(
        plan(&observation, &mut recorder, NOW).phase,
        Phase::FailingOver
    );
    // db-2 reports a moment later.
    let report = observed(Some(later.clone())).report_of(2).clone();
    observation.node_of(2).report = Some(report);
    tracker.observe(&observation, NOW);
    let blocked = plan(&observation, &mut tracker, NOW);
    assert_eq!(
        blocked
            .view_to_record()
            .map(|(next, _)| next.primary.clone()),
        None
    );
    assert!(
        blocked.why.contains("nodes have adopted epoch 4"),
        "{blocked}"
    );
}

#[test]
fn v10_container_reported_as_terminated_may_still_report() {
    // The API store was restored during an API outage, so the kubelets' reports are out of date.
    let mut observation = restarted_with_short_log();
    observation.report_of(1).last.index = Index(10);
    for serial in [2, 3] {
        let facts = observation.node_of(serial);
        facts.report = None;
        let pod = facts.pod.as_mut().expect("the node has a pod");
        pod.container.exited = true;
    }
    let mut tracker = Tracker::default();
    tracker.observe(&observation, NOW);
    let waits = plan(&observation, &mut tracker, NOW);
    assert_eq!(waits.phase, Phase::Confirming, "{waits}");
    assert_eq!(waits.view_to_record(), None, "{waits}");
    // The connection may be refused because the process reads its log before it opens its ports.
    for serial in [2, 3] {
        observation.node_of(serial).stream = Stream::Lost(Loss::Refused);
    }
    tracker.observe(&observation, NOW);
    let waits = plan(&observation, &mut tracker, NOW);
    assert_eq!(waits.view_to_record(), None, "{waits}");
    let later = NOW.plus(Micros::from_millis(limits::TAKEOVER_GRACE_MS));
    tracker.observe(&observation, later);
    let proceeds = plan(&observation, &mut tracker, later);
    assert_ne!(proceeds.phase, Phase::Confirming, "{proceeds}");
}
