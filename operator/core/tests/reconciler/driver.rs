//! A driver that serves a fixed observation and lets each test answer the API calls.

use jiff::Timestamp;
use serde_json::{Value, json};
use standby_api::v1alpha1::{StandbyCluster, StandbyView, StandbyViewSpec};
use standby_core::{Micros, View};
use standby_operator_core::model::{Moment, Observation, PlannedAction};
use standby_operator_core::reconciler::{
    ApiFailure, CachedSlices, Effect, FailureKind, Input, Reconciler, SpecContext, ViewHints,
    ViewWrite,
};
use standby_operator_core::resources::endpoint_slice::Family;
use standby_operator_core::spec::validate::Settings;

use crate::support::{healthy_view, observed};

pub struct Driver {
    pub reconciler: Reconciler,
    /// The facts that every observation reports.
    pub world: Observation,
    pub hints: ViewHints,
    pub watermark: Option<View>,
    pub slices: CachedSlices,
    pub now: Micros,
    /// A name prefix that another cluster, of that name, has.
    pub taken_prefix: Option<&'static str>,
    /// The effects of the last call to [`Self::send`].
    pub effects: Vec<Effect>,
    /// The background actions offered during that call.
    pub offered: Option<Vec<PlannedAction>>,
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

pub fn failure(kind: FailureKind) -> ApiFailure {
    ApiFailure {
        kind,
        message: format!("{kind:?}"),
        event: None,
    }
}

impl Driver {
    /// A new leader that has loaded no spec yet.
    pub fn without_spec() -> Self {
        Self {
            reconciler: Reconciler::default(),
            world: observed(Some(healthy_view())),
            hints: ViewHints {
                cached_epoch: Some(2),
                adopted_epoch: None,
            },
            watermark: None,
            slices: CachedSlices {
                reapply_interval: Micros::from_millis(600_000),
                ..CachedSlices::default()
            },
            now: Micros::from_millis(1_000),
            taken_prefix: None,
            effects: Vec::new(),
            offered: None,
        }
    }

    /// A new leader of a healthy cluster, before its first pass.
    pub fn new() -> Self {
        let mut driver = Self::without_spec();
        driver.load(&resource("c0ffee", &valid_spec()), None);
        driver
    }

    /// A leader that has read the healthy view at version 41 and written the slice at version 7.
    pub fn steady() -> Self {
        let mut driver = Self::new();
        driver.start();
        driver.view_read(&healthy_view(), "41");
        driver.send(Input::EndpointWritten(Family::V4, Ok(Some("7".into()))));
        driver.slices.v4 = Some("7".into());
        driver.advance(10_000);
        driver
    }

    pub fn advance(&mut self, millis: u64) {
        self.now = self.now.plus(Micros::from_millis(millis));
    }

    pub fn moment(&self) -> Moment {
        Moment {
            now: self.now,
            wall: Timestamp::UNIX_EPOCH,
        }
    }

    pub fn load(&mut self, resource: &StandbyCluster, decode_error: Option<&str>) {
        let taken = self.taken_prefix;
        let context = SpecContext {
            settings: &Settings {
                node_image: "node:1".into(),
                operator_namespace: "operators".into(),
                version: "0.1.0".into(),
                ..Settings::default()
            },
            adopted_id: &|| None,
            highest_serial: &|| 3,
            name_conflict: &|prefix| (taken == Some(prefix)).then(|| prefix.to_owned()),
        };
        let moment = self.moment();
        self.reconciler
            .load_spec(resource, decode_error, &context, moment);
    }

    pub fn start(&mut self) {
        self.send(Input::Start(self.hints));
    }

    /// Sends `input` and continues until the pass waits for the API server or ends.
    pub fn send(&mut self, mut input: Input) {
        (self.effects, self.offered) = (Vec::new(), None);
        loop {
            let effects = self.reconciler.handle(input, self.moment());
            let next = match effects.last() {
                Some(Effect::Observe) => {
                    let world = self.world.clone();
                    let observation =
                        self.reconciler
                            .observation(world.cluster, world.nodes, world.wall);
                    Some(Input::Observed(Box::new(observation), self.slices.clone()))
                }
                Some(Effect::ScheduleBackground { actions, .. }) => {
                    self.offered = Some(actions.clone());
                    Some(Input::BackgroundScheduled { deferred: None })
                }
                _ => None,
            };
            self.effects.extend(effects);
            let Some(next) = next else { return };
            input = next;
        }
    }

    /// Answers the pending read with `view`.
    pub fn view_read(&mut self, view: &View, version: &str) {
        let mut object = StandbyView::new("db", StandbyViewSpec::from(view));
        object.metadata.resource_version = Some(version.into());
        self.object_read(object);
    }

    /// Answers the pending read with `object`.
    pub fn object_read(&mut self, object: StandbyView) {
        self.send(Input::ViewRead {
            result: Ok(Some(Box::new(object))),
            watermark: self.watermark.clone(),
        });
    }

    pub fn view_read_fails(&mut self) {
        self.send(Input::ViewRead {
            result: Err(failure(FailureKind::NoResponse)),
            watermark: None,
        });
    }

    /// The object of the pending write.
    pub fn pending_write(&self) -> Box<StandbyView> {
        match self.effects.last() {
            Some(Effect::WriteView(ViewWrite::Replace(object))) => object.clone(),
            other => panic!("expected a write, got {other:?}"),
        }
    }

    pub fn pending_view(&self) -> View {
        View::try_from(&self.pending_write().spec).expect("a valid view")
    }

    /// The delay with which the pass ended.
    pub fn requeue_ms(&self) -> u64 {
        match self.effects.last() {
            Some(Effect::Requeue(requeue)) => requeue.after.as_millis(),
            other => panic!("expected the pass to end, got {other:?}"),
        }
    }

    /// How many of the last effects satisfy `predicate`.
    pub fn count(&self, predicate: impl Fn(&Effect) -> bool) -> usize {
        self.effects
            .iter()
            .filter(|effect| predicate(effect))
            .count()
    }
}
