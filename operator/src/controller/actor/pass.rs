//! Drives the reconciler through one pass by executing its effects.

use std::collections::BTreeMap;
use std::sync::Arc;

use kube::ResourceExt;
use standby_api::{StandbyCluster, StandbyClusterSpec};
use standby_core::detect::Thresholds;
use standby_operator_core::model::{NodeFacts, Observation, cluster_facts};
use standby_operator_core::observe::{self, Objects, RelayObjects};
use standby_operator_core::reconciler::{
    CachedSlices, Effect, EndpointWrite, Input, Requeue, SpecContext, Urgency, ViewHints,
};
use standby_operator_core::resources::endpoint_slice::Family;
use standby_operator_core::spec::validate::ValidatedCluster;

use super::events::api_failure;
use super::{Actor, Done, telemetry};
use crate::controller::apply::{StepError, endpoints, pki, view};
use crate::k8s::cache::InvalidCluster;
use crate::k8s::call::{ENDPOINT, FAILOVER, TAKEOVER};
use crate::nodes::stream::NodeStream;

impl Actor {
    /// Runs one pass for the cached resource.
    pub(super) async fn run_pass(
        &mut self,
        cached: Result<StandbyCluster, Box<InvalidCluster>>,
    ) -> Requeue {
        let resource = self.load_spec(cached);
        self.written.forget_overwritten_status(&resource);
        self.request_slot();
        let mut input = match self.load_identity(&resource).await {
            Ok(()) => Input::Start(self.view_hints()),
            Err(error) => Input::StartFailed(error.to_string()),
        };
        loop {
            let mut effects = self.reconciler.handle(input, self.context.clock.moment());
            let last = effects.pop().expect("every step of a pass has an effect");
            for effect in effects {
                self.execute_now(effect);
            }
            input = match last {
                Effect::ReadView(urgency) => {
                    let watermark = self.context.caches.view_watermark(&self.key);
                    let policy = match urgency {
                        Urgency::Failover => FAILOVER,
                        Urgency::Takeover => TAKEOVER,
                    };
                    let result = view::read(&self.context, &self.key, policy).await;
                    let result = result.map(|found| found.map(Box::new)).map_err(api_failure);
                    Input::ViewRead { result, watermark }
                }
                Effect::Observe => {
                    let observation = Box::new(self.observe(&resource));
                    Input::Observed(observation, self.cached_slices())
                }
                Effect::WriteView(write) => {
                    let result = view::write(&self.context, &self.key, &write).await;
                    Input::ViewWritten(result.map(Box::new).map_err(api_failure))
                }
                Effect::ScheduleBackground { round, actions } => {
                    let deferred = self.schedule_background(&round, actions);
                    Input::BackgroundScheduled { deferred }
                }
                Effect::Requeue(requeue) => return requeue,
                other => unreachable!("{other:?} does not continue the pass"),
            };
        }
    }

    /// Asks for a slot if the cluster is ready to take a new node image.
    fn request_slot(&mut self) {
        if self.reconciler.awaits_slot() {
            let context = &self.context;
            let settings = &self.context.settings;
            let name = format!("{}/{}", self.key.namespace, self.key.name);
            let fleet = || context.caches.standings(&settings.node_image);
            let verdict = context.admissions.request(&name, fleet, settings);
            self.reconciler
                .on_admission(verdict, context.clock.moment().wall);
        }
    }

    /// Executes an effect that the pass does not wait for.
    pub(super) fn execute_now(&mut self, effect: Effect) {
        match effect {
            Effect::Planned(round) => {
                let reachability = &self.context.reachability;
                reachability.record(&self.key, &round.observation);
                let now = self.context.clock.now();
                if self.context.balance.lock().record(&self.key, &round, now) {
                    self.wake.notify_one();
                }
                self.last_round = Some(round);
            }
            Effect::CommandNodes(commands) => self.command_nodes(&commands),
            Effect::PublishEndpoint(write) => self.publish_endpoint(write),
            Effect::Emit(event) => self.emit(&event),
            Effect::Report(report) => telemetry::record(&self.context.metrics, report),
            Effect::Wake => self.wake.notify_one(),
            Effect::ReadView(_)
            | Effect::Observe
            | Effect::WriteView(_)
            | Effect::ScheduleBackground { .. }
            | Effect::Requeue(_) => unreachable!("{effect:?} must be the last effect of a step"),
        }
    }

    /// The spec in effect during a pass.
    pub(super) fn cluster(&self) -> Arc<ValidatedCluster> {
        let cluster = self.reconciler.spec().cluster();
        cluster.expect("a pass starts only with a spec").clone()
    }

    /// Passes the cached resource to the reconciler. One that cannot be deserialized gets a placeholder spec.
    pub(super) fn load_spec(
        &mut self,
        stored: Result<StandbyCluster, Box<InvalidCluster>>,
    ) -> StandbyCluster {
        let context = &self.context;
        let key = &self.key;
        let (resource, decode_error) = match stored {
            Ok(resource) => (resource, None),
            Err(invalid) => {
                let invalid = *invalid;
                let resource = invalid.remainder.unwrap_or_else(|| {
                    let mut spec = StandbyClusterSpec::for_unread();
                    // A failover must publish the port that the nodes listen on.
                    spec.interface = context.caches.served_interface(key).unwrap_or_default();
                    let mut resource = StandbyCluster::new(&key.name, spec);
                    resource.metadata = invalid.metadata;
                    resource
                });
                (resource, Some(invalid.error))
            }
        };
        let uid = resource.uid().unwrap_or_default();
        let caches = &context.caches;
        let spec_context = SpecContext {
            settings: &context.settings,
            adopted_id: &|| {
                let pvcs = caches.pvcs(key);
                caches.with_view(key, |view| {
                    observe::adopted_id(view, &pvcs, &key.name, &uid)
                })
            },
            highest_serial: &|| observe::highest_serial(&caches.objects(key, &uid)),
            name_conflict: &|prefix| caches.name_conflict(key, prefix),
        };
        let error = decode_error.as_deref();
        let moment = context.clock.moment();
        self.reconciler
            .load_spec(&resource, error, &spec_context, moment);
        resource
    }

    /// Reads the TLS identity for the streams if it is not known yet. A cluster that is being deleted needs none,
    /// and the permission to read it may have been deleted with the namespace.
    pub(super) async fn load_identity(&self, resource: &StandbyCluster) -> Result<(), StepError> {
        let has_spec = self.reconciler.spec().cluster().is_some();
        let deleting = resource.metadata.deletion_timestamp.is_some();
        if has_spec
            && !deleting
            && self.tls.borrow().is_none()
            && let Some(tls) =
                pki::identity(&self.context, &self.key, self.reconciler.uid()).await?
        {
            self.set_identity(Arc::new(tls));
        }
        Ok(())
    }

    /// The cluster's cached pods and PVCs.
    pub(super) fn objects(&self) -> Objects<'_> {
        (self.context.caches).objects(&self.key, self.reconciler.uid())
    }

    fn view_hints(&self) -> ViewHints {
        ViewHints {
            cached_epoch: self.context.caches.view_epoch(&self.key),
            adopted_epoch: self.streams.values().filter_map(NodeStream::adopted).max(),
        }
    }

    /// Collects the facts from the caches and streams, and starts or stops streams to match the pods.
    fn observe(&mut self, resource: &StandbyCluster) -> Observation {
        let cluster = self.cluster();
        let now = self.context.clock.now();
        let mut facts = cluster_facts(&cluster, resource);
        self.observe_backups(resource, &mut facts);
        self.volumes.mark_classes(&mut facts);
        let caches = &self.context.caches;
        if let Some(relay) = &mut facts.relay
            && relay.routing.has_host_relays()
        {
            let daemon_set = caches.relays.daemon_set(&self.key);
            let pods = caches.relays.pods(&self.key);
            let objects = RelayObjects {
                status: caches.relays.hosts(&self.key),
                template: (daemon_set.as_ref()).and_then(|set| set.spec.template.spec.as_ref()),
                pods: pods.as_deref(),
            };
            observe::relays(&objects, caches.hosts(), facts.hibernated, relay);
        }
        let hosts = || caches.hosts().collect();
        self.volumes.place(caches.hosts_version(), hosts);
        let mut nodes = observe::nodes(
            &caches.objects(&self.key, self.reconciler.uid()),
            &self.volumes,
            &mut self.first_seen,
            now,
        );
        observe::mark_movable(hosts, &self.volumes, &cluster, &mut nodes);
        self.observe_streams(&cluster, &facts.thresholds, &mut nodes);
        if let Some(relay) = &mut facts.relay {
            let moves_clients = cluster.profile().forwarding_port.is_some();
            observe::starved_relays(
                || {
                    self.context
                        .caches
                        .relays
                        .pods(&self.key)
                        .unwrap_or_default()
                },
                nodes.values(),
                moves_clients,
                relay,
            );
        }
        let wall = self.context.clock.moment().wall;
        let mut observation = self.reconciler.observation(facts, nodes, wall);
        self.context
            .balance
            .lock()
            .inform(&self.key, &mut observation, now);
        observation
    }

    /// Starts or stops streams to match `nodes`, and adds each stream's state and last report to them.
    pub(super) fn observe_streams(
        &mut self,
        cluster: &ValidatedCluster,
        thresholds: &Thresholds,
        nodes: &mut BTreeMap<String, NodeFacts>,
    ) {
        self.sync_streams(cluster, nodes);
        let now = self.context.clock.now();
        for (name, node) in nodes {
            if let Some(stream) = self.streams.get(name) {
                (node.stream, node.report) = stream.state(now, thresholds);
            }
        }
    }

    pub(super) fn cached_slices(&self) -> CachedSlices {
        let caches = &self.context.caches;
        CachedSlices {
            lists: caches.slice_lists(),
            v4: caches.slice_version(&self.key, Family::V4),
            v6: caches.slice_version(&self.key, Family::V6),
            reapply_interval: self.reapply_interval(),
        }
    }

    fn publish_endpoint(&self, write: EndpointWrite) {
        let context = self.context.clone();
        let cluster = self.cluster();
        self.spawn(async move {
            let endpoint = &write.endpoint;
            let policy = match write.urgency {
                Urgency::Failover => ENDPOINT,
                Urgency::Takeover => TAKEOVER,
            };
            let written =
                endpoints::read_write(&context, &cluster, endpoint, write.version, policy);
            Done::Endpoint(endpoint.family, written.await)
        });
    }
}
