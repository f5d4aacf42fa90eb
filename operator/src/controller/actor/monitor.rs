//! The actor's work while this replica does not lead. If the primary or a standby is on the leader's host or in
//! its zone, it keeps streams to the nodes, and reports a loss on that host to the election. The streams carry over
//! into the first pass.

use std::collections::BTreeMap;

use kube::ResourceExt;
use standby_api::StandbyCluster;
use standby_core::{Micros, View};
use standby_operator_core::model::{NodeFacts, cluster_facts};
use standby_operator_core::observe::host::zone;
use standby_operator_core::observe::{self, FirstSeen, Hosts as _};
use standby_operator_core::reconciler::{Monitoring, Reconciler, Step, monitored_nodes};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, info_span};

use super::{Actor, telemetry};
use crate::k8s::cache::InvalidCluster;
use crate::leader::leadership::Role;
use crate::nodes::stream::NodeStream;

type Cached = Result<StandbyCluster, Box<InvalidCluster>>;

impl Actor {
    /// Returns `true` once this replica leads, and `false` if the cluster is deleted or `stop` is canceled first.
    pub(super) async fn monitor_until_leading(&mut self, stop: &CancellationToken) -> bool {
        let mut connected = false;
        let mut reaches_a_node = false;
        let mut identity_read_at = self.context.clock.now();
        let leads = loop {
            let Role::Follower { monitored_host } = self.context.leadership.role() else {
                break true;
            };
            let Some(cached) = self.context.caches.cluster(&self.key) else {
                break false;
            };
            self.expire_identity(&mut identity_read_at);
            let span =
                info_span!("cluster", namespace = %self.key.namespace, cluster = %self.key.name);
            // Boxed so that an idle actor does not hold the memory for the API call.
            let monitoring = Box::pin(self.monitor(cached, monitored_host.as_deref()));
            let monitoring = monitoring.instrument(span).await;
            let monitoring = monitoring.unwrap_or_else(|| self.stop_monitoring());
            let lost_on = monitored_host.filter(|_| monitoring.host_lost);
            self.context.leadership.set_silent_host(&self.key, lost_on);
            let change = i64::from(monitoring.connected) - i64::from(connected);
            self.context.metrics.monitored_clusters.add(change);
            connected = monitoring.connected;
            reaches_a_node = monitoring.reaches_a_node;
            let clock = self.context.clock;
            tokio::select! {
                () = self.wake.notified() => {}
                () = crate::nodes::stream::sleep_until_due(&monitoring.requeue, &self.streams, clock) => {}
                () = stop.cancelled() => break false,
            }
        };
        self.context.leadership.set_silent_host(&self.key, None);
        let gauge = &self.context.metrics.monitored_clusters;
        gauge.sub(i64::from(connected));
        if !reaches_a_node {
            // The leader may have revoked this identity since it was read.
            self.tls.send_replace(None);
        }
        self.reconciler.take_over();
        leads
    }

    /// Commands nothing for as long as this replica is suspended. Returns `false` if `stop` is canceled first.
    pub(super) async fn wait_while_suspended(&mut self, stop: &CancellationToken) -> bool {
        while self.context.leadership.role() == Role::Suspended {
            self.streams
                .values()
                .for_each(NodeStream::withdraw_commands);
            self.backups.close_sessions();
            if stop
                .run_until_cancelled(self.wake.notified())
                .await
                .is_none()
            {
                return false;
            }
        }
        true
    }

    /// Makes the next evaluation read the TLS identity again from time to time, because the leader renews it.
    fn expire_identity(&self, read_at: &mut Micros) {
        let now = self.context.clock.now();
        if now.since(*read_at) >= self.reapply_interval() {
            self.tls.send_replace(None);
            *read_at = now;
        }
    }

    /// Evaluates the cluster, or returns `None` if it is not to be monitored.
    async fn monitor(&mut self, cached: Cached, leader_host: Option<&str>) -> Option<Monitoring> {
        let leader_host = leader_host?;
        let view = self.context.caches.view(&self.key)?;
        let view = View::try_from(&view.0.as_ref().ok()?.spec).ok()?;
        let zone = self.zone_to_monitor(leader_host);
        let nodes = self.cached_nodes(&cached);
        let mut nodes = monitored_nodes(&view, nodes, leader_host, zone.as_deref())?;
        let resource = self.load_spec(cached);
        let cluster = self.reconciler.spec().cluster()?.clone();
        // Open connections keep working without the identity.
        if let Err(error) = self.load_identity(&resource).await {
            telemetry::step_failed(&self.context.metrics, Step::Prepare.label(), &error);
        }
        let facts = cluster_facts(&cluster, &resource);
        self.observe_streams(&cluster, &facts.thresholds, &mut nodes);
        let wall = self.context.clock.moment().wall;
        Some(
            self.reconciler
                .monitor(facts, &view, nodes, leader_host, wall),
        )
    }

    /// The leader's zone, unless this replica would be lost with it.
    fn zone_to_monitor(&self, leader_host: &str) -> Option<String> {
        let zone_of = |host: &str| zone(&*self.context.caches.host(host)?);
        let own = self.context.host.as_deref().and_then(zone_of);
        zone_of(leader_host).filter(|zone| Some(zone) != own.as_ref())
    }

    /// The nodes without their history: the leader's timers start when it takes over.
    fn cached_nodes(&self, cached: &Cached) -> BTreeMap<String, NodeFacts> {
        let uid = cached.as_ref().ok().and_then(ResourceExt::uid);
        observe::nodes(
            &self
                .context
                .caches
                .objects(&self.key, &uid.unwrap_or_default()),
            &self.volumes,
            &mut FirstSeen::default(),
            self.context.clock.now(),
        )
    }

    fn stop_monitoring(&mut self) -> Monitoring {
        self.streams.clear();
        self.tls.send_replace(None);
        self.reconciler = Reconciler::default();
        Monitoring::default()
    }
}
