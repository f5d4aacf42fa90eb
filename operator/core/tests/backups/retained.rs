//! What a new cluster makes of `spec.bootstrap` beside retained PVCs or archives, also those of 0.10.0.

use serde_json::{Value, json};
use standby_core::ClusterId;
use standby_operator_core::resources::backup::Task;
use standby_operator_core::resources::origin::OriginRecord;

use super::on_create::listing;
use super::{World, store};
use crate::support::{ObservationExt, healthy_view, observed};

/// What 0.10.0 has stored on a PVC for `restore_to(7)`.
const RELEASED_HASH: &str = "c745a282ba539666";
/// The annotation `standby.dev/origin`, version 1, of a cluster that began with `restore_to(7)`.
const RECORD_1: &str = include_str!("origin-1.json");

fn restore_to(revision: u64) -> Value {
    json!({"bootstrap": {"restore": {"store": store(), "target": {"revision": revision}}}})
}

/// A new cluster whose nodes have reported the data on the retained PVCs.
fn over_volumes(spec: Value, hash: Option<&str>, record: Option<&str>) -> World {
    let mut world = World::new(spec, None);
    for serial in 1..=3 {
        world.observation.node_of(serial).pvc_created_for_cluster = false;
        world.observation.report_of(serial).view = Some(healthy_view());
        let pvc = world.observation.pvc_of(serial);
        pvc.cluster_id = Some(ClusterId("old".into()));
        pvc.bootstrap = hash.map(String::from);
        pvc.record = record.map(|text| OriginRecord {
            pvc_uid: pvc.uid.clone(),
            ..serde_json::from_str(text).expect("a result")
        });
    }
    world.pass();
    world
}

fn commands(world: &World) -> Vec<&str> {
    let commands = world
        .status
        .options
        .iter()
        .flat_map(|option| &option.command);
    commands
        .map(|command| command.split_once("start-from=").expect("a choice").1)
        .collect()
}

#[test]
fn volumes_that_began_with_the_same_request_are_adopted() {
    let mut other_credentials = restore_to(7);
    other_credentials["bootstrap"]["restore"]["store"]["credentialsSecret"]["name"] = json!("new");
    let mut copied_bucket = restore_to(7);
    copied_bucket["bootstrap"]["restore"]["store"]["url"] = json!("s3://copy");
    for (spec, hash, record) in [
        (restore_to(7), Some(RELEASED_HASH), None),
        (other_credentials, Some(RELEASED_HASH), None),
        (json!({}), Some(RELEASED_HASH), None),
        (restore_to(7), None, Some(RECORD_1)),
        (copied_bucket, None, Some(RECORD_1)),
    ] {
        let world = over_volumes(spec.clone(), hash, record);
        assert!(world.records_a_view(), "{spec}: {:?}", world.status.why);
        assert_eq!(world.events(), []);
    }
}

#[test]
fn the_record_of_a_started_cluster_has_its_released_form() {
    let mut world = World::new(restore_to(7), Some(healthy_view()));
    world.pass();
    let plan = world.observation.first_plan(world.moment.now);
    assert_eq!(
        json!(plan.start.record),
        serde_json::from_str::<Value>(RECORD_1).unwrap()
    );
}

#[test]
fn volumes_of_another_request_are_replaced_only_once_its_source_was_read() {
    for hash in [None, Some(RELEASED_HASH)] {
        let mut world = over_volumes(restore_to(8), hash, None);
        assert!(world.arguments(Task::SourceSurvey).contains("--revision=8"));
        world.exit(Task::SourceSurvey, 1, &json!({"reason": "AccessDenied"}));
        world.pass();
        world.assert_condition("Stalled", "True StartBlocked");
        assert_eq!(commands(&world), ["'volumes@c0ffee'"]);

        let source =
            json!({"reason": "Surveyed", "source": "a", "lastWriteMs": 1_796_117_400_000_u64});
        world.exit(Task::SourceSurvey, 0, &source);
        world.pass();
        assert_eq!(commands(&world), ["'volumes@c0ffee'", "'bootstrap@c0ffee'"]);
        let cost = &world.status.options[1].cost;
        assert!(
            cost.contains("last write 2026-12-01T09:30:00Z") && cost.contains("DELETE"),
            "{cost}"
        );
        assert!(!world.records_a_view());
    }
}

#[test]
fn a_choice_for_another_resource_is_void() {
    let mut world = over_volumes(restore_to(8), None, None);
    world.annotate("standby.dev/start-from", "volumes@earlier");
    world.pass();
    assert!(!world.records_a_view());
    assert_eq!(
        world.status.orders[0].outcome,
        standby_api::OrderOutcome::Void
    );
}

fn with_backups(mut spec: Value) -> Value {
    spec["backup"] = json!({"store": store()});
    spec
}

#[test]
fn a_request_is_repeated_only_with_a_new_annotation() {
    let record: Value = serde_json::from_str(RECORD_1).unwrap();
    for (annotation, argument) in [
        (None, "--source-cluster-id=old"),
        (Some("now"), "--revision=7"),
    ] {
        let mut world = listing(with_backups(restore_to(7)));
        annotation.inspect(|text| world.annotate("standby.dev/restore-request", text));
        world.find(&json!([{"id": "old", "origin": record["origin"]}]));
        let arguments = world.arguments(Task::Restore);
        assert!(arguments.contains(argument), "{arguments}");
        assert_eq!(world.status.orders, []);
    }
}

#[test]
fn an_archive_of_0_10_0_may_have_begun_with_the_request_only_if_it_was_restored() {
    for was_restored in [false, true] {
        let mut world = listing(with_backups(restore_to(7)));
        world.find(&json!([{"id": "old", "wasRestored": was_restored}]));
        assert_eq!(world.has_pod(Task::Restore), !was_restored);
    }
}

#[test]
fn a_request_for_the_latest_backup_adopts_volumes_that_have_it() {
    let spec = with_backups(json!({"bootstrap": {"restore": {"store": store()}}}));
    let last = observed(None).report_of(1).last;
    for (index, is_adopted) in [(last.index.0, true), (last.index.0 + 1, false)] {
        let mut world = over_volumes(spec.clone(), None, None);
        world.find(&json!([{"id": "old", "end": {"history": 0, "index": index, "tip": 1}}]));
        assert_eq!(world.records_a_view(), is_adopted, "{:?}", world.status.why);
        assert_eq!(commands(&world).len(), if is_adopted { 0 } else { 2 });
    }
}
