//! The hot path: observe, plan, record the view, tell the nodes, announce; again after each recorded
//! view. What to do is decided in the core.

use std::sync::Arc;

use standby_api::{DataLoss, StandbyCluster};
use standby_core::Epoch;
use standby_operator_core::facts::cluster_facts;
use standby_operator_core::observe::{Observation, Recorded};
use standby_operator_core::plan::{Action, Phase, Plan, plan};
use standby_operator_core::resources::view::merge_losses;
use standby_operator_core::spec::validate::ValidatedCluster;
use tracing::info;

use super::Actor;
use crate::controller::apply::endpoints::{self, Endpoint};
use crate::controller::apply::{StepError, view};
use crate::controller::observe;
use crate::k8s::call::{FAILOVER, TAKEOVER};
use crate::limits::VIEW_WRITES_PER_PASS_MAX;
use crate::nodes::stream::NodeStream;

impl Actor {
    /// Every loss that was ever consented to: beside the view, or in the status if the view was lost.
    pub(super) fn losses(&self) -> Vec<DataLoss> {
        let status = self.status.as_ref();
        let told = status.map_or(&[][..], |status| &status.data_loss);
        merge_losses(self.held.losses(), told)
    }

    pub(super) fn reported_above(&self, epoch: Epoch) -> bool {
        self.streams
            .values()
            .filter_map(NodeStream::adopted)
            .any(|adopted| adopted > epoch)
    }

    fn observe(&mut self, cluster: &Arc<ValidatedCluster>, object: &StandbyCluster) -> Observation {
        let now = self.context.clock.now();
        let facts = cluster_facts(cluster, object);
        let caches = &self.context.caches;
        let hosts = || caches.hosts().collect();
        self.volumes.place(caches.hosts_version(), hosts);
        let mut nodes = observe::nodes(
            &self.context,
            &self.key,
            &self.uid,
            &self.volumes,
            &mut self.seen,
            now,
        );
        observe::mark_movable(hosts, &self.volumes, cluster, &mut nodes);
        self.dial(cluster, &nodes);
        for (name, facts_of_node) in &mut nodes {
            if let Some(stream) = self.streams.get(name) {
                let (state, report) = stream.state(now, &facts.thresholds);
                facts_of_node.stream = state;
                facts_of_node.report = report;
            }
        }
        Observation {
            cluster: facts,
            wall: self.context.clock.moment().wall,
            recorded: self.recorded.clone(),
            losses: self.losses(),
            nodes,
        }
    }

    /// Observes, plans and carries out the hot part, again after each recorded view.
    pub(super) async fn drive(
        &mut self,
        cluster: &Arc<ValidatedCluster>,
        object: &StandbyCluster,
    ) -> (Observation, Plan, bool) {
        let mut failed = false;
        let mut rounds = 0;
        loop {
            rounds += 1;
            self.account_for_attempt();
            let observation = self.observe(cluster, object);
            let now = self.context.clock.now();
            self.memory.observe(&observation, now);
            self.context.reachability.record(&self.key, &observation);
            let plan = plan(&observation, &mut self.memory, now);
            self.hot(cluster, &observation, &plan);
            let due = plan.view_to_record().is_some();
            if !due || failed || rounds > VIEW_WRITES_PER_PASS_MAX {
                return (observation, plan, failed);
            }
            failed = !self.record(cluster, &plan).await;
            self.attempted = Some(Box::new(plan));
        }
    }

    /// Counts and tells a view once it is seen recorded. The answer to its write may have come too late, or never, and a
    /// failover belongs in status, Events and metrics all the same.
    fn account_for_attempt(&mut self) {
        let Recorded::View(view) = &self.recorded else {
            return;
        };
        let is_recorded = |plan: &mut Box<Plan>| {
            plan.view_to_record()
                .is_some_and(|(next, _)| next.agrees_with(view))
        };
        let Some(plan) = self.attempted.take_if(is_recorded) else {
            return;
        };
        let metrics = &self.context.metrics;
        metrics.views_recorded.inc();
        if matches!(plan.phase, Phase::FailingOver | Phase::SwitchingOver) {
            let fault = self.memory.failover.as_ref().map(|f| f.reason.to_string());
            metrics
                .failovers
                .with_label_values(&[&fault.unwrap_or_default()])
                .inc();
        }
        self.memory.view_recorded(view, self.context.clock.now());
        if plan
            .view_to_record()
            .is_some_and(|(_, precondition)| precondition.is_recovery())
        {
            // The read-write slice was put back too.
            self.announced = None;
        }
        self.tell_all(&plan);
    }

    /// Records the planned view. Whether to go on planning at once.
    async fn record(&mut self, cluster: &ValidatedCluster, plan: &Plan) -> bool {
        let Some((next, precondition)) = plan.view_to_record() else {
            return false;
        };
        let losses = self.losses();
        let recorded = view::record(
            &self.context,
            &self.key,
            cluster,
            &mut self.held,
            (next, precondition),
            &losses,
        );
        match recorded.await {
            Ok((change, next)) => {
                info!(epoch = next.epoch.0, ?change, view = %next, why = %plan.why, "recorded");
                self.recorded = Recorded::View(next);
                self.looked = Some(self.context.clock.now());
                true
            }
            Err(StepError::Superseded) => {
                info!("something else was recorded meanwhile; planning anew");
                match view::read(&self.context, &self.key, &mut self.held, FAILOVER).await {
                    Ok(recorded) => {
                        self.recorded = recorded;
                        true
                    }
                    Err(error) => {
                        self.recorded = Recorded::Unknown;
                        self.failed("record", &error);
                        false
                    }
                }
            }
            Err(error) => {
                // Whether it was written is not known: only a live look can tell.
                self.recorded = Recorded::Unknown;
                self.failed("record", &error);
                self.tell_refused(&error);
                false
            }
        }
    }

    /// Orders to nodes and the read-write address. Never waits.
    fn hot(&mut self, cluster: &Arc<ValidatedCluster>, observation: &Observation, plan: &Plan) {
        self.order(cluster, observation, plan);
        let wanted = plan
            .actions
            .iter()
            .find_map(|planned| match &planned.action {
                Action::PublishEndpoint { node, .. } => Some(endpoints::target(observation, node)),
                Action::WithdrawEndpoint => Some(None),
                _ => None,
            });
        let Some(primary) = wanted else { return };
        let family = match &primary {
            Some(target) => {
                standby_operator_core::resources::endpoint_slice::family(target.address)
            }
            None => endpoints::family(observation),
        };
        // What the target can be read for does not matter to the read-write slice.
        let primary = primary.map(|mut target| {
            target.readable = true;
            target
        });
        let announced = Endpoint { primary, family };
        let listed = self.context.caches.slice_lists();
        if std::mem::replace(&mut self.slice_lists, listed) != listed {
            // It may have been put back with the store.
            self.announced = None;
        }
        let stands = self.context.caches.slice_version(&self.key, family);
        if self.background.is_overwritten(stands) {
            info!("somebody else wrote the read-write slice: looking at the recorded view");
            // As after a conflict: another operator may have moved on.
            (self.announced, self.recorded) = (None, Recorded::Unknown);
            self.wake.notify_one();
            return;
        }
        let every = self.background.reapply_interval();
        let now = self.context.clock.now();
        let written = self
            .announced
            .as_ref()
            .is_some_and(|(is, at)| *is == announced && now.since(*at) < every);
        if !written {
            // A new leader says it again of every cluster; only a change is urgent.
            let first = self.announced.is_none() && self.memory.failover.is_none();
            let policy = if first { TAKEOVER } else { FAILOVER };
            self.background.announce(cluster.clone(), announced, policy);
        }
    }
}
