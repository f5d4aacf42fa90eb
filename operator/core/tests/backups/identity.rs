//! Pods that may have missed their workload identity.

use serde_json::{Value, json};
use standby_operator_core::model::{ArchiveReport, Catalog};
use standby_operator_core::resources::backup::Task;

use super::restore::new_cluster_with;
use super::{World, store};
use crate::support::healthy_view;

fn store_with_identity() -> Value {
    json!({"url": "s3://backups/standby/", "workloadIdentity": {}})
}

/// The seconds within an hour at which the pod is deleted, if `fail` is applied to each new one.
fn deletions(world: &mut World, task: Task, fail: impl Fn(&mut World)) -> Vec<u32> {
    let mut deleted_at = Vec::new();
    world.pass();
    for seconds in (5..=3_600).step_by(5) {
        let existed = world.has_pod(task);
        if existed {
            fail(world);
        }
        world.pass_after(5);
        if existed && !world.has_pod(task) {
            deleted_at.push(seconds);
        }
    }
    deleted_at
}

fn archiver_deletions(store: &Value, reason: &str, catalog: Option<&Catalog>) -> Vec<u32> {
    let mut world = World::new(json!({"backup": {"store": store}}), Some(healthy_view()));
    deletions(&mut world, Task::Archive, |world| {
        world.report = Some(ArchiveReport {
            failure: Some((reason.to_owned(), "no".to_owned())),
            catalog: catalog.cloned(),
            ..ArchiveReport::default()
        });
    })
}

#[test]
fn an_archiver_that_never_reached_its_store_is_recreated_with_a_backoff() {
    for reason in ["AccessDenied", "StoreUnreachable"] {
        let deleted_at = archiver_deletions(&store_with_identity(), reason, None);
        assert_eq!(deleted_at[..4], [30, 70, 150, 310], "{reason}");
        let waits = deleted_at.windows(2).map(|pair| pair[1] - pair[0]);
        assert_eq!(waits.max(), Some(605), "{reason}");
    }
}

#[test]
fn other_archivers_are_kept() {
    let identity = store_with_identity();
    let listed = Catalog::default();
    assert!(archiver_deletions(&store(), "AccessDenied", None).is_empty());
    assert!(archiver_deletions(&identity, "BucketNotFound", None).is_empty());
    assert!(archiver_deletions(&identity, "StoreUnreachable", Some(&listed)).is_empty());
}

#[test]
fn a_denied_restore_is_recreated_but_not_while_an_attempt_runs() {
    for is_running in [false, true] {
        let spec = json!({"bootstrap": {"restore": {"store": store_with_identity()}}});
        let deleted_at = deletions(&mut new_cluster_with(spec), Task::Restore, |world| {
            world.exit(
                Task::Restore,
                1,
                &json!({"reason": "AccessDenied", "message": "no"}),
            );
            world.pod(Task::Restore).running = is_running;
        });
        assert_eq!(deleted_at.first(), (!is_running).then_some(&30));
    }
}
