//! When verifications run, and what becomes of their results.

use jiff::SignedDuration;
use serde_json::json;
use standby_api::OrderOutcome;
use standby_api::backup::ANNOTATION_VERIFY_BACKUP;
use standby_api::reasons::EventReason;
use standby_operator_core::resources::backup::Task;

use super::World;

const DAY_SECONDS: u32 = 86_400;

fn finish(world: &mut World, code: i32, message: &str) {
    let result = json!({"reason": "Any", "message": message});
    world.exit(Task::Verify, code, &result);
    world.pass_after(5);
}

#[test]
fn first_base_backup_is_verified_at_once_and_then_on_schedule() {
    let mut world = World::archiving(true);
    finish(&mut world, 0, "equal");
    assert_eq!(world.events(), [EventReason::BackupVerified]);
    assert!(world.has_pod(Task::Verify), "the result is not stored yet");
    world.change_leader();
    world.pass();
    assert_eq!(world.events(), []);
    world.pass_after(4 * DAY_SECONDS);
    assert!(!world.has_pod(Task::Verify));
    let backup = world.status.backup.clone().unwrap();
    assert!(backup.last_verified.is_some() && backup.verification_due_since.is_none());
    world.pass_after(DAY_SECONDS);
    assert!(world.has_pod(Task::Verify), "it is Sunday");
}

#[test]
fn failed_verification_fails_the_condition_and_is_repeated_after_an_hour() {
    let mut world = World::archiving(true);
    finish(&mut world, 1, "the digests differ");
    let failed = "False VerificationFailed: the digests differ";
    world.assert_condition("BackedUp", failed);
    assert_eq!(world.events(), [EventReason::VerificationFailed]);
    world.pass();
    world.pass_after(3_599);
    assert!(!world.has_pod(Task::Verify));
    world.pass_after(1);
    world.pass();
    world.assert_condition("BackedUp", failed);
    finish(&mut world, 0, "equal");
    world.assert_condition("BackedUp", "True Archiving");
}

#[test]
fn verification_that_never_starts_fails_with_the_cause() {
    let mut world = World::archiving(true);
    let pod = world.pod(Task::Verify);
    (pod.running, pod.waiting_reason) = (false, "Unschedulable: no room".into());
    world.pass_after(14 * 60);
    world.assert_condition("BackedUp", "True");
    world.pass_after(60);
    assert!(world.condition("BackedUp").ends_with("no room"));
}

#[test]
fn evicted_verification_is_no_result() {
    let mut world = World::archiving(true);
    world.pod(Task::Verify).deleting = true;
    finish(&mut world, 143, "terminated");
    assert_eq!(world.status.backup.unwrap().verification, None);
}

#[test]
fn request_is_answered_only_by_a_verification_that_started_after_it() {
    let mut world = World::archiving(true);
    world.annotate(ANNOTATION_VERIFY_BACKUP, "a");
    finish(&mut world, 0, "the scheduled one");
    assert_eq!(world.status.orders[0].outcome, OrderOutcome::Accepted);
    world.pass();
    world.pass();
    finish(&mut world, 1, "the requested one");
    let row = &world.status.orders[0];
    assert_eq!(row.outcome, OrderOutcome::Refused);
    assert_eq!(row.reason, "the requested one");
}

#[test]
fn request_runs_a_verification_although_the_schedule_is_disabled() {
    let mut world = World::archiving(false);
    assert!(!world.has_pod(Task::Verify));
    world.annotate(ANNOTATION_VERIFY_BACKUP, "a");
    world.pass();
    finish(&mut world, 0, "equal");
    assert_eq!(world.status.orders[0].outcome, OrderOutcome::Done);
}

#[test]
fn verification_of_one_store_does_not_count_for_another() {
    let mut world = World::archiving(true);
    finish(&mut world, 0, "equal");
    world.pass();
    world.catalog().bases[0].name = "in another store".into();
    world.pass();
    assert!(world.has_pod(Task::Verify));
    assert_eq!(world.status.backup.unwrap().last_verified, None);
}

#[test]
fn verification_under_a_clock_that_is_ahead_does_not_stop_the_schedule() {
    let year = SignedDuration::from_hours(365 * 24);
    let mut world = World::archiving(true);
    for step in [year, -year] {
        finish(&mut world, 0, "equal");
        world.pass();
        world.moment.wall += step;
        world.pass();
    }
    finish(&mut world, 0, "equal");
    world.pass();
    world.pass_after(DAY_SECONDS);
    assert!(!world.has_pod(Task::Verify));
    world.pass_after(4 * DAY_SECONDS);
    assert!(world.has_pod(Task::Verify), "it is Sunday");
}

#[test]
fn requests_under_a_clock_that_is_behind_are_not_answered_by_earlier_work() {
    let mut world = World::archiving(true);
    finish(&mut world, 0, "equal");
    world.moment.wall -= SignedDuration::from_hours(30 * 24);
    world.annotate(ANNOTATION_VERIFY_BACKUP, "a");
    world.annotate(standby_api::backup::ANNOTATION_BACKUP, "a");
    world.pass();
    let outcomes: Vec<_> = world.status.orders.iter().map(|row| row.outcome).collect();
    assert_eq!(outcomes, [OrderOutcome::Accepted; 2]);
}
