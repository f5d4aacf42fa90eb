//! V11: volumes that were put back to an earlier state, as far as the operator can tell.

use standby_api::names;
use standby_core::{Index, Micros};
use standby_operator_core::memory::Tracker;
use standby_operator_core::observe::{LinkState, NodeRole, Observation, Recorded};
use standby_operator_core::plan::{Phase, Plan, Precondition, plan};

use crate::support::{ObservationExt, healthy_view, id, observed, restarted_short};

const NOW: Micros = Micros::from_millis(100_000);

fn planned(observation: &Observation) -> Plan {
    observation.first_plan(NOW)
}

#[test]
fn v11_a_restarted_primary_that_lacks_what_another_knows_to_be_committed_does_not_go_on() {
    let mut observation = restarted_short();
    observation.cluster.automatic = false;
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::AwaitingManualFailover, "{plan}");
    assert_eq!(plan.view_to_record(), None, "{plan}");
    assert!(plan.why.contains("its volume was put back"), "{}", plan.why);
    // The other has no more than it either: it goes on.
    observation.said(2).commit = Index(5);
    observation.said(3).commit = Index(5);
    observation.said(2).last.index = Index(5);
    let plan = planned(&observation);
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!(next.primary, id(1), "{plan}");
}

#[test]
fn v11_what_was_committed_is_remembered_while_nobody_can_be_asked() {
    let mut memory = Tracker::default();
    memory.observe(&observed(Some(healthy_view())), NOW);
    let mut observation = restarted_short();
    observation.lose(2);
    observation.lose(3);
    memory.observe(&observation, NOW);
    let blocked = plan(&observation, &mut memory, NOW);
    assert_eq!(blocked.view_to_record(), None, "{blocked}");
    assert!(blocked.why.contains("its volume was put back"), "{blocked}");
    // An operator that never heard of it can only believe the log.
    let plan = planned(&observation);
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!(next.primary, id(1), "{plan}");
}

/// Everything lost its power, and `db-2` came back first, with a volume that was put back: its log ends at 5.
fn standby_put_back(memory: &mut Tracker) -> Observation {
    memory.observe(&observed(Some(healthy_view())), NOW);
    let mut observation = observed(Some(healthy_view()));
    observation.lose(1);
    let said = observation.said(2);
    (said.at, said.run) = (NOW, "run-2".into());
    said.last.index = Index(5);
    (said.durable, said.commit, said.applied) = (Index(5), Index(3), Index(3));
    observation.link(2, LinkState::Refused);
    memory.observe(&observation, NOW);
    observation
}

#[test]
fn v11_a_standby_whose_volume_was_put_back_is_not_promoted() {
    let mut memory = Tracker::default();
    let observation = standby_put_back(&mut memory);
    let blocked = plan(&observation, &mut memory, NOW);
    assert_eq!(blocked.view_to_record(), None, "{blocked}");
    let mut verdicts = blocked.candidates.iter();
    let verdict = verdicts.find(|verdict| verdict.name == "db-2");
    let verdict = verdict.expect("it is judged");
    assert!(verdict.why.contains("its volume was put back"), "{blocked}");
    // What it said before the other told more says nothing of its volume.
    let mut observation = observation;
    observation.said(2).at = Micros(0);
    let mut memory = Tracker::default();
    let mut healthy = observed(Some(healthy_view()));
    healthy.said(1).at = NOW;
    memory.observe(&healthy, NOW);
    let plan = plan(&observation, &mut memory, NOW);
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!(next.primary, id(2), "{plan}");
}

#[test]
fn v11_a_volume_that_was_put_back_leads_when_somebody_accepts_what_it_lacks() {
    let mut memory = Tracker::default();
    let mut observation = standby_put_back(&mut memory);
    let consent = r#"{"cluster":"shop/db","epoch":2,"node":"db-2","losesUpTo":10,"by":"me","why":"it is all there is"}"#;
    observation.order(names::ANNOTATION_ACCEPT_DATA_LOSS, consent);
    let plan = plan(&observation, &mut memory, NOW);
    let (next, precondition) = plan.view_to_record().expect("a view");
    assert_eq!(next.primary, id(2), "{plan}");
    assert!(
        matches!(precondition, Precondition::DataLoss { .. }),
        "{plan}"
    );
}

#[test]
fn v11_when_everything_restarted_whoever_has_the_longest_log_leads() {
    // A disk of the standby lost its last second, and nobody remembers what was committed.
    let mut observation = restarted_short();
    for serial in 1..=3 {
        let said = observation.said(serial);
        (said.commit, said.applied) = (Index(3), Index(3));
    }
    observation.said(1).last.index = Index(10);
    observation.link(2, LinkState::NotPrimary);
    for automatic in [true, false] {
        observation.cluster.automatic = automatic;
        for (last, leads) in [(9, 1), (11, 2)] {
            observation.said(2).last.index = Index(last);
            let plan = planned(&observation);
            let (next, _) = plan.view_to_record().expect("a view");
            assert_eq!(next.primary, id(leads), "{plan}");
        }
    }
}

#[test]
fn v11_an_operator_that_did_not_restart_does_not_take_what_it_was_told_for_all_there_was() {
    let mut memory = Tracker::default();
    memory.observe(&observed(Some(healthy_view())), NOW);
    let mut observation = observed(Some(healthy_view()));
    // Entries 11 and 12 were acknowledged and not reported yet, and the disk of the standby has lost them.
    for (serial, last) in [(1, 12), (2, 10)] {
        let said = observation.said(serial);
        (said.at, said.run, said.log_unconfirmed) = (NOW, "run-2".into(), true);
        (said.last.index, said.durable) = (Index(last), Index(last));
        said.peers.clear();
        said.serving = false;
    }
    observation.said(1).role = NodeRole::Restarted;
    observation.link(2, LinkState::NotPrimary);
    memory.observe(&observation, NOW);
    let plan = plan(&observation, &mut memory, NOW);
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!(next.primary, id(1), "{plan}");
}

#[test]
fn v11_when_everything_restarted_whoever_comes_first_waits_for_the_other() {
    // The power is back, the operator is new, and the disk of the first node has lost what it called synced.
    for (first, other) in [(1, 2), (2, 1)] {
        let mut observation = restarted_short();
        observation.link(2, LinkState::Refused);
        observation.said(3).commit = Index(3);
        observation.lose(other);
        observation.facts(other).report = None;
        observation.pod_of(other).finished = true;
        observation.said(first).log_unconfirmed = true;
        let mut memory = Tracker::default();
        let mut at = |seconds: u64, observation: &Observation| {
            let now = NOW.plus(Micros::from_millis(seconds * 1_000));
            memory.observe(observation, now);
            plan(observation, &mut memory, now)
        };
        let mut nobody = observation.clone();
        nobody.lose(first);
        nobody.pod_of(1).container.exited = true;
        at(0, &nobody);
        at(70, &nobody);
        at(75, &observation);
        let waits = at(100, &observation);
        assert_eq!(waits.phase, Phase::Starting, "{waits}");
        assert_eq!(waits.view_to_record(), None, "{waits}");
        let words = format!("no log is confirmed, and db-{other} may have more than db-{first}");
        assert!(waits.why.contains(&words), "{waits}");
        let goes_on = at(140, &observation);
        let (next, _) = goes_on.view_to_record().expect("a view");
        assert_eq!(next.primary, id(first), "{goes_on}");
        // A standby that has run all the time has everything, whoever the operator is.
        observation.said(first).log_unconfirmed = false;
        let mut memory = Tracker::default();
        memory.observe(&observation, NOW);
        let later = NOW.plus(Micros::from_millis(10_000));
        memory.observe(&observation, later);
        let plan = plan(&observation, &mut memory, later);
        assert!(plan.view_to_record().is_some(), "{plan}");
    }
}

#[test]
fn v11_the_only_copy_does_not_go_on_without_what_it_acknowledged() {
    let alone = healthy_view().go_alone();
    let mut memory = Tracker::default();
    memory.observe(&observed(Some(alone.clone())), NOW);
    let mut observation = restarted_short();
    observation.recorded = Recorded::View(alone.clone());
    for serial in 1..=3 {
        observation.said(serial).view = Some(alone.clone());
    }
    observation.said(1).at = NOW;
    memory.observe(&observation, NOW);
    let plan = plan(&observation, &mut memory, NOW);
    assert_eq!(plan.view_to_record(), None, "{plan}");
    assert!(plan.why.contains("its volume was put back"), "{plan}");
}

#[test]
fn v11_a_late_report_of_a_process_that_goes_on_does_not_bar_it() {
    let mut memory = Tracker::default();
    let mut observation = observed(Some(healthy_view()));
    memory.observe(&observation, NOW);
    observation.said(1).commit = Index(11);
    observation.said(1).at = Micros(1);
    // Composed before it had the last entry, and heard after the primary said that this is committed.
    observation.said(2).at = Micros(2);
    memory.observe(&observation, NOW);
    observation.lose(1);
    observation.link(2, LinkState::Refused);
    let plan = plan(&observation, &mut memory, NOW);
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!(next.primary, id(2), "{plan}");
}

#[test]
fn v11_in_manual_mode_a_restarted_primary_goes_on_only_if_the_standby_has_no_more() {
    // Whether entry 11 was acknowledged, nobody knows any more.
    for (standby_has, leads) in [(10, 1), (11, 2)] {
        let mut memory = Tracker::default();
        memory.observe(&observed(Some(healthy_view())), NOW);
        let mut observation = restarted_short();
        observation.cluster.automatic = false;
        observation.said(1).last.index = Index(10);
        observation.said(1).log_unconfirmed = true;
        observation.said(2).last.index = Index(standby_has);
        memory.observe(&observation, NOW);
        let plan = plan(&observation, &mut memory, NOW);
        let (next, _) = plan.view_to_record().expect("a view");
        assert_eq!(next.primary, id(leads), "{plan}");
    }
}

#[test]
fn a_node_that_does_not_know_of_runs_confirms_a_view_that_names_one() {
    let view = healthy_view().led_by("run-1");
    let mut observation = observed(Some(view));
    observation.said(3).view = Some(healthy_view());
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::Healthy, "{plan}");
}

#[test]
fn v11_a_restarted_primary_does_not_cut_the_longer_log_of_a_fenced_standby() {
    let mut observation = restarted_short();
    observation.order(standby_api::names::ANNOTATION_FENCE, "db-2");
    observation.said(1).last.index = Index(10);
    observation.said(1).log_unconfirmed = true;
    assert!(planned(&observation).view_to_record().is_some());
    observation.said(2).last.index = Index(11);
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::FailoverBlocked, "{plan}");
    assert!(plan.options.iter().any(|one| one.action == "unfence"));
    observation.lose(2);
    assert_eq!(planned(&observation).phase, Phase::FailoverBlocked);
}

#[test]
fn v11_a_replica_is_a_witness_of_what_was_committed() {
    let mut observation = restarted_short();
    observation.lose(2);
    let plan = planned(&observation);
    assert_eq!(plan.view_to_record(), None, "{plan}");
    assert!(plan.why.contains("its volume was put back"), "{plan}");
}

#[test]
fn v11_a_switchover_does_not_end_on_a_standby_that_came_back_with_less() {
    let mut observation = observed(Some(healthy_view()));
    let said = observation.said(1);
    (said.role, said.drained, said.last.index) = (NodeRole::SteppedDown, true, Index(12));
    observation.said(2).log_unconfirmed = true;
    let plan = planned(&observation);
    assert_eq!(plan.view_to_record().expect("a view").0.primary, id(1));
}

#[test]
fn v11_a_primary_that_could_not_be_promoted_again_does_not_step_down_for_a_wish() {
    let mut observation = observed(Some(healthy_view()));
    observation.said(3).commit = Index(99);
    observation.order(names::ANNOTATION_SWITCHOVER, "any@2");
    assert_eq!(planned(&observation).phase, Phase::Healthy);
}

#[test]
fn v11_a_replica_of_a_history_that_was_given_up_is_no_witness() {
    let mut observation = observed(Some(healthy_view()));
    let said = observation.said(3);
    (said.commit, said.last.epoch.0) = (Index(99), 1);
    assert!(planned(&observation).candidates[1].promotable);
}

#[test]
fn v11_the_wait_for_the_other_copy_begins_when_it_is_missed_whatever_becomes_of_its_claim() {
    let mut observation = restarted_short();
    observation.said(1).last.index = Index(10);
    observation.said(1).log_unconfirmed = true;
    observation.said(2).last.index = Index(11);
    observation.claim_of(2).deleting = true;
    let mut memory = Tracker::default();
    memory.observe(&observation, NOW);
    assert_eq!(
        plan(&observation, &mut memory, NOW).phase,
        Phase::FailingOver
    );
    // That could not be recorded.
    let later = NOW.plus(Micros::from_millis(90_000));
    observation.lose(2);
    memory.observe(&observation, later);
    assert_eq!(
        plan(&observation, &mut memory, later).phase,
        Phase::Starting
    );
}

#[test]
fn v11_what_a_deposed_primary_confirmed_does_not_let_a_standby_lead_at_once() {
    let view = healthy_view().promote(id(2));
    let mut observation = observed(Some(view.with_synchronous([id(3)].into())));
    observation.lose(2);
    observation.facts(2).report = None;
    observation.pod_of(2).finished = true;
    observation.pod_of(2).container.exited = true;
    assert_eq!(planned(&observation).phase, Phase::FailingOver);
    for serial in [1, 3] {
        observation.said(serial).last.epoch = healthy_view().epoch;
    }
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::Starting, "{plan}");
}

#[test]
fn v11_a_pause_does_not_use_up_the_wait_for_a_longer_log() {
    let mut observation = restarted_short();
    observation.said(1).last.index = Index(10);
    observation.said(1).log_unconfirmed = true;
    observation.lose(2);
    let mut memory = Tracker::default();
    for (paused, after_ms) in [("true", 0), ("false", 600_000)] {
        let now = NOW.plus(Micros::from_millis(after_ms));
        observation.order(names::ANNOTATION_PAUSED, paused);
        memory.observe(&observation, now);
        assert_eq!(plan(&observation, &mut memory, now).phase, Phase::Starting);
    }
}
