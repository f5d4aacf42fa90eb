//! Plans the endpoint of the read-write Service, and when to reconsider those of `NAME-ha`.

use standby_api::reasons::Phase;
use standby_core::{Micros, View};

use super::planner::Planner;
use crate::limits;
use crate::model::Action;
use crate::rules::Context;

impl Planner<'_> {
    /// A follower that stays behind wakes nothing.
    pub(super) fn watch_forwarders(&mut self) {
        if self.ctx.tracker.forwarders.suspects_any() {
            self.plan.poll(limits::FORWARDER_DETACHED_MS);
        }
    }

    /// Publishes the recorded primary at once, or after a switchover as soon as it serves. The
    /// endpoint is withdrawn only when the primary has failed and no node can be promoted, because
    /// a second change within a second takes up to a second to reach the hosts.
    pub(super) fn plan_endpoint(&mut self, view: &View) {
        let Context {
            observation,
            tracker,
            now,
        } = self.ctx;
        if matches!(
            self.situation.phase,
            Phase::FailoverBlocked
                | Phase::AwaitingManualFailover
                | Phase::PrimaryFenced
                | Phase::Starting
        ) {
            let failed_for = tracker.timers.primary_failed.elapsed(now);
            let outage = failed_for.max(tracker.timers.stepped_down.elapsed(now));
            if self
                .plan
                .wait_for(outage, Micros::from_millis(limits::WITHDRAW_AFTER_MS))
            {
                let why = "the primary has failed and no node can be promoted: refuse connections \
                     at once";
                self.plan.act(Action::WithdrawEndpoint, why);
            }
            return;
        }
        if tracker.old_primary_is_forwarding(observation, now) {
            return self.plan.poll(limits::REPLAN_MIN_MS);
        }
        let node = view.primary.name.clone();
        if let Some(address) = observation.pod(&node).and_then(|pod| pod.ip.clone()) {
            let why = format!("{node} is primary in epoch {}", view.epoch);
            self.plan
                .act(Action::PublishEndpoint { node, address }, why);
        }
    }
}
