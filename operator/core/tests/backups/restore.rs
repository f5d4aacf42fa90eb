//! The pod that restores, and the condition `Restored`.

use serde_json::{Value, json};
use standby_api::reasons::EventReason;
use standby_operator_core::model::{Exit, NodeFacts, Recorded};
use standby_operator_core::resources::backup::Task;

use super::{World, store};
use crate::support::{ObservationExt, healthy_view, observed};

fn new_cluster() -> World {
    new_cluster_with(json!({"bootstrap": {"restore": {"store": store()}}}))
}

/// Only the first PVC exists.
pub(super) fn new_cluster_with(spec: Value) -> World {
    let mut world = World::new(spec, None);
    let first = NodeFacts {
        pvc: world.observation.node_of(1).pvc.clone(),
        pvc_created_for_cluster: true,
        ..NodeFacts::default()
    };
    world.observation.nodes = [("db-1".to_owned(), first)].into();
    world
}

pub(super) fn succeed(world: &mut World) {
    let result = json!({"reason": "Restored", "message": "revision 7", "clusterId": "old"});
    world.exit(Task::Restore, 0, &result);
    world.pass();
}

#[test]
fn failed_restore_stalls_the_cluster_until_an_attempt_succeeds() {
    let mut world = new_cluster();
    world.pass();
    world.assert_condition("Restored", "False Restoring");
    assert_eq!(world.status.phase.as_deref(), Some("Restoring"));

    let failure = json!({"reason": "WrongKey", "message": "no key k1"});
    world.exit(Task::Restore, 1, &failure);
    world.pass();
    world.assert_condition("Restored", "False WrongKey: no key k1");
    world.assert_condition("Stalled", "True RestoreFailed: WrongKey: no key k1");
    world.assert_condition("Ready", "False");
    assert_eq!(world.events(), [EventReason::RestoreFailed]);
    let stalled = world.status.clone();
    world.pass_after(5);
    assert_eq!((&world.status, world.events()), (&stalled, Vec::new()));

    succeed(&mut world);
    world.assert_condition("Restored", "True Restored: revision 7");
    world.assert_condition("Stalled", "False");
}

#[test]
fn result_outlives_the_pod_and_the_restore_is_never_repeated() {
    let mut world = new_cluster();
    world.pass();
    succeed(&mut world);
    let first_pvc_only = std::mem::replace(&mut world.observation, observed(Some(healthy_view())));
    world.pass();
    assert!(world.has_pod(Task::Restore), "the epoch is not stored yet");
    world.pass();
    assert!(!world.has_pod(Task::Restore));

    // The view, every volume and the operator's memory are lost.
    world.observation = first_pvc_only;
    world.change_leader();
    world.pass();
    assert!(!world.has_pod(Task::Restore));
    world.assert_condition("Restored", "True Restored: revision 7");
    assert_eq!(world.status.restored_from.as_deref(), Some("old"));
}

#[test]
fn restore_starts_over_on_a_new_volume() {
    let mut world = new_cluster();
    world.pass();
    succeed(&mut world);
    world.observation.pvc_of(1).deleting = true;
    world.pass();
    assert!(!world.has_pod(Task::Restore), "it would hold the PVC");
    world.assert_condition("Restored", "False Restoring");
    let pvc = world.observation.pvc_of(1);
    (pvc.deleting, pvc.uid) = (false, "new".into());
    world.pass();
    assert_eq!(world.pod(Task::Restore).subject.as_deref(), Some("new"));
}

#[test]
fn no_restore_starts_while_the_view_is_unknown() {
    let mut world = new_cluster();
    world.observation.recorded = Recorded::Unknown;
    world.pass();
    assert!(!world.has_pod(Task::Restore));
}

#[test]
fn exit_without_a_result_is_described() {
    let usage = "error: unrecognized subcommand 'restore'\n\nFor more, try '--help'.\n";
    for (cause, text, message) in [
        ("OOMKilled", "", "OOMKilled, exit code 2"),
        (
            "Error",
            "{}\n{\"message\":\"no\"}\n",
            "Error, exit code 2: no",
        ),
        (
            "Error",
            usage,
            "Error, exit code 2: error: unrecognized subcommand 'restore'",
        ),
    ] {
        let exit = Exit::parse(2, cause, text);
        assert_eq!((exit.succeeded, exit.message.as_str()), (false, message));
    }
}
