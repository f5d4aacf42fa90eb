//! A view object that was put back to an older one (V10), as an operator sees it that knows more.

use standby_api::names;
use standby_core::{Epoch, Micros, View};
use standby_operator_core::limits;
use standby_operator_core::memory::Tracker;
use standby_operator_core::observe::{HostFacts, NodeRole, Observation, Recorded};
use standby_operator_core::plan::{Action, Phase, Plan, PlannedAction, plan};

use super::switchover::NOW;
use crate::support::{ObservationExt, cluster_id, healthy_view, id, observed};

/// Epoch 4: `db-3` leads with `db-2`.
fn later() -> View {
    healthy_view()
        .promote(id(2))
        .with_synchronous([id(3)].into())
        .promote(id(3))
        .with_synchronous([id(2)].into())
}

/// Epoch 2 was put back, `db-3` and `db-2` cannot be asked, and `db-1` has slept all along.
fn put_back() -> Observation {
    let mut observation = observed(Some(healthy_view()));
    for serial in [2, 3] {
        observation.lose(serial);
        observation.facts(serial).report = None;
    }
    observation.said(1).role = NodeRole::Restarted;
    observation
}

fn remembers(observation: &Observation, view: &View) -> Plan {
    let mut memory = Tracker::default();
    memory.observe_recorded_view(view);
    memory.observe(observation, NOW);
    plan(observation, &mut memory, NOW)
}

#[test]
fn an_older_view_is_not_gone_on_from_by_an_operator_that_has_seen_a_later_one() {
    let observation = put_back();
    let plan = remembers(&observation, &later());
    assert_eq!(plan.phase, Phase::RecoveryBlocked, "{plan}");
    let words = "the view object is at epoch 2, but epoch 6 was recorded before; going on without loss \
                 needs every node";
    assert!(plan.why.starts_with(words), "{}", plan.why);
    assert_eq!(plan.view_to_record(), None);
    // Without that memory nothing tells it from a current one.
    let mut fresh = Tracker::default();
    fresh.observe(&observation, NOW);
    let waits = standby_operator_core::plan::plan(&observation, &mut fresh, NOW);
    assert_eq!(waits.view_to_record(), None, "{waits}");
    let later = NOW.plus(Micros::from_millis(limits::TAKEOVER_GRACE_MS));
    fresh.observe(&observation, later);
    let astray = standby_operator_core::plan::plan(&observation, &mut fresh, later);
    let (next, _) = astray.view_to_record().expect("nobody knows better");
    assert_eq!((next.epoch, &next.primary), (Epoch(3), &id(1)));
}

#[test]
fn a_running_operator_remembers_the_views_it_worked_with() {
    let mut memory = Tracker::default();
    memory.observe(&observed(Some(later())), NOW);
    let observation = put_back();
    memory.observe(&observation, NOW);
    let plan = plan(&observation, &mut memory, NOW);
    assert_eq!(plan.phase, Phase::RecoveryBlocked, "{plan}");
}

#[test]
fn it_goes_on_above_what_it_has_seen_once_the_nodes_that_are_ahead_report() {
    let mut observation = observed(Some(later()));
    observation.recorded = Recorded::View(healthy_view());
    let plan = remembers(&observation, &later().promote(id(2)));
    assert_eq!(plan.phase, Phase::Recovering, "{plan}");
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!(next.epoch, Epoch(8));
    assert!(later().complete.contains(&next.primary));
}

#[test]
fn a_consent_to_going_on_without_them_names_the_remembered_epoch_and_goes_far_above_it() {
    let mut observation = put_back();
    let text = r#"{"cluster":"shop/db","epoch":6,"losesUpTo":99,"by":"ann","why":"both burned"}"#;
    observation.order(names::ANNOTATION_ACCEPT_RECOVERY, text);
    let plan = remembers(&observation, &later());
    let (next, precondition) = plan.view_to_record().expect("a view");
    assert_eq!(next.primary, id(1));
    assert_eq!(next.epoch, Epoch(6 + limits::RECOVERY_EPOCH_MARGIN));
    assert!(precondition.loss().is_some());
}

#[test]
fn what_was_recorded_of_another_cluster_of_the_same_name_counts_for_nothing() {
    let mut other = later();
    other.cluster_id = standby_core::ClusterId("0ther".into());
    assert_ne!(other.cluster_id, cluster_id());
    let plan = remembers(&observed(Some(healthy_view())), &other);
    assert_eq!(plan.phase, Phase::Healthy, "{plan}");
}

#[test]
fn a_missing_view_is_continued_above_what_was_seen_recorded_too() {
    let mut observation = observed(Some(healthy_view()));
    observation.recorded = Recorded::Absent;
    let plan = remembers(&observation, &healthy_view().promote(id(2)));
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!(next.epoch, Epoch(4), "{plan}");
}

#[test]
fn nobody_waits_for_a_node_that_never_had_a_volume() {
    let mut observation = observed(Some(later()));
    observation.recorded = Recorded::Absent;
    observation.facts(1).report = None;
    observation.lose(1);
    let pod = observation.pod_of(1);
    (pod.host, pod.waiting_reason) = (None, "no host has room".into());
    let claim = observation.claim_of(1);
    claim.volume = Some("volume-1".into());
    let blocked = remembers(&observation, &later());
    assert_eq!(blocked.phase, Phase::RecoveryBlocked, "{blocked}");
    let claim = observation.claim_of(1);
    claim.volume = None;
    let goes_on = remembers(&observation, &later());
    assert_eq!(goes_on.phase, Phase::Recovering, "{goes_on}");
    assert!(goes_on.view_to_record().is_some(), "{goes_on}");
}

#[test]
fn a_view_that_was_put_back_does_not_say_whose_volume_may_go() {
    for (hibernated, host_away) in [(false, false), (true, false), (true, true)] {
        let mut observation = put_back();
        observation.cluster.hibernated = hibernated;
        observation.claim_of(3).deleting = true;
        observation.pod_of(3).container.exited = true;
        if host_away {
            observation.facts(3).host = HostFacts::NotReady(Micros(0));
            observation.pod_of(3).deleting_since = Some(Micros(0));
        }
        let plan = remembers(&observation, &later());
        let ends_it = |planned: &PlannedAction| matches!(&planned.action, Action::DeletePod { node, .. } if node == "db-3");
        assert!(!plan.actions.iter().any(ends_it), "{plan}");
    }
}

#[test]
fn a_recovery_that_fences_hold_up_says_so_and_offers_to_lift_one_of_them() {
    let mut observation = observed(Some(later()));
    observation.recorded = Recorded::Absent;
    observation.said(3).role = NodeRole::SteppedDown;
    observation.order(names::ANNOTATION_FENCE, "db-2,db-3");
    let plan = remembers(&observation, &later());
    assert_eq!(plan.phase, Phase::RecoveryBlocked, "{plan}");
    assert!(plan.why.contains("db-2: it is fenced"), "{plan}");
    let command = plan.options[0].command.as_deref().unwrap_or_default();
    assert!(command.ends_with("fence='db-3'"), "{command}");
    observation.order(names::ANNOTATION_FENCE, "db-3");
    assert_eq!(remembers(&observation, &later()).phase, Phase::Recovering);
}

#[test]
fn a_later_view_is_remembered_when_the_node_that_told_it_has_gone() {
    for recorded in [Recorded::View(healthy_view()), Recorded::Absent] {
        let mut told = put_back();
        told.recorded = recorded;
        let gone = told.clone();
        told.facts(3).clone_from(observed(Some(later())).facts(3));
        let mut memory = Tracker::default();
        memory.observe(&told, NOW);
        memory.observe(&gone, NOW);
        let plan = plan(&gone, &mut memory, NOW);
        assert!(plan.why.contains("epoch 6 was recorded before"), "{plan}");
    }
}

#[test]
fn a_consent_without_a_loss_does_not_promote_a_restarted_node_while_the_other_may_have_more() {
    let mut observation = observed(Some(later()));
    observation.recorded = Recorded::Absent;
    observation.lose(3);
    let text = r#"{"cluster":"shop/db","epoch":6,"by":"ann","why":"a replica burned"}"#;
    observation.order(names::ANNOTATION_ACCEPT_RECOVERY, text);
    assert_eq!(remembers(&observation, &later()).phase, Phase::Recovering);
    observation.said(2).log_unconfirmed = true;
    assert_eq!(
        remembers(&observation, &later()).phase,
        Phase::RecoveryBlocked
    );
    observation.facts(3).stream = standby_operator_core::observe::Stream::Alive;
    observation.said(3).node = standby_core::NodeId::new("db-3", "another");
    assert_eq!(remembers(&observation, &later()).phase, Phase::Recovering);
}
