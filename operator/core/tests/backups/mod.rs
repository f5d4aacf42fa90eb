//! Backups: their spec, their pods, and how the reconciler supervises them.

mod archiving;
mod failures;
mod identity;
mod mirror;
mod on_create;
mod resources;
mod restore;
mod restore_option;
mod retained;
mod verification;

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use standby_api::reasons::EventReason;
use standby_api::{StandbyCluster, StandbyClusterStatus};
use standby_core::{Index, Micros, View};
use standby_operator_core::backup::{BackupPlan, TaskAction};
use standby_operator_core::model::{
    ArchiveReport, ArchivedBase, ArchivedRange, BackupFacts, Catalog, Exit, Moment, Observation,
    TaskPod, cluster_facts,
};
use standby_operator_core::reconciler::{Reconciler, Round, SpecContext};
use standby_operator_core::resources::backup::{ANNOTATION_SUBJECT, Task};
use standby_operator_core::spec::validate::Settings;

use crate::support::{ObservationExt, healthy_view, observed};

/// A Tuesday.
const START: &str = "2026-12-01T09:30:00.250Z";

fn time(text: &str) -> Timestamp {
    text.parse().expect("a time")
}

fn store() -> Value {
    json!({"url": "s3://backups/standby/", "credentialsSecret": {"name": "s3"}})
}

/// A cluster with these fields in its spec.
fn resource(mut spec: Value) -> StandbyCluster {
    spec["storage"] = json!({"size": "1Gi"});
    let object = json!({
        "apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster",
        "metadata": {"name": "db", "namespace": "shop", "uid": "c0ffee", "generation": 1},
        "spec": spec,
    });
    serde_json::from_value(object).expect("a cluster")
}

fn settings() -> Settings {
    Settings {
        node_image: "node:1".into(),
        operator_namespace: "operators".into(),
        ..Settings::default()
    }
}

/// A reconciler, with an API server that stores its status and executes its actions.
struct World {
    resource: StandbyCluster,
    reconciler: Reconciler,
    observation: Observation,
    facts: BackupFacts,
    moment: Moment,
    /// The archiver repeats this report.
    report: Option<ArchiveReport>,
    /// The last pass's results.
    status: StandbyClusterStatus,
    plan: BackupPlan,
}

impl World {
    fn new(spec: Value, view: Option<View>) -> Self {
        let observation = observed(view);
        Self {
            resource: resource(spec),
            reconciler: Reconciler::default(),
            observation,
            facts: BackupFacts::default(),
            moment: Moment {
                now: Micros(0),
                wall: time(START),
            },
            report: None,
            status: StandbyClusterStatus::default(),
            plan: BackupPlan::default(),
        }
    }

    /// A healthy cluster whose archiver runs, with one base backup and everything archived.
    fn archiving(verify: bool) -> Self {
        let backup = json!({"store": store(), "verify": {"enabled": verify}});
        let mut world = Self::new(json!({"backup": backup}), Some(healthy_view()));
        world.pass();
        let catalog = Catalog {
            archived: Index(10),
            ranges: vec![ArchivedRange::default()],
            predecessors: Vec::new(),
            bases: vec![ArchivedBase {
                name: "first".into(),
                ..ArchivedBase::default()
            }],
            base_covers: time("2026-12-01T02:00:00Z"),
            stored_bytes: 1_000,
        };
        world.report = Some(ArchiveReport {
            catalog: Some(catalog),
            ..ArchiveReport::default()
        });
        world.pass();
        world
    }

    fn pass(&mut self) {
        let context = SpecContext {
            settings: &settings(),
            adopted_id: &|| None,
            highest_serial: &|| 3,
            name_conflict: &|_| None,
        };
        let reconciler = &mut self.reconciler;
        let moment = self.moment;
        reconciler.load_spec(&self.resource, None, &context, moment);
        assert_eq!(reconciler.spec().error(), None);
        let desired = cluster_facts(reconciler.spec().cluster().expect("a spec"), &self.resource);
        let cluster = &mut self.observation.cluster;
        (cluster.requests, cluster.start) = (desired.requests, desired.start);
        cluster.start.observe(&self.facts.pods);
        self.facts.stored.clone_from(&self.resource.status);
        if let Some(report) = self.report.clone() {
            let at = moment.now;
            self.facts.report = Some(ArchiveReport { at, ..report });
        }
        let round = Round {
            plan: self.observation.first_plan(moment.now),
            observation: self.observation.clone(),
        };
        (self.status, self.plan) = reconciler.update_status(&round, &self.facts, moment);
        // The API server keeps only whole seconds.
        self.resource.status = serde_json::from_value(json!(self.status)).expect("a status");
        for action in self.plan.actions.clone() {
            self.execute(action);
        }
    }

    fn execute(&mut self, action: TaskAction) {
        match action {
            TaskAction::Create(task, objects) => {
                let annotations = objects
                    .pod
                    .metadata
                    .annotations
                    .as_ref()
                    .expect("annotations");
                let pod = TaskPod {
                    created_at: Timestamp::from_second(self.moment.wall.as_second())
                        .expect("a time"),
                    built_from: objects.built_from().cloned(),
                    subject: annotations.get(ANNOTATION_SUBJECT).cloned(),
                    running: true,
                    ..TaskPod::default()
                };
                assert!(self.facts.pods.insert(task, pod).is_none());
            }
            TaskAction::Delete { task, .. } => drop(self.facts.pods.remove(&task)),
        }
    }

    fn pass_after(&mut self, seconds: u32) {
        let millis = u64::from(seconds) * 1_000;
        self.moment.now = self.moment.now.plus(Micros::from_millis(millis));
        self.moment.wall += SignedDuration::from_secs(seconds.into());
        self.pass();
    }

    fn change_leader(&mut self) {
        self.reconciler = Reconciler::default();
    }

    fn annotate(&mut self, annotation: &str, value: &str) {
        let annotations = self.resource.metadata.annotations.get_or_insert_default();
        annotations.insert(annotation.into(), value.into());
    }

    fn catalog(&mut self) -> &mut Catalog {
        let report = self.report.as_mut().expect("a report");
        report.catalog.as_mut().expect("a catalog")
    }

    fn pod(&mut self, task: Task) -> &mut TaskPod {
        self.facts.pods.get_mut(&task).expect("the pod exists")
    }

    fn has_pod(&self, task: Task) -> bool {
        self.facts.pods.contains_key(&task)
    }

    fn exit(&mut self, task: Task, code: i32, result: &Value) {
        let pod = self.pod(task);
        pod.running = false;
        pod.exit = Some(Exit::parse(code, "Error", &result.to_string()));
    }

    /// A condition as `STATUS REASON: MESSAGE`.
    fn condition(&self, kind: &str) -> String {
        let found = self
            .status
            .conditions
            .iter()
            .find(|condition| condition.type_ == kind);
        found.map_or_else(String::new, |condition| {
            format!(
                "{} {}: {}",
                condition.status, condition.reason, condition.message
            )
        })
    }

    #[track_caller]
    fn assert_condition(&self, kind: &str, start: &str) {
        let condition = self.condition(kind);
        assert!(condition.starts_with(start), "{kind} is {condition}");
    }

    fn events(&self) -> Vec<EventReason> {
        self.plan.events.iter().map(|event| event.reason).collect()
    }
}
