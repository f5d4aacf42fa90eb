//! The real reconciler with its settings and clock, and the loop that executes its effects.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Service;
use serde_json::{Value, json};
use standby_api::StandbyCluster;
use standby_core::{ClusterId, Micros};
use standby_operator_core::model::{Event, Moment};
use standby_operator_core::reconciler::background::{
    BackupsDone, Batch, BatchDone, CachedObjects, GroupsDone, RouteDone, WriteResult,
};
use standby_operator_core::reconciler::limits::REAPPLY_INTERVAL_MS;
use standby_operator_core::reconciler::{CachedSlices, Effect, Input, Reconciler, SpecContext};
use standby_operator_core::spec::validate::Settings;

/// The operator's node image, unless a test changes it.
pub const IMAGE: &str = "node:1";

pub fn settings() -> Settings {
    Settings {
        node_image: IMAGE.into(),
        operator_namespace: "operators".into(),
        version: "0.1.0".into(),
        ..Settings::default()
    }
}

pub fn resource(uid: &str, spec: &Value) -> StandbyCluster {
    let object = json!({
        "apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster",
        "metadata": {"name": "db", "namespace": "shop", "uid": uid, "generation": 1},
        "spec": spec,
    });
    serde_json::from_value(object).expect("a cluster")
}

pub fn valid_spec() -> Value {
    json!({"storage": {"size": "1Gi"}})
}

/// What the reconciler's effects act on: the simulated cluster, or a test's script.
pub trait Environment {
    fn operator(&mut self) -> &mut Operator;

    /// Executes an effect, and returns the response if there is one right away.
    fn execute(&mut self, effect: &Effect) -> Option<Input>;

    /// Sends `input`, and continues until the pass ends or waits for a response. Returns all effects.
    fn drive(&mut self, input: Input) -> Vec<Effect> {
        let mut effects = Vec::new();
        let mut next = Some(input);
        while let Some(input) = next.take() {
            let operator = self.operator();
            for effect in operator.reconciler.handle(input, operator.moment()) {
                next = self.execute(&effect);
                effects.push(effect);
            }
        }
        effects
    }
}

#[derive(Clone, Debug)]
pub struct Operator {
    pub reconciler: Reconciler,
    pub settings: Settings,
    pub now: Micros,
    /// A name prefix that another cluster, of that name, has.
    pub taken_prefix: Option<&'static str>,
    /// The highest serial number among the existing pods and PVCs.
    pub highest_serial: u32,
}

impl Default for Operator {
    fn default() -> Self {
        Self {
            reconciler: Reconciler::default(),
            settings: settings(),
            now: Micros::from_millis(100_000),
            taken_prefix: None,
            highest_serial: 3,
        }
    }
}

impl Operator {
    pub fn advance(&mut self, millis: u64) {
        self.now = self.now.plus(Micros::from_millis(millis));
    }

    pub fn moment(&self) -> Moment {
        let elapsed = SignedDuration::from_micros(self.now.0.cast_signed());
        Moment {
            now: self.now,
            wall: Timestamp::UNIX_EPOCH + elapsed,
        }
    }

    /// `adopted_id` is the cluster ID on the existing PVCs.
    pub fn load_spec(
        &mut self,
        resource: &StandbyCluster,
        decode_error: Option<&str>,
        adopted_id: Option<&ClusterId>,
    ) {
        let moment = self.moment();
        let context = SpecContext {
            settings: &self.settings,
            adopted_id: &|| adopted_id.cloned(),
            highest_serial: &|| self.highest_serial,
            name_conflict: &|prefix| (self.taken_prefix == Some(prefix)).then(|| prefix.to_owned()),
        };
        self.reconciler
            .load_spec(resource, decode_error, &context, moment);
    }

    /// Ends every write of `batch` with `result`, and returns the Events.
    pub fn finish_batch(&mut self, batch: Batch, result: &WriteResult) -> Vec<Event> {
        fn with_result<T>(writes: Vec<T>, result: &WriteResult) -> Vec<(T, WriteResult)> {
            let writes = writes.into_iter();
            writes.map(|write| (write, result.clone())).collect()
        }
        let done = match batch {
            Batch::Route(batch) => BatchDone::Route(RouteDone {
                objects: batch.objects.as_ref().map(|_| result.clone()),
                slices: batch.slices.as_ref().map(|_| result.clone()),
                batch,
            }),
            Batch::Groups(batch) => BatchDone::Groups(GroupsDone {
                writes: with_result(batch.writes, result),
                actions: (batch.actions, result.clone()),
                removals: Vec::new(),
            }),
            Batch::Backups(actions) => BatchDone::Backups(BackupsDone {
                actions: with_result(actions, result),
                warnings: Vec::new(),
            }),
        };
        self.reconciler.finish_batch(done, self.now)
    }
}

/// A cache in which every Service exists.
#[derive(Default)]
pub struct Services {
    /// The Services that another client has modified.
    pub modified: &'static [&'static str],
}

impl CachedObjects for Services {
    fn service_matches(&self, wanted: &Service) -> Option<bool> {
        Some(!self.modified.contains(&wanted.metadata.name.as_deref()?))
    }

    fn has_service(&self, _: &str) -> bool {
        true
    }

    fn groups_with_service(&self) -> Vec<String> {
        Vec::new()
    }

    fn has_relay(&self) -> bool {
        true
    }

    fn are_main_objects_applied(&self) -> bool {
        true
    }

    fn slices(&self) -> CachedSlices {
        CachedSlices {
            reapply_interval: Micros::from_millis(REAPPLY_INTERVAL_MS),
            ..CachedSlices::default()
        }
    }
}
