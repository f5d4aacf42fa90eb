//! Translates between the reconciler's API effects and the simulated API server.

use standby_api::reasons::Phase;
use standby_api::{StandbyView, StandbyViewSpec};
use standby_core::{Micros, View};
use standby_operator_core::model::Precondition;
use standby_operator_core::reconciler::limits::{API_TIMEOUT_MS, API_URGENT_TIMEOUT_MS};
use standby_operator_core::reconciler::{self, ApiFailure, EndpointWrite, FailureKind, Input};
use standby_operator_core::resources::view;

use super::actor::Done;
use crate::api::{ActorCall, ApiRequest, Purpose, Response, ViewObject, ViewWrite};
use crate::invariants::Invariant;
use crate::workload::Workload;
use crate::world::World;

impl<W: Workload> World<W> {
    /// Sends a request with the operator's adaptive timeout.
    pub(super) fn actor_call(&mut self, which: usize, call: ActorCall, request: ApiRequest) {
        let base = Micros::from_millis(match call {
            ActorCall::CheckPvc | ActorCall::Background => API_TIMEOUT_MS,
            _ => API_URGENT_TIMEOUT_MS,
        });
        let now = self.operator_now(which);
        let timeout = self.operators[which].api_timeout.current(base, now);
        self.call(which, Purpose::Actor(call, timeout), request, timeout.0);
    }

    pub(super) fn request_view_read(&mut self, which: usize) {
        self.actor_call(which, ActorCall::ReadView, ApiRequest::ReadView);
    }

    pub(super) fn request_view_write(&mut self, which: usize, write: reconciler::ViewWrite) {
        let (reconciler::ViewWrite::Create(object) | reconciler::ViewWrite::Replace(object)) =
            write;
        let Some(actor) = self.actor(which) else {
            return;
        };
        let (round, _) = actor.round.clone().expect("a write follows a plan");
        let (next, precondition) = round.plan.view_to_record().expect("the plan has a view");
        let version = object
            .metadata
            .resource_version
            .as_deref()
            .map(parse_version);
        let write = ViewWrite {
            spec: object.spec.clone(),
            annotations: object.metadata.annotations.clone(),
            losses: view::losses(&object).expect("the reconciler wrote the annotation"),
            is_switchover: round.plan.phase == Phase::SwitchingOver
                && matches!(precondition, Precondition::View(_)),
        };
        actor.writing = Some(object);
        self.note(|| format!("operator {which} plans {next}: {}", round.plan.why));
        let request = ApiRequest::WriteView(version, Box::new(write));
        self.actor_call(which, ActorCall::WriteView, request);
    }

    pub(super) fn request_endpoint_write(&mut self, which: usize, write: &EndpointWrite) {
        let pods = &self.operators[which].cache.pods.1;
        let primary = write.endpoint.primary.as_ref();
        let target =
            primary.and_then(|target| Some((target.pod.clone(), pods.get(&target.pod)?.ip?)));
        let request = ApiRequest::WriteSlice(target, write.version.as_deref().map(parse_version));
        self.actor_call(which, ActorCall::PublishEndpoint, request);
    }

    pub(super) fn on_actor_response(
        &mut self,
        which: usize,
        call: ActorCall,
        timeout: Micros,
        response: &Response,
    ) {
        if matches!(response, Response::Timeout) {
            let now = self.operator_now(which);
            self.operators[which].api_timeout.on_timeout(timeout, now);
        }
        match call {
            ActorCall::ReadView => {
                let result = match response {
                    Response::View(found) => Ok(found.as_ref().map(view_object)),
                    failed => Err(failure(failed)),
                };
                let watermark = None;
                self.drive(which, Input::ViewRead { result, watermark });
            }
            ActorCall::WriteView => self.on_view_written(which, response),
            ActorCall::PublishEndpoint => {
                let result = written_version(response).map(Some);
                self.deliver_to_actor(which, Done::Endpoint(result));
            }
            ActorCall::CheckPvc | ActorCall::Background => {
                self.on_background_response(which, call, response);
            }
        }
    }

    fn on_view_written(&mut self, which: usize, response: &Response) {
        let Some(mut object) = self.actor(which).and_then(|actor| actor.writing.take()) else {
            return;
        };
        if let Response::Invalid(why) = response {
            let message = format!("the API server rejected a view: {why}\n{:?}", object.spec);
            self.violated(Invariant::ViewsAreValid, message);
        }
        let result = written_version(response).map(|version| {
            object.metadata.resource_version = Some(version);
            object
        });
        self.drive(which, Input::ViewWritten(result));
    }
}

fn view_object((view, stored): &(View, Box<ViewObject>)) -> Box<StandbyView> {
    let mut object = StandbyView::new("db", StandbyViewSpec::from(view));
    object.metadata.resource_version = Some(stored.version.to_string());
    object.metadata.annotations.clone_from(&stored.annotations);
    Box::new(object)
}

fn parse_version(version: &str) -> u64 {
    version.parse().expect("simulated versions are numbers")
}

fn written_version(response: &Response) -> Result<String, ApiFailure> {
    match response {
        Response::Written(version) => Ok(version.to_string()),
        failed => Err(failure(failed)),
    }
}

fn failure(response: &Response) -> ApiFailure {
    let kind = match response {
        Response::Conflict => FailureKind::Conflict,
        Response::NotFound => FailureKind::NotFound,
        Response::Invalid(_) => FailureKind::Rejected,
        Response::Unavailable | Response::Timeout => FailureKind::NoResponse,
        success => unreachable!("{success:?} does not match the request"),
    };
    ApiFailure {
        kind,
        message: format!("{response:?}"),
        event: None,
    }
}
