//! `backup.onCreate`: a new cluster starts empty only if its store was listed and has no archive.

use serde_json::{Value, json};
use standby_api::backup::RestoreFallback;
use standby_api::names::ANNOTATION_FENCE;
use standby_api::reasons::EventReason;
use standby_core::Position;
use standby_operator_core::backup::TaskAction;
use standby_operator_core::model::{Action, ArchivedRange, NodeFacts, Recorded, TaskPod};
use standby_operator_core::resources::backup::Task;

use super::restore::{new_cluster_with, succeed};
use super::{World, resource, store};
use crate::support::{ObservationExt, healthy_view, observed};

const LOCATION: &str = "s3://backups/standby/shop/db";

fn spec() -> Value {
    json!({"backup": {"store": store()}})
}

/// The restore pod is listing the store.
fn listing(spec: Value) -> World {
    let mut world = new_cluster_with(spec);
    world.pass();
    assert!(world.restore_arguments().contains("--if-present"));
    world
}

impl World {
    fn find_no_archive(&mut self) {
        self.exit(Task::Restore, 0, &json!({"reason": "NoArchive"}));
        self.pod(Task::Restore).finished = true;
    }

    fn edit(&mut self, spec: Value) {
        self.resource.spec = resource(spec).spec;
    }

    /// The arguments of the restore pod that the last pass created.
    fn restore_arguments(&self) -> String {
        let created = self.plan.actions.iter().find_map(|action| match action {
            TaskAction::Create(Task::Restore, objects) => objects.pod.spec.clone(),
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

    fn records_a_view(&self) -> bool {
        let plan = self.observation.first_plan(self.moment.now);
        plan.view_to_record().is_some()
    }

    fn start(&mut self) {
        let is_new = self.observation.node_of(1).pvc_created_for_cluster;
        self.observation = observed(Some(healthy_view()));
        self.observation.node_of(1).pvc_created_for_cluster = is_new;
        self.pass();
        self.pass();
        assert!(!self.has_pod(Task::Restore));
    }
}

#[test]
fn pruned_cluster_is_restored_and_its_archiver_names_the_source() {
    let mut world = listing(spec());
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
fn cluster_starts_empty_once_the_api_server_has_the_record() {
    let mut world = listing(spec());
    world.find_no_archive();
    for _ in 0..2 {
        world.resource.status = None;
        world.change_leader();
        world.pass();
        assert!(world.has_pod(Task::Restore) && !world.starts_a_node());
    }
    world.facts.pods.clear();
    world.change_leader();
    world.pass();
    assert!(world.starts_a_node() && !world.has_pod(Task::Restore));
    assert_eq!(world.events(), [EventReason::NoArchive]);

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
        (1, "WrongKey"),
        (1, "AccessDenied"),
        (1, "ArchiveDamaged"),
        (1, "ArchiveNotFound"),
        (1, "ArchiveAmbiguous"),
        (1, "NoArchive"),
        (137, ""),
    ] {
        let mut world = listing(spec());
        world.exit(Task::Restore, code, &json!({"reason": reason}));
        world.pass();
        world.pass();
        assert_eq!(world.status.restore_fallback, None, "{reason}");
        assert!(!world.starts_a_node(), "{reason}");
        world.start_empty_nodes();
        assert!(!world.records_a_view(), "{reason}");
    }
}

#[test]
fn empty_listing_counts_only_for_its_pvc_and_its_location() {
    let changes: [fn(&mut World); 3] = [
        |world| world.observation.pvc_of(1).uid = "new".into(),
        |world| world.resource.spec.backup.as_mut().unwrap().store.url = "s3://right".into(),
        |world| {
            let store = &mut world.resource.spec.backup.as_mut().unwrap().store;
            store.endpoint = Some("https://right.example.org".into());
        },
    ];
    for (change, is_recorded) in changes
        .iter()
        .flat_map(|change| [(change, false), (change, true)])
    {
        let mut world = listing(spec());
        world.find_no_archive();
        if is_recorded {
            world.pass();
        }
        change(&mut world);
        for _ in 0..2 {
            world.pass();
            assert!(!world.starts_a_node());
            assert_eq!(world.status.restore_fallback, None);
        }
        assert!(world.restore_arguments().contains("--if-present"));
    }
}

#[test]
fn bootstrap_wins() {
    let backup = json!({"store": store(), "onCreate": "RestoreIfPresent"});
    let restore = json!({"restore": {"store": store(), "target": {"revision": 7}}});
    let etcd = json!({"etcd": {"endpoints": ["https://a:2379"]}});
    for (bootstrap, flag) in [(restore, "--revision=7"), (etcd, "--etcd-endpoints")] {
        let mut world = new_cluster_with(json!({"backup": backup, "bootstrap": bootstrap}));
        // Release 0.9.0 has looked for an archive first, and found none.
        let status = world.resource.status.insert(world.status.clone());
        status.restore_fallback = Some(Box::new(RestoreFallback {
            pvc_uid: "pvc-1".into(),
            location: LOCATION.into(),
        }));
        world.pass();
        let arguments = world.restore_arguments();
        assert!(arguments.contains(flag), "{arguments}");
        assert!(!arguments.contains("--if-present"), "{arguments}");
        assert!(!world.starts_a_node());
    }
}

#[test]
fn restore_waits_for_the_last_uploads_of_the_deleted_cluster() {
    let mut world = new_cluster_with(spec());
    let terminating = TaskPod {
        deleting: true,
        ..TaskPod::default()
    };
    world.facts.pods.insert(Task::Archive, terminating);
    world.pass();
    assert!(!world.has_pod(Task::Restore));
    world.assert_condition("Restored", "False Restoring: waiting for pod db-backup");
    world.facts.pods.clear();
    world.pass();
    assert!(world.has_pod(Task::Restore));
}

#[test]
fn retained_volumes_win() {
    let mut world = new_cluster_with(spec());
    let adopted = NodeFacts {
        pvc_created_for_cluster: false,
        ..world.observation.node_of(1).clone()
    };
    world.observation.nodes.insert("db-2".into(), adopted);
    world.pass();
    assert!(world.starts_a_node() && !world.has_pod(Task::Restore));
    world.assert_condition("Restored", "False NotRestored");
    assert_eq!(world.events(), []);
}

#[test]
fn only_retained_volume_counts_as_restored_only_if_the_pod_has_filled_it() {
    for (index, condition) in [(None, "False NotRestored"), (Some(7), "True Restored")] {
        let mut world = listing(spec());
        world.observation.node_of(1).pvc_created_for_cluster = false;
        let result = json!({"reason": "Restored", "index": index});
        world.exit(Task::Restore, 0, &result);
        world.pass();
        world.assert_condition("Restored", condition);
        assert!(world.starts_a_node());
        world.start();
        world.assert_condition("Restored", condition);
    }
}

#[test]
fn field_changes_nothing_in_a_running_cluster_and_removing_it_stops_a_restore() {
    let mut world = World::archiving(false);
    world.edit(spec());
    world.pass();
    assert!(!world.has_pod(Task::Restore));
    assert_eq!(
        (world.condition("Restored"), world.events()),
        (String::new(), Vec::new())
    );

    let mut world = listing(spec());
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
