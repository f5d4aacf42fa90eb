//! V11: volumes that were rolled back, as far as the operator can detect it.

use standby_api::reasons::Phase;
use standby_api::{CommittedStatus, StandbyClusterStatus, names};
use standby_core::{Index, Micros};
use standby_operator_core::model::{LinkState, NodeRole, Observation, Precondition, Recorded};
use standby_operator_core::plan::plan;
use standby_operator_core::tracker::Tracker;

use super::{NOW, planned};
use crate::support::{ObservationExt, healthy_view, id, observed, restarted_with_short_log};

#[test]
fn v11_restarted_primary_missing_committed_entries_does_not_resume() {
    let mut observation = restarted_with_short_log();
    observation.cluster.automatic = false;
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::AwaitingManualFailover, "{plan}");
    assert_eq!(plan.view_to_record(), None, "{plan}");
    assert!(
        plan.why.contains("its volume was rolled back"),
        "{}",
        plan.why
    );
    // If no other node is ahead, the primary resumes.
    observation.report_of(2).commit = Index(5);
    observation.report_of(3).commit = Index(5);
    observation.report_of(2).last.index = Index(5);
    let plan = planned(&observation);
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!(next.primary, id(1), "{plan}");
}

#[test]
fn v11_commit_index_is_remembered_while_other_nodes_are_unreachable() {
    let mut tracker = Tracker::default();
    tracker.observe(&observed(Some(healthy_view())), NOW);
    let mut observation = restarted_with_short_log();
    observation.lose(2);
    observation.lose(3);
    tracker.observe(&observation, NOW);
    let blocked = plan(&observation, &mut tracker, NOW);
    assert_eq!(blocked.view_to_record(), None, "{blocked}");
    assert!(
        blocked.why.contains("its volume was rolled back"),
        "{blocked}"
    );
    // An operator that never saw the commit index has to trust the log.
    let plan = planned(&observation);
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!(next.primary, id(1), "{plan}");
}

/// After a power failure `db-2` is back first, with a rolled-back volume whose log ends at 5.
fn rolled_back_standby(tracker: &mut Tracker) -> Observation {
    tracker.observe(&observed(Some(healthy_view())), NOW);
    let mut observation = observed(Some(healthy_view()));
    observation.lose(1);
    let report = observation.report_of(2);
    (report.at, report.run) = (NOW, "run-2".into());
    report.last.index = Index(5);
    (report.durable, report.commit, report.applied) = (Index(5), Index(3), Index(3));
    observation.set_link(2, LinkState::Refused);
    tracker.observe(&observation, NOW);
    observation
}

#[test]
fn v11_rolled_back_standby_is_not_promoted() {
    let mut tracker = Tracker::default();
    let observation = rolled_back_standby(&mut tracker);
    let blocked = plan(&observation, &mut tracker, NOW);
    assert_eq!(blocked.view_to_record(), None, "{blocked}");
    let mut verdicts = blocked.candidates.iter();
    let verdict = verdicts.find(|verdict| verdict.name == "db-2");
    let verdict = verdict.expect("db-2 is a candidate");
    assert!(
        verdict.why.contains("its volume was rolled back"),
        "{blocked}"
    );
    // A report that predates the higher commit index is no evidence of a rollback.
    let mut observation = observation;
    observation.report_of(2).at = Micros(0);
    let mut tracker = Tracker::default();
    let mut healthy = observed(Some(healthy_view()));
    healthy.report_of(1).at = NOW;
    tracker.observe(&healthy, NOW);
    let plan = plan(&observation, &mut tracker, NOW);
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!(next.primary, id(2), "{plan}");
}

#[test]
fn v11_rolled_back_standby_is_promoted_with_approval() {
    let mut tracker = Tracker::default();
    let mut observation = rolled_back_standby(&mut tracker);
    let approval = r#"{"cluster":"shop/db","epoch":2,"node":"db-2","losesUpTo":10,"by":"me","why":"it is all there is"}"#;
    observation.annotate(names::ANNOTATION_ACCEPT_DATA_LOSS, approval);
    let plan = plan(&observation, &mut tracker, NOW);
    let (next, precondition) = plan.view_to_record().expect("a view");
    assert_eq!(next.primary, id(2), "{plan}");
    assert!(
        matches!(precondition, Precondition::DataLoss { .. }),
        "{plan}"
    );
}

#[test]
fn v11_longest_log_leads_after_a_full_restart() {
    // The standby's disk lost its last second of writes, and the commit index is unknown.
    let mut observation = restarted_with_short_log();
    for serial in 1..=3 {
        let report = observation.report_of(serial);
        (report.commit, report.applied) = (Index(3), Index(3));
    }
    observation.report_of(1).last.index = Index(10);
    observation.set_link(2, LinkState::NotPrimary);
    for automatic in [true, false] {
        observation.cluster.automatic = automatic;
        for (last, leads) in [(9, 1), (11, 2)] {
            observation.report_of(2).last.index = Index(last);
            let plan = planned(&observation);
            let (next, _) = plan.view_to_record().expect("a view");
            assert_eq!(next.primary, id(leads), "{plan}");
        }
    }
}

#[test]
fn v11_last_reported_commit_is_only_a_lower_bound() {
    let mut tracker = Tracker::default();
    tracker.observe(&observed(Some(healthy_view())), NOW);
    let mut observation = observed(Some(healthy_view()));
    // Entries 11 and 12 were acknowledged but not yet reported, and the standby's disk lost them.
    for (serial, last) in [(1, 12), (2, 10)] {
        let report = observation.report_of(serial);
        (report.at, report.run, report.log_unconfirmed) = (NOW, "run-2".into(), true);
        (report.last.index, report.durable) = (Index(last), Index(last));
        report.peers.clear();
        report.serving = false;
    }
    observation.report_of(1).role = NodeRole::Restarted;
    observation.set_link(2, LinkState::NotPrimary);
    tracker.observe(&observation, NOW);
    let plan = plan(&observation, &mut tracker, NOW);
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!(next.primary, id(1), "{plan}");
}

#[test]
fn v11_first_node_back_after_a_full_restart_waits_for_the_other() {
    // After a power failure the operator is new, and the first node's disk has lost fsynced data.
    for (first, other) in [(1, 2), (2, 1)] {
        let mut observation = restarted_with_short_log();
        observation.set_link(2, LinkState::Refused);
        observation.report_of(3).commit = Index(3);
        observation.lose(other);
        observation.node_of(other).report = None;
        observation.pod_of(other).finished = true;
        observation.report_of(first).log_unconfirmed = true;
        let mut tracker = Tracker::default();
        let mut at = |seconds: u64, observation: &Observation| {
            let now = NOW.plus(Micros::from_millis(seconds * 1_000));
            tracker.observe(observation, now);
            plan(observation, &mut tracker, now)
        };
        let mut all_down = observation.clone();
        all_down.lose(first);
        all_down.pod_of(1).container.exited = true;
        at(0, &all_down);
        at(70, &all_down);
        at(75, &observation);
        let waits = at(100, &observation);
        assert_eq!(waits.phase, Phase::Starting, "{waits}");
        assert_eq!(waits.view_to_record(), None, "{waits}");
        let fragment =
            format!("no log is confirmed, and db-{other} may have a longer log than db-{first}");
        assert!(waits.why.contains(&fragment), "{waits}");
        let proceeds = at(140, &observation);
        let (next, _) = proceeds.view_to_record().expect("a view");
        assert_eq!(next.primary, id(first), "{proceeds}");
        // A standby that never restarted is in sync, even for a new operator.
        observation.report_of(first).log_unconfirmed = false;
        let mut tracker = Tracker::default();
        tracker.observe(&observation, NOW);
        let later = NOW.plus(Micros::from_millis(10_000));
        tracker.observe(&observation, later);
        let plan = plan(&observation, &mut tracker, later);
        assert!(plan.view_to_record().is_some(), "{plan}");
    }
}

#[test]
fn v11_only_copy_does_not_resume_without_its_acknowledged_writes() {
    let alone = healthy_view().go_alone();
    let mut tracker = Tracker::default();
    tracker.observe(&observed(Some(alone.clone())), NOW);
    let mut observation = restarted_with_short_log();
    observation.recorded = Recorded::View(alone.clone());
    for serial in 1..=3 {
        observation.report_of(serial).view = Some(alone.clone());
    }
    observation.report_of(1).at = NOW;
    tracker.observe(&observation, NOW);
    let plan = plan(&observation, &mut tracker, NOW);
    assert_eq!(plan.view_to_record(), None, "{plan}");
    assert!(plan.why.contains("its volume was rolled back"), "{plan}");
}

#[test]
fn v11_late_report_from_an_uninterrupted_process_does_not_bar_it() {
    let mut tracker = Tracker::default();
    let mut observation = observed(Some(healthy_view()));
    tracker.observe(&observation, NOW);
    observation.report_of(1).commit = Index(11);
    observation.report_of(1).at = Micros(1);
    // The report was built before the last entry arrived, but received after the primary reported
    // that entry as committed.
    observation.report_of(2).at = Micros(2);
    tracker.observe(&observation, NOW);
    observation.lose(1);
    observation.set_link(2, LinkState::Refused);
    let plan = plan(&observation, &mut tracker, NOW);
    let (next, _) = plan.view_to_record().expect("a view");
    assert_eq!(next.primary, id(2), "{plan}");
}

#[test]
fn v11_manual_mode_resumes_a_restarted_primary_unless_the_standby_is_ahead() {
    // It is no longer known whether entry 11 was acknowledged.
    for (standby_has, leads) in [(10, 1), (11, 2)] {
        let mut tracker = Tracker::default();
        tracker.observe(&observed(Some(healthy_view())), NOW);
        let mut observation = restarted_with_short_log();
        observation.cluster.automatic = false;
        observation.report_of(1).last.index = Index(10);
        observation.report_of(1).log_unconfirmed = true;
        observation.report_of(2).last.index = Index(standby_has);
        tracker.observe(&observation, NOW);
        let plan = plan(&observation, &mut tracker, NOW);
        let (next, _) = plan.view_to_record().expect("a view");
        assert_eq!(next.primary, id(leads), "{plan}");
    }
}

#[test]
fn node_that_predates_run_ids_confirms_a_view_that_has_one() {
    let view = healthy_view().led_by("run-1");
    let mut observation = observed(Some(view));
    observation.report_of(3).view = Some(healthy_view());
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::Healthy, "{plan}");
}

#[test]
fn v11_restarted_primary_does_not_truncate_a_fenced_standby_with_a_longer_log() {
    let mut observation = restarted_with_short_log();
    observation.annotate(standby_api::names::ANNOTATION_FENCE, "db-2");
    observation.report_of(1).last.index = Index(10);
    observation.report_of(1).log_unconfirmed = true;
    assert!(planned(&observation).view_to_record().is_some());
    observation.report_of(2).last.index = Index(11);
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::FailoverBlocked, "{plan}");
    assert!(
        plan.options
            .iter()
            .any(|one| one.action.as_str() == "unfence")
    );
    observation.lose(2);
    assert_eq!(planned(&observation).phase, Phase::FailoverBlocked);
}

#[test]
fn v11_commit_index_of_a_replica_reveals_a_rollback() {
    let mut observation = restarted_with_short_log();
    observation.lose(2);
    let plan = planned(&observation);
    assert_eq!(plan.view_to_record(), None, "{plan}");
    assert!(plan.why.contains("its volume was rolled back"), "{plan}");
}

#[test]
fn v11_switchover_does_not_promote_a_standby_that_restarted_with_a_shorter_log() {
    let mut observation = observed(Some(healthy_view()));
    let report = observation.report_of(1);
    (report.role, report.drained, report.last.index) = (NodeRole::SteppedDown, true, Index(12));
    observation.report_of(2).log_unconfirmed = true;
    let plan = planned(&observation);
    assert_eq!(plan.view_to_record().expect("a view").0.primary, id(1));
}

#[test]
fn v11_unpromotable_primary_does_not_step_down_on_request() {
    let mut observation = observed(Some(healthy_view()));
    observation.report_of(3).commit = Index(99);
    observation.annotate(names::ANNOTATION_SWITCHOVER, "any@2");
    assert_eq!(planned(&observation).phase, Phase::Healthy);
}

#[test]
fn v11_commit_index_from_a_discarded_history_is_ignored() {
    let mut observation = observed(Some(healthy_view()));
    let report = observation.report_of(3);
    (report.commit, report.last.epoch.0) = (Index(99), 1);
    assert!(planned(&observation).candidates[1].promotable);
}

#[test]
fn v11_wait_for_the_other_copy_starts_when_it_becomes_unreachable() {
    let mut observation = restarted_with_short_log();
    observation.report_of(1).last.index = Index(10);
    observation.report_of(1).log_unconfirmed = true;
    observation.report_of(2).last.index = Index(11);
    observation.pvc_of(2).deleting = true;
    let mut tracker = Tracker::default();
    tracker.observe(&observation, NOW);
    assert_eq!(
        plan(&observation, &mut tracker, NOW).phase,
        Phase::FailingOver
    );
    // Suppose that the write of that view failed, and db-2 is lost afterward.
    let later = NOW.plus(Micros::from_millis(90_000));
    observation.lose(2);
    tracker.observe(&observation, later);
    assert_eq!(
        plan(&observation, &mut tracker, later).phase,
        Phase::Starting
    );
}

#[test]
fn v11_log_confirmed_by_a_deposed_primary_does_not_lead_immediately() {
    let view = healthy_view().promote(id(2));
    let mut observation = observed(Some(view.with_synchronous([id(3)].into())));
    observation.lose(2);
    observation.node_of(2).report = None;
    observation.pod_of(2).finished = true;
    observation.pod_of(2).container.exited = true;
    assert_eq!(planned(&observation).phase, Phase::FailingOver);
    for serial in [1, 3] {
        observation.report_of(serial).last.epoch = healthy_view().epoch;
    }
    let plan = planned(&observation);
    assert_eq!(plan.phase, Phase::Starting, "{plan}");
}

#[test]
fn v11_pause_does_not_consume_the_wait_for_a_longer_log() {
    let mut observation = restarted_with_short_log();
    observation.report_of(1).last.index = Index(10);
    observation.report_of(1).log_unconfirmed = true;
    observation.lose(2);
    let mut tracker = Tracker::default();
    for (paused, after_ms) in [("true", 0), ("false", 600_000)] {
        let now = NOW.plus(Micros::from_millis(after_ms));
        observation.annotate(names::ANNOTATION_PAUSED, paused);
        tracker.observe(&observation, now);
        assert_eq!(plan(&observation, &mut tracker, now).phase, Phase::Starting);
    }
}

/// Whether a new operator, with the status of an earlier one, promotes the rolled-back primary once
/// it has waited in vain for the other nodes.
fn promotes_with_status(uid: &str, edit: impl Fn(&mut Observation, &mut CommittedStatus)) -> bool {
    let healthy = observed(Some(healthy_view()));
    let mut earlier = Tracker::default();
    earlier.observe(&healthy, NOW);
    let mut committed = earlier.committed_status(&healthy, "uid").expect("an index");
    let mut observation = restarted_with_short_log();
    observation.report_of(1).log_unconfirmed = true;
    observation.lose(2);
    observation.lose(3);
    edit(&mut observation, &mut committed);
    let status = StandbyClusterStatus {
        committed: Some(committed),
        ..Default::default()
    };
    let mut tracker = Tracker::default();
    tracker.restore_committed(&status, uid);
    (0..5).any(|minutes| {
        let now = NOW.plus(Micros::from_millis(minutes * 60_000));
        observation.report_of(1).at = now;
        tracker.observe(&observation, now);
        plan(&observation, &mut tracker, now)
            .view_to_record()
            .is_some()
    })
}

#[test]
fn v11_commit_index_of_the_status_blocks_only_a_rolled_back_log_of_the_same_history() {
    assert!(!promotes_with_status("uid", |_, _| {}));
    assert!(promotes_with_status("uid", |_, stored| stored.index = 5));
    assert!(promotes_with_status("restored or adopted", |_, _| {}));
    assert!(promotes_with_status("uid", |_, stored| stored
        .cluster_id
        .push('2')));
    // An approved loss begins a later epoch, in which the log may be shorter.
    assert!(promotes_with_status("uid", |observation, stored| {
        stored.epoch = i64::try_from(observation.report_of(1).last.epoch.0).unwrap() - 1;
    }));
}
