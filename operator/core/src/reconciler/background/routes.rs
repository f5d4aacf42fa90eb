//! The lanes of `NAME-ha`, `NAME-nodes` and the per-host relay. With one each, a dead node leaves
//! `NAME-ha` at once, whatever else is slow or refused.
//!
//! Clients of the relay's fallback wait for its slices in a failover. So those are written in batches of
//! their own, which do not wait for the relay's objects.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, Endpoints, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use standby_api::addresses;
use standby_core::Micros;

use super::apply_schedule::ApplySchedule;
use super::inputs::{Inputs, WriteResult, record};
use super::slices::{Digest, digests};
use super::work::BackgroundWork;
use crate::model::{Event, Observation};
use crate::plan::{Fallback, draining_forwarders, forwarders, named_nodes, relay_fallbacks};
use crate::reconciler::endpoint::endpoint_targets;
use crate::resources::endpoint_slice::{self, StandIn, Target};
use crate::resources::service::{self, Access};
use crate::resources::{endpoints, relay};
use crate::rules::relay::hosts_awaiting_relay;
use crate::spec::validate::ValidatedCluster;
use crate::tracker::{Refusals, Route, Tracker, Writer};

/// The writes that are due for a route.
#[derive(Debug)]
pub struct RouteBatch {
    /// The route.
    pub route: Route,
    /// The spec that the writes derive from.
    pub cluster: Arc<ValidatedCluster>,
    /// The objects to apply.
    pub objects: Option<RouteObjects>,
    /// The slices to write.
    pub slices: Option<Vec<EndpointSlice>>,
    /// Write the slices first. Otherwise write them only once the objects are applied: the Service
    /// may be a foreign one, whose clients they would take over.
    pub slices_first: bool,
    /// How soon the slices are needed.
    pub urgency: Urgency,
}

/// The priority of a route's slices among the API calls of all clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// No client is known to wait for them.
    Background,
    /// Clients use them, and it is unknown where they lead.
    Takeover,
    /// Clients use them, and they have changed.
    Failover,
}

impl RouteBatch {
    /// The `Endpoints` to write after the slices. Most DNS servers do not need them, so a refusal
    /// does not fail the batch.
    #[must_use]
    pub fn endpoints(&self) -> Option<Endpoints> {
        let slices = self.slices.as_ref()?;
        (self.route == Route::NodeNames).then(|| endpoints::nodes(&self.cluster, slices))
    }

    /// The nodes' addresses for the relays, to write after the slices. Relays need them only while
    /// DNS is down, so a refusal does not fail the batch.
    #[must_use]
    pub fn node_addresses(&self) -> Option<ConfigMap> {
        let slices = self
            .slices
            .as_ref()
            .filter(|_| self.route == Route::NodeNames)?;
        relay::node_addresses(&self.cluster, slices)
    }
}

/// The objects of a route, apart from its slices.
#[derive(Debug)]
pub enum RouteObjects {
    /// A Service without a selector.
    Service(Box<Service>),
    /// All objects of the relay, or their removal.
    Relay,
}

/// The outcome of a [`RouteBatch`].
#[derive(Debug)]
pub struct RouteDone {
    /// The batch.
    pub batch: RouteBatch,
    /// The result for its objects, if it had any.
    pub objects: Option<WriteResult>,
    /// The result for its slices, if they were attempted.
    pub slices: Option<WriteResult>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct RouteLane {
    batches: BackgroundWork,
    /// The spec whose objects are being applied concurrently with `batches`.
    applying: Option<Arc<ValidatedCluster>>,
    objects: ApplySchedule,
    /// The slices that were last written.
    slices: Option<Vec<Digest>>,
}

/// What a route should have, and how the caches compare.
struct Desired {
    objects: RouteObjects,
    /// For each object, whether it is as it should be, or `None` if it is missing.
    matches: Vec<Option<bool>>,
    /// `None` leaves the slices as they are.
    slices: Option<Vec<EndpointSlice>>,
}

impl RouteLane {
    pub fn start(
        &mut self,
        route: Route,
        inputs: &Inputs<'_>,
        tracker: &mut Tracker,
    ) -> Vec<RouteBatch> {
        let Inputs { cluster, now, .. } = *inputs;
        // The objects of another spec may include the removal of the slices.
        if !inputs.may_apply || self.applying.as_ref().is_some_and(|spec| spec != cluster) {
            return Vec::new();
        }
        let Some(desired) = desired(route, inputs, tracker) else {
            tracker.refusals.clear(Writer::Route(route));
            return Vec::new();
        };
        if route == Route::Relay {
            let is_written = desired
                .slices
                .as_deref()
                .is_none_or(|slices| self.slices == Some(digests(slices)));
            let awaiting = hosts_awaiting_relay(&inputs.round.observation);
            tracker
                .bypassed_hosts
                .observe(awaiting, is_written, cluster.service_delay, now);
        }
        let is_cached = desired.matches.first().is_some_and(Option::is_some);
        if !is_cached && !has_main_services(inputs) {
            return Vec::new();
        }
        let interval = inputs.reapply_interval;
        let objects_due = self.applying.is_none()
            && (self.objects).is_due(cluster, &desired.matches, interval, now);
        let is_owned = is_cached || (!objects_due && self.objects.is_applied());
        let slices = (desired.slices)
            .filter(|slices| objects_due || (is_owned && self.slices != Some(digests(slices))));
        let starts = (objects_due || slices.is_some()) && self.batches.try_start(now);
        if !starts {
            return Vec::new();
        }
        let objects = objects_due.then_some(desired.objects);
        let batch = |objects, slices, urgency| RouteBatch {
            route,
            cluster: cluster.clone(),
            objects,
            slices,
            slices_first: is_owned,
            urgency,
        };
        match slices {
            Some(slices) if route == Route::Relay && is_owned => {
                let urgency = self.urgency_of_fallback(&slices);
                let mut batches = vec![batch(None, Some(slices), urgency)];
                if objects.is_some() {
                    self.applying = Some(cluster.clone());
                    batches.push(batch(objects, None, Urgency::Background));
                }
                batches
            }
            slices => vec![batch(objects, slices, Urgency::Background)],
        }
    }

    fn urgency_of_fallback(&self, slices: &[EndpointSlice]) -> Urgency {
        match &self.slices {
            _ if slices
                .iter()
                .all(|slice| endpoint_slice::listed(slice).is_empty()) =>
            {
                Urgency::Background
            }
            None => Urgency::Takeover,
            Some(written) if *written == digests(slices) => Urgency::Background,
            Some(_) => Urgency::Failover,
        }
    }

    pub fn finish(&mut self, done: RouteDone, refusals: &mut Refusals, now: Micros) -> Vec<Event> {
        let batch = done.batch;
        let mut events = Vec::new();
        // Objects have a backoff of their own, so that a refused edit does not delay the slices.
        let slices_failed = matches!(done.slices, Some(Err(_)));
        let was_concurrent = batch.objects.is_some() && self.applying.take().is_some();
        if !was_concurrent {
            self.batches.finish(!slices_failed, Vec::new(), now);
        }
        if let Some(result) = &done.objects {
            (self.objects).record_apply(batch.cluster, result.is_err(), now);
            events = record(refusals, Writer::Route(batch.route), [result], now);
        }
        if let Some(result) = &done.slices {
            let written = batch.slices.filter(|_| result.is_ok());
            self.slices = written.as_deref().map(digests);
            let writer = Writer::RouteSlices(batch.route);
            events.extend(record(refusals, writer, [result], now));
        }
        events
    }

    pub fn retry_in(&mut self, now: Micros) -> Option<Micros> {
        let delays = [self.objects.wait(now), self.batches.retry_in(now)];
        delays.into_iter().flatten().min()
    }
}

/// Whether `-rw`, `-ro` and `-r` exist. Until then, no other Service may use up their quota.
fn has_main_services(inputs: &Inputs<'_>) -> bool {
    let name = &inputs.cluster.name;
    let cached = inputs.cached;
    let found = Access::ALL.map(|access| cached.has_service(&service::name(name, access)));
    !found.contains(&false) || (!found.contains(&true) && cached.are_main_objects_applied())
}

/// `None` if the cluster has no such route, and nothing of it is left to remove.
fn desired(route: Route, inputs: &Inputs<'_>, tracker: &Tracker) -> Option<Desired> {
    let cluster = &**inputs.cluster;
    let observation = &inputs.round.observation;
    let targets = |nodes: &[&str]| -> Vec<Target> {
        let of_node = |name: &&str| endpoint_targets(observation, name);
        nodes.iter().flat_map(of_node).collect()
    };
    let families = inputs.families.iter().copied();
    let (service, slices) = match route {
        Route::Forwarding => {
            let service = service::forwarding(cluster)?;
            let slices = forwarders(observation, tracker).map(|ready| {
                let draining = targets(&draining_forwarders(observation, &ready));
                let ready = targets(&ready);
                let slice = |family| endpoint_slice::forwarding(cluster, family, &ready, &draining);
                families.map(slice).collect()
            });
            (service, slices)
        }
        Route::NodeNames => {
            let named = targets(&named_nodes(observation));
            let slice = |family| endpoint_slice::nodes(cluster, family, &named);
            (service::nodes(cluster), Some(families.map(slice).collect()))
        }
        Route::Relay => return desired_relay(inputs, tracker),
    };
    Some(Desired {
        matches: vec![inputs.cached.service_matches(&service)],
        objects: RouteObjects::Service(Box::new(service)),
        slices,
    })
}

fn desired_relay(inputs: &Inputs<'_>, tracker: &Tracker) -> Option<Desired> {
    let cluster = inputs.cluster;
    let cached = inputs.cached;
    let is_running = cached.has_relay();
    let matches = if let Some(service) = relay::service(cluster) {
        let should_run = relay::on_hosts(cluster).is_some() && !cluster.hibernated;
        vec![
            cached.service_matches(&service),
            Some(is_running == should_run),
        ]
    } else {
        let is_left = is_running || cached.has_service(&addresses::relay_name(&cluster.name));
        is_left.then(|| vec![Some(false)])?
    };
    Some(Desired {
        objects: RouteObjects::Relay,
        matches,
        slices: fallback_slices(inputs, tracker),
    })
}

/// The slices of `NAME-relay` that lead to nodes. Kubernetes writes those that lead to relays.
fn fallback_slices(inputs: &Inputs<'_>, tracker: &Tracker) -> Option<Vec<EndpointSlice>> {
    let observation = &inputs.round.observation;
    let fallbacks = relay_fallbacks(observation, tracker)?;
    let primary = stand_ins(observation, fallbacks.primary.as_slice());
    let followers = stand_ins(observation, &fallbacks.followers);
    let mut slices = Vec::new();
    for &family in &inputs.families {
        slices.push(endpoint_slice::relay_primary(
            inputs.cluster,
            family,
            &primary,
        ));
        slices.extend(endpoint_slice::relay_followers(
            inputs.cluster,
            family,
            &followers,
        ));
    }
    Some(slices)
}

fn stand_ins<'a>(observation: &Observation, fallbacks: &'a [Fallback<'a>]) -> Vec<StandIn<'a>> {
    let mut stand_ins = Vec::new();
    for Fallback { node, hosts } in fallbacks {
        let targets = endpoint_targets(observation, node).into_iter();
        stand_ins.extend(targets.map(|target| StandIn { target, hosts }));
    }
    stand_ins
}
