//! The survey of a new cluster's store: it starts empty only if that was listed and has no archive.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};
use standby_api::names::ANNOTATION_FENCE;
use standby_api::reasons::EventReason;
use standby_core::Position;
use standby_operator_core::backup::TaskAction;
use standby_operator_core::limits::LATE_SECRET_MS;
use standby_operator_core::model::{Action, ArchivedRange, Recorded, TaskPod};
use standby_operator_core::resources::backup::Task;

use super::restore::{new_cluster_with, succeed};
use super::{World, resource, store};
use crate::support::{ObservationExt, healthy_view, observed};

const LOCATION: &str = "s3://backups/standby/shop/db";

fn spec() -> Value {
    json!({"backup": {"store": store()}})
}

/// The survey is listing the store.
pub(super) fn listing(spec: Value) -> World {
    let mut world = new_cluster_with(spec);
    world.pass();
    assert!(world.arguments(Task::Survey).starts_with("survey "));
    assert!(!world.starts_a_node());
    world
}

impl World {
    pub(super) fn find(&mut self, archives: &Value) {
        let result = json!({"reason": "Surveyed", "survey": {"archives": archives}});
        self.exit(Task::Survey, 0, &result);
        self.pod(Task::Survey).finished = true;
        self.pass();
    }

    fn edit(&mut self, spec: Value) {
        self.resource.spec = resource(spec).spec;
    }

    /// The arguments of the pod that the last pass created.
    pub(super) fn arguments(&self, wanted: Task) -> String {
        let created = self.plan.actions.iter().find_map(|action| match action {
            TaskAction::Create(task, objects) if *task == wanted => objects.pod.spec.clone(),
            _ => None,
        });
        let arguments = created.and_then(|spec| spec.containers[0].args.clone());
        arguments.unwrap_or_default().join(" ")
    }

    fn starts_a_node(&self) -> bool {
        let plan = self.observation.first_plan(self.moment.now);
        let mut actions = plan.actions.iter();
        actions.any(|planned| matches!(planned.action, Action::CreatePod { .. }))
    }

    /// Every node runs on an empty volume.
    fn start_empty_nodes(&mut self) {
        self.observation.nodes = observed(None).nodes;
        for serial in 1..=3 {
            let report = self.observation.report_of(serial);
            report.last = Position::START;
        }
    }

    pub(super) fn records_a_view(&self) -> bool {
        let plan = self.observation.first_plan(self.moment.now);
        plan.view_to_record().is_some()
    }

    fn start(&mut self) {
        self.observation = observed(Some(healthy_view()));
        self.pass();
        self.pass();
        assert!(!self.has_pod(Task::Restore) && !self.has_pod(Task::Survey));
    }
}

#[test]
fn pruned_cluster_is_restored_and_its_archiver_names_the_source() {
    let mut world = listing(spec());
    world.find(&json!([{"id": "old"}]));
    let arguments = world.arguments(Task::Restore);
    assert!(
        arguments.contains("--source-cluster-id=old --unless-in-use"),
        "{arguments}"
    );
    assert!(!world.starts_a_node());
    succeed(&mut world);
    assert!(world.starts_a_node());
    world.start();
    world.assert_condition("Restored", "True Restored: revision 7");
    assert!(world.condition("Restored").ends_with(LOCATION));

    // The next restore needs the source's ID to choose this cluster's archive.
    world.edit(json!({"backup": {"store": store(), "onCreate": "Empty"}}));
    world.pass();
    assert_eq!(world.status.restored_from.as_deref(), Some("old"));
    assert_eq!(world.plan.actions, []);
}

#[test]
fn cluster_starts_empty_if_the_store_has_no_archive() {
    let mut world = listing(spec());
    world.find(&json!([]));
    assert_eq!(world.events(), [EventReason::NoArchive]);
    world.change_leader();
    world.pass();
    assert!(world.starts_a_node() && !world.has_pod(Task::Restore));

    world.start_empty_nodes();
    world.observation.annotate(ANNOTATION_FENCE, "db-1");
    assert!(world.records_a_view());
    world.start();
    world.assert_condition("Restored", "False NoArchive");
    assert!(world.condition("Restored").ends_with(LOCATION));
    world.assert_condition("Stalled", "False");

    // The view is lost, and the volumes are wiped.
    world.observation.recorded = Recorded::Absent;
    world.start_empty_nodes();
    assert!(!world.records_a_view());
}

#[test]
fn no_failure_starts_the_cluster_empty() {
    for (code, reason) in [
        (1, "AccessDenied"),
        (1, "ArchiveNotFound"),
        (0, "Surveyed"),
        (137, ""),
    ] {
        let mut world = listing(spec());
        world.exit(Task::Survey, code, &json!({"reason": reason}));
        world.pass();
        assert!(!world.starts_a_node(), "{reason}");
        world.assert_condition("Stalled", "True RestoreFailed");
        world.start_empty_nodes();
        assert!(!world.records_a_view(), "{reason}");
    }
}

#[test]
fn an_archive_that_cannot_be_restored_is_neither_skipped_nor_offered() {
    let mut world = listing(spec());
    world.find(&json!([{"id": "old", "problem": "no key k1"}]));
    world.assert_condition(
        "Stalled",
        "True StartBlocked: the archive old cannot be restored: no key k1",
    );
    let commands = world
        .status
        .options
        .iter()
        .flat_map(|option| &option.command);
    assert!(
        commands
            .map(|command| command.ends_with("='empty@c0ffee'"))
            .eq([true])
    );
    world.annotate("standby.dev/start-from", "archive/old@c0ffee");
    world.pass();
    assert!(!world.has_pod(Task::Restore) && !world.starts_a_node());
}

#[test]
fn empty_listing_counts_only_for_its_location() {
    let changes: [fn(&mut World); 2] = [
        |world| world.resource.spec.backup.as_mut().unwrap().store.url = "s3://right".into(),
        |world| {
            let store = &mut world.resource.spec.backup.as_mut().unwrap().store;
            store.endpoint = Some("https://right.example.org".into());
        },
    ];
    for change in changes {
        let mut world = listing(spec());
        world.find(&json!([]));
        change(&mut world);
        for _ in 0..2 {
            world.pass();
            assert!(!world.starts_a_node());
            assert_eq!(world.status.restore_fallback, None);
        }
        assert!(world.arguments(Task::Survey).contains("right"));
    }
}

#[test]
fn survey_waits_for_the_last_uploads_of_the_deleted_cluster() {
    let mut world = new_cluster_with(spec());
    let terminating = TaskPod {
        deleting: true,
        ..TaskPod::default()
    };
    world.facts.pods.insert(Task::Archive, terminating);
    world.pass();
    assert!(!world.has_pod(Task::Survey));
    world.assert_condition("Restored", "False Restoring: waiting for pod db-backup");
    world.facts.pods.clear();
    world.pass();
    assert!(world.has_pod(Task::Survey));
}

#[test]
fn field_changes_nothing_in_a_running_cluster_and_removing_it_stops_a_restore() {
    let mut world = World::archiving(false);
    world.edit(spec());
    world.pass();
    assert!(!world.has_pod(Task::Survey));
    assert_eq!(
        (world.condition("Restored"), world.events()),
        (String::new(), Vec::new())
    );

    let mut world = listing(spec());
    world.find(&json!([{"id": "old"}]));
    world.edit(json!({"backup": {"store": store(), "onCreate": "Empty"}}));
    world.pass();
    assert!(!world.has_pod(Task::Restore));
}

#[test]
fn the_status_lists_as_many_ranges_of_predecessors_as_its_schema_allows() {
    let mut world = World::archiving(false);
    let range = |number| (format!("id-{number}"), ArchivedRange::default());
    world.catalog().predecessors = (0..32).map(range).collect();
    world.pass();
    let listed = &world.status.backup.as_ref().unwrap().predecessors;
    assert_eq!((listed.len(), &*listed[0].cluster_id), (20, "id-0"));
}

#[test]
fn pruned_cluster_that_started_empty_warns_of_the_earlier_archive() {
    let mut world = World::archiving(false);
    assert_eq!(world.condition("EarlierArchive"), "");
    world.report.as_mut().unwrap().unrelated = vec!["old".into()];
    world.pass();
    let warning = world.condition("EarlierArchive");
    assert!(warning.starts_with(&format!("True ArchiveIgnored: {LOCATION} ")));
    assert!(warning.contains("--from db --cluster-id old"), "{warning}");
    assert_eq!(world.events(), [EventReason::EarlierArchive]);

    let mut report = world.report.take().unwrap();
    world.change_leader();
    world.pass_after(20);
    assert_eq!(world.condition("EarlierArchive"), warning);
    report.unrelated.clear();
    world.report = Some(report);
    world.pass();
    assert_eq!(world.condition("EarlierArchive"), "");
}

#[test]
fn a_new_cluster_waits_for_the_stores_secret_but_not_for_other_failures() {
    let failing = |message: &str| {
        let mut world = listing(spec());
        world.resource.metadata.creation_timestamp = Some(Time(world.observation.wall));
        let result = json!({"reason": "InvalidConfiguration", "message": message});
        world.exit(Task::Survey, 1, &result);
        world.pass();
        world
    };
    failing("--url: no such scheme").assert_condition("Stalled", "True RestoreFailed");
    let mut world = failing("the credentials lack AWS_ACCESS_KEY_ID; they have []. Give it");
    world.assert_condition("Stalled", "False Progressing");
    world.assert_condition("Reconciling", "True RestoreFailed");
    world.observation.wall += Duration::from_millis(LATE_SECRET_MS);
    world.pass();
    world.assert_condition("Stalled", "True RestoreFailed");
    assert!(world.condition("Stalled").contains("(Secret s3)"));
}
