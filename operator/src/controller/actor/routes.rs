//! Background work for `NAME-ha`, `NAME-nodes` and the per-host relay. Each has batches of its own,
//! so that a dead node leaves `NAME-ha` at once, whatever else is slow or refused.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use standby_api::addresses;
use standby_api::reasons::Phase;
use standby_core::Micros;
use standby_operator_core::model::ClusterFacts;
use standby_operator_core::plan::{forwarders, named_nodes};
use standby_operator_core::reconciler::{
    BackgroundWork, Round, address_families, endpoint_targets,
};
use standby_operator_core::resources::endpoint_slice::{self, Target};
use standby_operator_core::resources::relay;
use standby_operator_core::resources::service::{self, Access};
use standby_operator_core::spec::validate::ValidatedCluster;
use standby_operator_core::tracker::{Impact, Route, Writer};

use super::apply_schedule::ApplySchedule;
use super::events::intervention_event;
use super::refusals::Outcomes;
use super::{Actor, Done, telemetry};
use crate::context::Context;
use crate::controller::apply::endpoints::{self, Digest, digests};
use crate::controller::apply::{StepError, routes};

/// The state of each route's background work.
#[derive(Default)]
pub(super) struct RouteWork(BTreeMap<Route, Lane>);

#[derive(Default)]
struct Lane {
    batches: BackgroundWork,
    objects: ApplySchedule,
    /// The slices that were last written.
    slices: Option<Vec<Digest>>,
}

/// What a route should have, and how the caches compare.
struct Desired {
    /// `None` for the relay, whose objects are written together.
    service: Option<Service>,
    /// For each object, whether it is as it should be, or `None` if it is missing.
    matches: Vec<Option<bool>>,
    /// `None` leaves the slices as they are.
    slices: Option<Vec<EndpointSlice>>,
}

struct Batch {
    route: Route,
    cluster: Arc<ValidatedCluster>,
    desired: Desired,
    objects_due: bool,
    /// The Service is known to be the cluster's. Slices would take over a foreign one's clients.
    is_owned: bool,
}

/// The outcome of a batch.
pub(super) struct RouteDone {
    route: Route,
    cluster: Arc<ValidatedCluster>,
    objects: Option<Result<(), StepError>>,
    /// The written slices.
    slices: Option<Result<Vec<Digest>, StepError>>,
}

impl Actor {
    /// Adds the state of the relay's `DaemonSet` to `facts`.
    pub(super) fn observe_relay(&self, facts: &mut ClusterFacts) {
        if let Some(relay) = &mut facts.relay {
            relay.hosts = self.context.caches.relay_hosts(&self.key);
        }
    }

    /// Starts a batch for each route that needs one. Returns the time until deferred work is due.
    pub(super) fn schedule_routes(&mut self, round: &Round) -> Option<Micros> {
        let paused = round.plan.withheld.is_some() || self.reconciler.spec().is_partial();
        if paused || round.plan.phase == Phase::Deleting {
            return None;
        }
        let all = [Route::Forwarding, Route::NodeNames, Route::Relay];
        let delays = all.map(|route| self.schedule_route(route, round));
        delays.into_iter().flatten().min()
    }

    fn schedule_route(&mut self, route: Route, round: &Round) -> Option<Micros> {
        let (cluster, now) = (self.cluster(), self.context.clock.now());
        let Some(mut desired) = self.desired(route, &cluster, round) else {
            self.reconciler.refusals().clear(Writer::Route(route));
            return None;
        };
        let is_cached = desired.matches.first().is_some_and(Option::is_some);
        if !is_cached && !self.has_main_services() {
            return None;
        }
        let interval = self.reapply_interval();
        let lane = self.routes.0.entry(route).or_default();
        let objects_due = (lane.objects).is_due(&cluster, &desired.matches, interval, now);
        let is_owned = is_cached || (!objects_due && lane.objects.is_applied());
        if !objects_due {
            let slices = &mut desired.slices;
            slices.take_if(|slices| !is_owned || lane.slices == Some(digests(slices)));
        }
        let starts = (objects_due || desired.slices.is_some()) && lane.batches.try_start(now);
        let delays = [lane.objects.wait(now), lane.batches.retry_in(now)];
        if starts {
            let context = self.context.clone();
            let batch = Batch {
                route,
                cluster,
                desired,
                objects_due,
                is_owned,
            };
            self.spawn(async move { Done::Route(Box::new(run(&context, batch).await)) });
        }
        delays.into_iter().flatten().min()
    }

    /// Whether `-rw`, `-ro` and `-r` exist. Until then, no other Service may use up their quota.
    fn has_main_services(&self) -> bool {
        let cached = Access::ALL.map(|access| {
            let name = service::name(&self.key.name, access);
            self.context.caches.has_service(&self.key.namespace, &name)
        });
        // The cache is empty without permission to list Services.
        !cached.contains(&false) || (!cached.contains(&true) && self.written.are_objects_applied())
    }

    /// `None` if the cluster has no such route, and nothing of it is left to remove.
    fn desired(&self, route: Route, cluster: &ValidatedCluster, round: &Round) -> Option<Desired> {
        let observation = &round.observation;
        let (service, nodes, slice): (_, _, fn(&_, _, &[Target]) -> _) = match route {
            Route::Forwarding => (
                service::forwarding(cluster)?,
                forwarders(observation, self.reconciler.tracker()),
                endpoint_slice::forwarding,
            ),
            Route::NodeNames => (
                service::nodes(cluster),
                Some(named_nodes(observation)),
                endpoint_slice::nodes,
            ),
            Route::Relay => return self.desired_relay(cluster),
        };
        let slices = nodes.map(|nodes| {
            let targets: Vec<Target> = (nodes.into_iter())
                .flat_map(|name| endpoint_targets(observation, name))
                .collect();
            let families = address_families(observation, &self.cached_slices()).into_iter();
            families.map(|it| slice(cluster, it, &targets)).collect()
        });
        Some(Desired {
            matches: vec![self.context.caches.service_matches(&service)],
            service: Some(service),
            slices,
        })
    }

    fn desired_relay(&self, cluster: &ValidatedCluster) -> Option<Desired> {
        let caches = &self.context.caches;
        let is_running = caches.has_relay(&self.key);
        let matches = if let Some(service) = relay::service(cluster) {
            let should_run = !cluster.hibernated;
            vec![
                caches.service_matches(&service),
                Some(is_running == should_run),
            ]
        } else {
            let name = addresses::relay_name(&cluster.name);
            let is_left = is_running || caches.has_service(&cluster.namespace, &name);
            is_left.then(|| vec![Some(false)])?
        };
        Some(Desired {
            service: None,
            matches,
            slices: None,
        })
    }

    pub(super) fn on_route_done(&mut self, done: RouteDone) {
        let (route, now) = (done.route, self.context.clock.now());
        let lane = self.routes.0.entry(route).or_default();
        let mut results = Vec::new();
        // Objects have a backoff of their own, so that a refused edit does not delay the slices.
        let slices_failed = matches!(done.slices, Some(Err(_)));
        lane.batches.finish(!slices_failed, Vec::new(), now);
        if let Some(result) = done.objects {
            lane.objects
                .record_apply(done.cluster, result.is_err(), now);
            results.push((Writer::Route(route), result.err()));
        }
        if let Some(result) = done.slices {
            lane.slices = result.as_ref().ok().cloned();
            results.push((Writer::RouteSlices(route), result.err()));
        }
        let mut outcomes = Outcomes::default();
        for (writer, error) in results {
            outcomes.record(writer, Impact::Indirect, error.as_ref());
            let Some(error) = error else { continue };
            telemetry::step_failed(&self.context.metrics, "routes", &error);
            if let Some(event) = intervention_event(&error) {
                self.emit_once(&event);
            }
        }
        self.record_outcomes(outcomes);
    }
}

/// Writes the slices first, unless the Service may be a foreign one.
async fn run(context: &Context, batch: Batch) -> RouteDone {
    let Batch {
        route,
        cluster,
        desired,
        ..
    } = &batch;
    let write_slices = async || {
        let slices = desired.slices.as_ref()?;
        let written = endpoints::write_slices(context, slices).await;
        Some(written.map(|()| digests(slices)).map_err(StepError::from))
    };
    let (mut objects, mut slices) = (None, None);
    if batch.is_owned {
        slices = write_slices().await;
    }
    if batch.objects_due {
        let applied = match &desired.service {
            Some(service) => routes::service(context, cluster, service).await,
            // Boxed because a `DaemonSet` is large, and few clusters have one.
            None => Box::pin(routes::relay(context, cluster)).await,
        };
        if !batch.is_owned && applied.is_ok() {
            slices = write_slices().await;
        }
        objects = Some(applied);
    }
    RouteDone {
        route: *route,
        cluster: cluster.clone(),
        objects,
        slices,
    }
}

#[cfg(test)]
mod tests;
