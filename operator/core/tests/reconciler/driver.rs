//! Runs the simulation's operator on a fixed observation, and lets each test answer the API calls. That
//! reaches reports and API failures which the simulated cluster never produces.

use std::sync::Arc;

use standby_api::{StandbyCluster, StandbyClusterStatus, StandbyView, StandbyViewSpec};
use standby_core::{Micros, View};
use standby_operator_core::model::{Observation, PlannedAction};
use standby_operator_core::reconciler::background::CachedObjects;
use standby_operator_core::reconciler::{
    ApiFailure, CachedSlices, Effect, FailureKind, Input, Round, ViewHints, ViewWrite,
};
use standby_operator_core::resources::endpoint_slice::Family;

use crate::simulation::operator::{Environment, Operator, Services, resource, valid_spec};
use crate::support::{healthy_view, observed};

pub struct Driver {
    pub operator: Operator,
    /// The facts that every observation reports.
    pub world: Observation,
    pub watermark: Option<View>,
    pub slices: CachedSlices,
    /// The effects of the last call to [`Self::send`].
    pub effects: Vec<Effect>,
    /// The background actions offered during that call.
    pub offered: Option<Vec<PlannedAction>>,
    /// When the background work wants to be reconsidered.
    pub deferred: Option<Micros>,
}

impl Environment for Driver {
    fn operator(&mut self) -> &mut Operator {
        &mut self.operator
    }

    fn execute(&mut self, effect: &Effect) -> Option<Input> {
        match effect {
            Effect::Observe => {
                let world = self.world.clone();
                let reconciler = &self.operator.reconciler;
                let observation = reconciler.observation(world.cluster, world.nodes, world.wall);
                Some(Input::Observed(Box::new(observation), self.slices.clone()))
            }
            Effect::ScheduleBackground { actions, .. } => {
                self.offered = Some(actions.clone());
                Some(Input::BackgroundScheduled {
                    deferred: self.deferred,
                })
            }
            _ => None,
        }
    }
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
            operator: Operator {
                now: Micros::from_millis(1_000),
                ..Operator::default()
            },
            world: observed(Some(healthy_view())),
            watermark: None,
            slices: Services::default().slices(),
            effects: Vec::new(),
            offered: None,
            deferred: None,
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
        driver.operator.advance(10_000);
        driver
    }

    pub fn load(&mut self, resource: &StandbyCluster, decode_error: Option<&str>) {
        self.operator.load_spec(resource, decode_error, None);
    }

    pub fn start(&mut self) {
        self.send(Input::Start(ViewHints {
            cached_epoch: Some(2),
            adopted_epoch: None,
        }));
    }

    /// Sends `input` and continues until the pass waits for the API server or ends.
    pub fn send(&mut self, input: Input) {
        self.offered = None;
        self.effects = self.drive(input);
    }

    /// The first plan among the last effects.
    pub fn round(&self) -> Arc<Round> {
        let round = self.effects.iter().find_map(|effect| match effect {
            Effect::Planned(round) => Some(round.clone()),
            _ => None,
        });
        round.expect("a plan")
    }

    /// The status that results from that plan.
    pub fn update_status(&mut self) -> StandbyClusterStatus {
        let round = self.round();
        let moment = self.operator.moment();
        let facts = standby_operator_core::model::BackupFacts::default();
        self.operator
            .reconciler
            .update_status(&round, &facts, moment)
            .0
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
