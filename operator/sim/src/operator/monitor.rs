//! A follower's monitoring of a primary on the leader's host.

use std::collections::BTreeMap;

use standby_core::View;
use standby_operator_core::reconciler::{Monitoring, monitored_nodes};

use super::observe::FirstSeen;
use crate::workload::Workload;
use crate::world::World;

impl<W: Workload> World<W> {
    /// Passes the election's choice of a host on to the actor.
    pub(super) fn update_monitored_host(&mut self, which: usize) {
        let now = self.operator_now(which);
        let operator = &mut self.operators[which];
        let own = format!("h{}", operator.host);
        let host = operator.election.monitored_host(Some(&own), now);
        if !operator.leading && host != operator.monitored_host.as_deref() {
            operator.monitored_host = host.map(str::to_owned);
            self.wake(which);
        }
    }

    /// Takes the place of a pass while the operator does not lead.
    pub(super) fn monitor(&mut self, which: usize) {
        let monitoring = self.evaluate_monitored(which).unwrap_or_else(|| {
            self.sync_streams(which, &BTreeMap::new());
            if let Some(actor) = self.actor(which) {
                actor.stop_monitoring();
            }
            Monitoring::default()
        });
        let operator = &mut self.operators[which];
        let silent_host = operator.monitored_host.clone();
        let silent_host = silent_host.filter(|_| monitoring.host_lost);
        let is_new = silent_host.is_some() && silent_host != operator.silent_host;
        operator.silent_host = silent_host;
        // A read of the Lease that is in flight will see the evidence.
        if is_new && operator.election_due.is_some() {
            self.schedule_election(which, 0);
        }
        self.end_pass(which, monitoring.requeue);
    }

    /// Evaluates the cluster, or returns `None` if it is not to be monitored.
    fn evaluate_monitored(&mut self, which: usize) -> Option<Monitoring> {
        let moment = self.operator_moment(which);
        let operator = &self.operators[which];
        let leader_host = &operator.monitored_host.clone()?;
        let view = View::try_from(operator.cache.view.1.as_deref()?).ok()?;
        let resource = operator.cache.cluster.1.clone()?;
        let nodes = self.cached_nodes(which, &mut FirstSeen::default());
        let mut nodes = monitored_nodes(&view, nodes, leader_host, None)?;
        self.actor(which)?.load_spec(resource, &[], None, moment);
        let facts = self.observe_streams(which, &mut nodes)?;
        let reconciler = &mut self.actor(which)?.reconciler;
        Some(reconciler.monitor(facts, &view, nodes, leader_host, moment.wall))
    }
}
