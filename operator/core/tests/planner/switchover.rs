//! Switchovers and user requests: what is executed, deferred or refused, and why.

use standby_api::names;
use standby_api::reasons::Phase;
use standby_core::{Epoch, Index, Micros, View};
use standby_operator_core::limits;
use standby_operator_core::model::{Action, LinkState, NodeRole, Observation, Recorded};
use standby_operator_core::plan::{Outcome, Plan, plan};
use standby_operator_core::tracker::Tracker;

use super::{LATE, has_action, request_outcome, steady_plan};
use crate::support::{ObservationExt, cluster_id, healthy_view, id, observed};

pub(super) fn steps_down(plan: &Plan) -> bool {
    has_action(plan, |action| matches!(action, Action::StepDown { .. }))
}

pub(super) fn requested(value: &str) -> Observation {
    let mut observation = observed(Some(healthy_view()));
    observation.annotate(names::ANNOTATION_SWITCHOVER, value);
    observation
}

#[test]
fn switchover_to_the_standby_steps_down_immediately() {
    for to in ["db-2@2", "any@2"] {
        let plan = steady_plan(&requested(to));
        assert_eq!(plan.phase, Phase::SwitchingOver, "{to}: {plan}");
        assert!(steps_down(&plan), "{to}: {plan}");
        assert_eq!(request_outcome(&plan).0, Outcome::Accepted, "{to}");
    }
}

#[test]
fn switchover_to_a_replica_makes_it_synchronous_first() {
    let mut observation = requested("db-3@2");
    let first = steady_plan(&observation);
    assert_eq!(
        first.to_string(),
        "PreparingHandover: a switchover to db-3 was requested in epoch 2; db-3 must become the \
         synchronous standby first\n\
         - push, await [db-3]\n    because every node must know the recorded view\n\
         - publish db-1 at 10.0.0.1\n    because db-1 is primary in epoch 2\n\
         > switchover db-3@2: Accepted: a switchover to db-3 was requested in epoch 2; db-3 must \
         become the synchronous standby first\n\
         + db-1: it is primary\n\
         + db-2: it has every acknowledged write (complete in epoch 2)\n\
         - db-3: it may lack acknowledged writes: not complete in epoch 2\n"
    );
    observation.report_of(1).peers[1].complete = true;
    observation.report_of(1).peers[1].awaited = true;
    let recorded = steady_plan(&observation);
    let (next, _) = recorded.view_to_record().expect("a view");
    assert_eq!((next.epoch, &next.synchronous), (Epoch(3), &[id(3)].into()));
    // The request names epoch 2 and is executed in epoch 3, in which its target is synchronous.
    let mut after = observed(Some(next.clone()));
    after.annotate(names::ANNOTATION_SWITCHOVER, "db-3@2");
    let switching = steady_plan(&after);
    assert!(steps_down(&switching), "{switching}");
    // It is not repeated once the primary has changed.
    let moved = next.promote(id(3)).with_synchronous([id(1)].into());
    let mut done = observed(Some(moved));
    done.annotate(names::ANNOTATION_SWITCHOVER, "db-3@2");
    let plan = steady_plan(&done);
    assert_eq!(plan.phase, Phase::Healthy);
    assert_eq!(request_outcome(&plan).0, Outcome::Done);
}

#[test]
fn switchover_waits_while_its_target_reconnects_as_the_new_standby() {
    let mut observation = observed(Some(healthy_view().with_synchronous([id(3)].into())));
    observation.annotate(names::ANNOTATION_SWITCHOVER, "db-3@2");
    for peer in &mut observation.report_of(1).peers {
        peer.connected = false;
    }
    let plan = steady_plan(&observation);
    assert!(!steps_down(&plan), "{plan}");
    assert_eq!(request_outcome(&plan).0, Outcome::Accepted, "{plan}");
}

#[test]
fn endpoint_moves_after_a_switchover_once_the_new_primary_serves() {
    let publishes = |plan: &Plan| {
        has_action(plan, |action| {
            matches!(action, Action::PublishEndpoint { .. })
        })
    };
    let mut observation = requested("db-2@2");
    let mut tracker = Tracker::default();
    let mut plan_at = |observation: &Observation, at| {
        tracker.observe(observation, at);
        let plan = plan(observation, &mut tracker, at);
        if let Some((next, _)) = plan.view_to_record() {
            tracker.view_recorded(next, at);
        }
        (plan, tracker.clone())
    };
    let (plan, tracker) = plan_at(&observation, LATE);
    assert!(
        tracker.failover_has_priority(plan.phase, LATE),
        "background work waits"
    );
    observation.report_of(1).role = NodeRole::SteppedDown;
    observation.report_of(1).drained = true;
    let (plan, _) = plan_at(&observation, LATE);
    let (next, _) = plan.view_to_record().expect("the primary is drained");
    observation.recorded = Recorded::View(next.clone());
    let (plan, tracker) = plan_at(&observation, LATE);
    assert!(!publishes(&plan), "db-1 forwards requests: {plan}");
    assert!(tracker.failover_has_priority(plan.phase, LATE));
    let later = LATE.plus(Micros::from_millis(limits::FAILOVER_PRIORITY_MS));
    assert!(
        !tracker.failover_has_priority(plan.phase, later),
        "the priority expires"
    );
    let late = LATE.plus(Micros::from_millis(limits::PUBLISH_DELAY_MAX_MS));
    assert!(publishes(&plan_at(&observation, late).0));
    observation.lose(1);
    let (plan, _) = plan_at(&observation, LATE);
    assert!(publishes(&plan), "no node forwards requests: {plan}");
}

#[test]
fn failover_has_priority_until_the_endpoint_is_published() {
    let mut observation = observed(Some(healthy_view()));
    let mut tracker = Tracker::default();
    for at in [Micros(0), LATE] {
        tracker.observe(&observation, at);
        let quiet = plan(&observation, &mut tracker, at);
        assert!(!tracker.failover_has_priority(quiet.phase, at));
    }
    observation.lose(1);
    observation.set_link(2, LinkState::Refused);
    observation.set_link(3, LinkState::Refused);
    tracker.observe(&observation, LATE);
    let failing = plan(&observation, &mut tracker, LATE);
    let (next, _) = failing.view_to_record().expect("db-2 can take over");
    assert!(tracker.failover_has_priority(failing.phase, LATE));
    tracker.view_recorded(next, LATE);
    observation.recorded = Recorded::View(next.clone());
    tracker.observe(&observation, LATE);
    let taking_over = plan(&observation, &mut tracker, LATE);
    assert!(
        tracker.failover_has_priority(taking_over.phase, LATE),
        "the endpoint update may be in flight"
    );
    tracker.endpoint_published("db-2", LATE);
    assert!(!tracker.failover_has_priority(taking_over.phase, LATE));
    // With no candidate, writes depend on background work such as creating a pod.
    assert!(!tracker.failover_has_priority(Phase::Starting, LATE));
}

#[test]
fn request_for_a_past_epoch_expires_and_for_a_future_one_is_refused() {
    let plan = steady_plan(&requested("db-3@1"));
    assert_eq!(
        (plan.phase, request_outcome(&plan).0),
        (Phase::Healthy, Outcome::Void)
    );
    let plan = steady_plan(&requested("db-2@9"));
    assert_eq!(
        request_outcome(&plan),
        (Outcome::Refused, "epoch must be the recorded one, 2, was 9")
    );
}

#[test]
fn requests_wait_while_the_view_is_unknown() {
    let loss =
        r#"{"cluster":"shop/db","node":"db-3","epoch":2,"losesUpTo":1,"by":"ann","why":"fire"}"#;
    let recovery = r#"{"cluster":"shop/db","epoch":2,"by":"ann","why":"fire"}"#;
    for (annotation, value) in [
        (names::ANNOTATION_SWITCHOVER, "db-2@2"),
        (names::ANNOTATION_PROMOTE, "db-2@2"),
        (names::ANNOTATION_ACCEPT_DATA_LOSS, loss),
        (names::ANNOTATION_ACCEPT_RECOVERY, recovery),
    ] {
        let mut observation = observed(Some(healthy_view()));
        observation.recorded = Recorded::Unknown;
        observation.annotate(annotation, value);
        let plan = steady_plan(&observation);
        let reason = "waiting: the recorded view could not be read yet";
        assert_eq!(
            request_outcome(&plan),
            (Outcome::Accepted, reason),
            "{annotation}"
        );
        assert_eq!(plan.view_to_record(), None, "{annotation}");
    }
}

#[test]
fn unsafe_switchover_is_refused_with_a_reason() {
    let refused = |observation: &Observation, fragment: &str| {
        let plan = steady_plan(observation);
        assert!(!steps_down(&plan), "{plan}");
        let (outcome, reason) = request_outcome(&plan);
        assert_eq!(outcome, Outcome::Refused, "{plan}");
        assert!(
            reason.contains(fragment),
            "{reason:?} does not contain {fragment:?}"
        );
        assert!(
            plan.events
                .iter()
                .any(|n| n.reason.as_str() == "OrderRefused")
        );
    };
    refused(&requested("db-1@2"), "db-1 is already primary");
    refused(&requested("db-9@2"), "there is no node db-9");
    let mut lost = requested("db-3@2");
    lost.lose(3);
    refused(&lost, "db-3 cannot be reached");
    let mut leaving = requested("db-3@2");
    leaving.pod_of(3).deleting_since = Some(LATE);
    refused(&leaving, "db-3 is being deleted");
    let mut behind = requested("db-3@2");
    behind.report_of(1).commit = Index(1_000_000);
    behind.report_of(1).last.index = Index(1_000_000);
    refused(
        &behind,
        "db-3 has not caught up: it is 999990 entries behind",
    );
    let mut refusing = requested("db-3@2");
    refusing.report_of(3).refusal = "its log is damaged".into();
    refused(&refusing, "db-3 refuses: its log is damaged");
    let mut unhealthy = requested("any@2");
    unhealthy.lose(2);
    unhealthy.report_of(1).peers[0].connected = false;
    refused(&unhealthy, "no synchronous node can take over");
}

#[test]
fn target_failure_before_the_step_down_cancels_the_switchover() {
    let mut observation = requested("db-3@2");
    let peer = &mut observation.report_of(1).peers[1];
    peer.awaited = true;
    peer.connected = false;
    observation.lose(3);
    let plan = steady_plan(&observation);
    assert_eq!(plan.phase, Phase::DroppingPendingStandby, "{plan}");
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!(next.synchronous, [id(2)].into());
    // The request expires in the epoch that dropped the pending standby.
    let mut after = observed(Some(next.clone()));
    after.annotate(names::ANNOTATION_SWITCHOVER, "db-3@2");
    let plan = steady_plan(&after);
    assert_eq!(
        (plan.phase, request_outcome(&plan).0),
        (Phase::Healthy, Outcome::Void)
    );
}

#[test]
fn target_failure_after_the_step_down_restores_the_old_primary() {
    let mut observation = requested("db-2@2");
    observation.report_of(1).role = NodeRole::SteppedDown;
    observation.lose(2);
    let plan = steady_plan(&observation);
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!((&next.primary, next.epoch), (&id(1), Epoch(3)), "{plan}");
}

#[test]
fn client_of_the_primary_can_request_a_switchover() {
    let mut observation = observed(Some(healthy_view()));
    observation.report_of(1).wants_switchover_to = Some("db-2".into());
    assert!(steps_down(&steady_plan(&observation)));
    observation.report_of(1).wants_switchover_to = Some("db-3".into());
    assert!(
        !steps_down(&steady_plan(&observation)),
        "db-3 is not synchronous"
    );
}

#[test]
fn fenced_primary_switches_over_and_fenced_standby_is_replaced() {
    let mut observation = observed(Some(healthy_view()));
    observation.annotate(names::ANNOTATION_FENCE, "db-1");
    assert!(steps_down(&steady_plan(&observation)));
    observation.annotate(names::ANNOTATION_FENCE, "db-2");
    let plan = steady_plan(&observation);
    assert_eq!(plan.phase, Phase::ReplacingSynchronous, "{plan}");
    assert!(has_action(
        &plan,
        |a| matches!(a, Action::PushView { await_nodes, .. } if *await_nodes == [id(3)].into())
    ));
    let verdict = plan
        .candidates
        .iter()
        .find(|c| c.name == "db-2")
        .expect("listed");
    assert_eq!(
        (verdict.promotable, verdict.why.as_str()),
        (false, "it is fenced")
    );
}

#[test]
fn fenced_primary_steps_down_even_without_a_successor() {
    let mut observation = observed(Some(healthy_view()));
    observation.annotate(names::ANNOTATION_FENCE, "db-1,db-2,db-3");
    let plan = steady_plan(&observation);
    assert!(steps_down(&plan), "{plan}");
    observation.report_of(1).role = NodeRole::SteppedDown;
    let stopped = steady_plan(&observation);
    assert_eq!(stopped.phase, Phase::PrimaryFenced, "{stopped}");
    assert!(
        stopped
            .options
            .iter()
            .any(|choice| choice.action.as_str() == "unfence")
    );
    observation.annotate(names::ANNOTATION_FENCE, "db-1,db-3");
    observation.report_of(1).drained = true;
    let unfenced = steady_plan(&observation);
    assert_eq!(unfenced.view_to_record().expect("a view").0.primary, id(2));
}

#[test]
fn switchover_to_a_fenced_node_is_refused() {
    let mut observation = requested("db-3@2");
    let annotations = [
        (names::ANNOTATION_SWITCHOVER.to_owned(), "db-3@2".to_owned()),
        (names::ANNOTATION_FENCE.to_owned(), "db-3".to_owned()),
    ];
    observation.cluster.requests =
        standby_operator_core::spec::requests::Requests::read(&annotations.into());
    let plan = steady_plan(&observation);
    let refused = plan
        .requests
        .iter()
        .find(|o| o.name == "switchover")
        .expect("listed");
    assert_eq!(refused.reason, "db-3 is fenced");
    assert_eq!(plan.phase, Phase::Healthy);
}

#[test]
fn restart_request_switches_the_primary_over_last() {
    let mut observation = observed(Some(healthy_view()));
    observation.annotate(names::ANNOTATION_RESTART, "db-1@pod-1,db-3@pod-3");
    assert!(!steps_down(&steady_plan(&observation)));
    observation.pod_of(3).uid = "another".into();
    assert!(steps_down(&steady_plan(&observation)));
}

#[test]
fn paused_cluster_withholds_its_actions() {
    let mut observation = observed(Some(healthy_view()));
    observation.annotate(names::ANNOTATION_PAUSED, "true");
    observation.lose(1);
    observation.pod_of(1).container.exited = true;
    observation.nodes.remove("db-3");
    let plan = steady_plan(&observation);
    assert_eq!(plan.phase, Phase::FailingOver);
    assert_eq!(plan.view_to_record(), None, "{plan}");
    assert!(plan.actions.is_empty(), "{plan}");
    let withheld = plan.withheld.expect("withheld");
    assert!(
        withheld
            .iter()
            .any(|p| matches!(p.action, Action::RecordView { .. }))
    );
    assert!(
        withheld
            .iter()
            .any(|p| matches!(p.action, Action::CreatePod { .. }))
    );
}

#[test]
fn only_failovers_on_suspicion_back_off() {
    let mut observation = observed(Some(healthy_view()));
    let mut tracker = Tracker::default();
    tracker.observe(&observation, LATE);
    tracker.confirmed_epoch = Some(Epoch(2));
    tracker.suspicion_failovers = vec![LATE; observation.cluster.policy.limit.count];
    observation.lose(1);
    observation.set_link(2, LinkState::Refused);
    let held = plan(&observation, &mut tracker, LATE);
    assert_eq!(held.phase, Phase::FailoverThrottled, "{held}");
    assert_eq!(held.deferred[0].what, "promote db-2");
    let doubled = LATE.plus(Micros(2 * observation.cluster.thresholds.silence_max.0));
    assert_eq!(
        plan(&observation, &mut tracker, doubled).phase,
        Phase::FailingOver
    );
    // One more failover doubles the delay.
    tracker.suspicion_failovers.push(LATE);
    assert_eq!(
        plan(&observation, &mut tracker, doubled).phase,
        Phase::FailoverThrottled
    );
    observation.pod_of(1).container.exited = true;
    assert_eq!(
        plan(&observation, &mut tracker, doubled).phase,
        Phase::FailingOver
    );
}

#[test]
fn new_operator_waits_for_reports_before_failing_over_an_unconfirmed_view() {
    let mut observation = observed(Some(healthy_view()));
    observation.pod_of(1).container.exited = true;
    observation.lose(1);
    // The standby confirms the view, which is enough.
    let mut tracker = Tracker::default();
    tracker.observe(&observation, LATE);
    assert_eq!(
        plan(&observation, &mut tracker, LATE).phase,
        Phase::FailingOver
    );
    // The standby has an older view, and another node has not reported yet.
    observation.report_of(2).view = Some(View::first(cluster_id(), id(1)));
    observation.node_of(3).report = None;
    let mut tracker = Tracker::default();
    tracker.observe(&observation, LATE);
    let waits = plan(&observation, &mut tracker, LATE);
    assert_eq!(waits.phase, Phase::Confirming, "{waits}");
    let limit = LATE.plus(Micros::from_millis(limits::TAKEOVER_GRACE_MS));
    assert_eq!(
        plan(&observation, &mut tracker, limit).phase,
        Phase::FailingOver
    );
    observation.node_of(3).report = observed(Some(healthy_view())).node_of(3).report.clone();
    assert_eq!(
        plan(&observation, &mut tracker, LATE).phase,
        Phase::FailingOver
    );
}

#[test]
fn refusing_pending_standby_is_dropped_immediately() {
    let mut observation = observed(Some(healthy_view()));
    observation.report_of(1).peers[1].awaited = true;
    observation.report_of(3).refusal =
        "the log ends before entries that this volume acknowledged".into();
    let plan = steady_plan(&observation);
    assert_eq!(plan.phase, Phase::DroppingPendingStandby, "{plan}");
}
