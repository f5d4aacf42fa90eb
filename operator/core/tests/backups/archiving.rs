//! The archiver's pod and configuration, `BackedUp`, and requests for a base backup.

use serde_json::json;
use standby_api::backup::ANNOTATION_BACKUP;
use standby_api::names::ANNOTATION_PAUSED;
use standby_api::reasons::EventReason;
use standby_api::{HealthyPodSpec, OrderOutcome, StandbyClusterStatus};
use standby_core::Index;
use standby_operator_core::backup::TaskAction;
use standby_operator_core::model::{ArchiveReport, ArchivedBase, ArchivedRange};
use standby_operator_core::resources::backup::Task;
use standby_operator_core::status::differs;

use super::{World, time};
use crate::support::{ObservationExt, healthy_view};

#[test]
fn cluster_without_backups_gets_nothing_and_refuses_a_request() {
    let mut world = World::new(json!({}), Some(healthy_view()));
    world.annotate(ANNOTATION_BACKUP, "1");
    world.pass();
    assert_eq!(
        world.plan,
        standby_operator_core::backup::BackupPlan::default()
    );
    assert_eq!(world.condition("BackedUp"), "");
    assert_eq!(world.status.orders[0].outcome, OrderOutcome::Refused);
}

#[test]
fn working_archiver_is_fed_by_the_primary_and_its_progress_causes_no_status_write() {
    let mut world = World::archiving(false);
    world.assert_condition("BackedUp", "True Archiving");
    let events = [EventReason::BackupCompleted, EventReason::Archiving];
    assert_eq!(world.events(), events);
    let config = world.plan.config.clone().unwrap();
    assert_eq!(config.sources[0], ("db-1".into(), "10.0.0.1".into()));
    assert_eq!(config.base_due, Some(time("2026-12-01T02:00:00Z")));

    let before = world.status.clone();
    world.catalog().ranges[0].until = world.moment.wall;
    for serial in 1..=3 {
        let report = world.observation.report_of(serial);
        (report.last.index, report.durable, report.commit) = (Index(20), Index(20), Index(20));
    }
    world.pass_after(5);
    let own_part = |status: &StandbyClusterStatus| {
        let mut part = StandbyClusterStatus::default();
        part.backup.clone_from(&status.backup);
        part.conditions.clone_from(&status.conditions);
        part
    };
    assert_ne!(before.backup, world.status.backup);
    let before = own_part(&before);
    let after = own_part(&world.status);
    assert!(!differs(&before, &after), "{before:#?}\n{after:#?}");
    assert!(world.plan.actions.is_empty() && world.events().is_empty());
}

#[test]
fn silent_archiver_counts_as_failing_but_a_new_leader_does_not_make_it_so() {
    let mut world = World::archiving(false);
    (world.report, world.facts.report) = (None, None);
    world.change_leader();
    world.pass_after(1);
    world.pass_after(29);
    world.assert_condition("BackedUp", "True Archiving");
    world.pass_after(1);
    world.assert_condition("BackedUp", "False ArchiverUnavailable");
    assert_eq!(world.events(), [EventReason::BackupFailing]);
    world.assert_condition("Ready", "True");
    assert_eq!(world.status.backup.unwrap().bases.len(), 1);
}

#[test]
fn archiver_that_reports_no_error_but_falls_behind_counts_as_failing() {
    let mut world = World::archiving(false);
    for second in 1..=200 {
        world.observation.report_of(1).commit = Index(10 + second * 100);
        world.catalog().archived = Index(10 + second * 10);
        world.pass_after(1);
    }
    world.assert_condition("BackedUp", "False ArchiveLagging");
    let lag_ms = world.status.backup.as_ref().unwrap().lag_ms.unwrap();
    assert!((179_000..200_000).contains(&lag_ms), "{lag_ms}");
    world.catalog().archived = Index(20_010);
    world.pass_after(1);
    world.assert_condition("BackedUp", "True Archiving");
}

#[test]
fn reported_failure_is_the_reason() {
    for (reported, reason) in [
        ("AccessDenied", "AccessDenied"),
        ("FromTheFuture", "Failed"),
    ] {
        let mut world = World::archiving(false);
        world.report.as_mut().unwrap().failure = Some((reported.into(), "no".into()));
        world.pass();
        assert_eq!(world.condition("BackedUp"), format!("False {reason}: no"));
    }
}

#[test]
fn gap_is_reported_once_and_a_new_history_is_none() {
    for (history, events) in [(0, &[EventReason::ArchiveGap][..]), (7, &[])] {
        let mut world = World::archiving(false);
        world.catalog().ranges.push(ArchivedRange {
            history,
            from: time("2026-12-01T09:00:00Z"),
            until: time("2026-12-01T09:00:10Z"),
        });
        world.pass();
        assert_eq!(world.events(), events);
        world.pass();
        assert_eq!(world.events(), []);
    }
}

impl World {
    /// Completes a base backup that the log has not reached. It begins a range if the cluster
    /// `has_changed` since the last one ended.
    fn complete_base(&mut self, has_changed: bool) {
        self.pass_after(1);
        let time = self.moment.wall;
        let catalog = self.catalog();
        catalog.bases.push(ArchivedBase {
            name: time.to_string(),
            time,
            ..ArchivedBase::default()
        });
        if has_changed {
            catalog.ranges.push(ArchivedRange {
                from: time,
                ..ArchivedRange::default()
            });
        }
        catalog.ranges.last_mut().expect("a range").until = time;
        self.pass();
    }

    /// Extends the newest range to the present.
    fn upload_log(&mut self) {
        self.pass_after(1);
        self.catalog().ranges.last_mut().expect("a range").until = self.moment.wall;
        self.pass();
    }

    /// What `standby_operator_backup_gaps` reports.
    fn gaps(&self) -> usize {
        self.status.backup.as_ref().expect("a status").gaps()
    }
}

#[test]
fn base_backups_that_are_ahead_of_the_log_are_no_gap() {
    let mut world = World::archiving(false);
    world.upload_log();
    for has_changed in [true, false, true] {
        world.complete_base(has_changed);
        assert_eq!(world.events(), [EventReason::BackupCompleted]);
        assert_eq!(world.gaps(), 0);
        world.change_leader();
    }
    world.catalog().ranges.truncate(1);
    world.upload_log();
    assert_eq!((world.events(), world.gaps()), (vec![], 0));
}

#[test]
fn gap_is_reported_once_the_log_continues_after_it_and_stays_through_later_base_backups() {
    let mut world = World::archiving(false);
    world.complete_base(true);
    world.upload_log();
    assert_eq!(world.events(), [EventReason::ArchiveGap]);
    for has_changed in [false, true] {
        world.change_leader();
        world.complete_base(has_changed);
        assert_eq!(world.events(), [EventReason::BackupCompleted]);
        assert_eq!(world.gaps(), 1);
    }
}

#[test]
fn request_is_done_only_by_a_later_base_backup_and_survives_the_leader() {
    let mut world = World::archiving(false);
    // The value is not taken for a time.
    world.annotate(ANNOTATION_BACKUP, "2001-01-01T00:00:00Z");
    let due = time("2026-12-01T09:30:01Z");
    for _ in 0..2 {
        world.pass();
        assert_eq!(world.plan.config.as_ref().unwrap().base_due, Some(due));
        assert_eq!(world.status.orders[0].outcome, OrderOutcome::Accepted);
        assert!(
            world
                .status
                .backup
                .as_ref()
                .unwrap()
                .base_due_since
                .is_some()
        );
        world.change_leader();
        world.pass_after(10);
    }
    world.catalog().base_covers = due;
    world.pass();
    assert_eq!(world.status.orders[0].outcome, OrderOutcome::Done);
    world.pass_after(10);
    assert!(world.plan.config.unwrap().base_due < Some(due));
    assert_eq!(world.status.orders.len(), 1);
    assert_eq!(world.status.backup.unwrap().base_due_since, None);
}

#[test]
fn archiver_is_replaced_when_the_spec_changes_unless_the_cluster_is_paused() {
    let mut world = World::archiving(false);
    world.resource.spec.backup.as_mut().unwrap().retention = "30d".into();
    world.annotate(ANNOTATION_PAUSED, "true");
    world.pass();
    assert!(world.has_pod(Task::Archive));
    world.annotate(ANNOTATION_PAUSED, "false");
    world.pass();
    assert!(!world.has_pod(Task::Archive));
    world.pass();
    assert!(world.has_pod(Task::Archive));
    world.resource.spec.backup = None;
    world.pass();
    assert!(!world.has_pod(Task::Archive) && world.status.backup.is_none());
}

#[test]
fn archiver_is_forced_off_a_lost_host_once_it_is_silent() {
    let mut world = World::archiving(false);
    world.pod(Task::Archive).host_down = true;
    world.pass();
    assert_eq!(world.plan.actions, []);
    world.report = None;
    world.pass_after(11);
    let actions = &world.plan.actions[..];
    assert!(matches!(actions, [TaskAction::Delete { force: true, .. }]));
}

#[test]
fn hibernated_cluster_runs_no_archiver_and_still_lists_its_backups() {
    let mut world = World::archiving(false);
    world.observation.cluster.hibernated = true;
    world.observation.nodes.clear();
    world.pass();
    world.assert_condition("BackedUp", "False Suspending");
    world.pass();
    world.pass();
    assert!(!world.has_pod(Task::Archive));
    world.assert_condition("BackedUp", "Unknown Suspended");
    assert_eq!(world.status.backup.unwrap().bases.len(), 1);
}

#[test]
fn damage_is_reported_once_although_a_new_base_backup_has_replaced_it() {
    let mut world = World::archiving(false);
    world.report.as_mut().unwrap().damage = Some("part 3 is missing".into());
    world.pass();
    assert_eq!(world.events(), [EventReason::ArchiveDamaged]);
    world.pass_after(5);
    assert_eq!(world.events(), []);
    world.assert_condition("BackedUp", "True Archiving");
    assert!(world.condition("BackedUp").ends_with("part 3 is missing"));
}

#[test]
fn the_archiver_runs_the_last_healthy_image() {
    let mut world = World::archiving(false);
    let newest = world.pod(Task::Archive).built_from.clone();
    let mut healthy = HealthyPodSpec::default();
    (healthy.image, healthy.spec) = ("node:0".into(), json!({}));
    let status = world.resource.status.as_mut().expect("a status");
    status.rollout.get_or_insert_default().last_healthy = vec![healthy];
    world.change_leader();
    world.pass();
    world.pass();
    assert_ne!(world.pod(Task::Archive).built_from, newest);
    world.resource.spec.image = Some("wrong".into());
    world.pass();
    assert_eq!(world.plan.actions, []);
}

#[test]
fn a_report_starts_a_pass_unless_it_shows_only_progress() {
    let report = |bytes: Option<u64>, reason: &str, message: &str| ArchiveReport {
        running_base_bytes: bytes,
        failure: Some((reason.into(), message.into())),
        ..ArchiveReport::default()
    };
    let before = report(Some(1), "StoreUnreachable", "after 1 s");
    assert!(!report(Some(2), "StoreUnreachable", "after 2 s").differs_significantly(&before));
    assert!(report(None, "StoreUnreachable", "after 1 s").differs_significantly(&before));
    assert!(report(Some(1), "AccessDenied", "after 1 s").differs_significantly(&before));
}
