//! Version gates: raises the format level, and reports nodes that cannot do what they are asked.

use standby_api::Interface;
use standby_api::reasons::EventReason;
use standby_core::View;

use super::planner::Planner;
use crate::health::compatibility::mismatches;
use crate::limits::LEVEL_SEGMENTS;
use crate::model::{Deferred, NodeFacts, NodeReport, Observation, Precondition};
use crate::rules::rollout;

impl Planner<'_> {
    /// Raises the format level to what the spec or a client's call needs. It is recorded with a new
    /// epoch of the same nodes, so that no node learns of it before it is durable. Older builds
    /// cannot open the volumes afterward, so it is never raised without need.
    pub(super) fn raise_level(&mut self, view: &View) {
        let observation = self.ctx.observation;
        let desired = &observation.cluster.desired;
        let current = observation.level();
        if self.plan.view_to_record().is_some() {
            return;
        }
        // A client's wish matters only if the spec's features do not already need that level.
        let for_clients = observation
            .live_reports()
            .map(|report| report.wants_level)
            .max()
            .filter(|level| *level > current.max(desired.level));
        let mut needed = vec![desired.level, desired.format_level];
        needed.extend(for_clients);
        needed.retain(|level| *level > current);
        // A level that some node lacks must not hold up a lower one. If no needed level is
        // supported, the one to report as blocked is the client's, or else the lowest.
        let is_supported = |level: &u32| check_all_support(observation, *level).is_ok();
        let highest_supported = needed.iter().copied().filter(is_supported).max();
        let lowest = needed.iter().copied().min();
        let Some(level) = highest_supported.or(for_clients).or(lowest) else {
            return;
        };
        let is_for_client = for_clients == Some(level);
        let what = format!("{} to {level}", Deferred::RAISE_LEVEL);
        if let Err(blocker) = check_all_support(observation, level) {
            // The call times out, and the deferred step then leaves the status.
            if is_for_client {
                let message = format!("a client needs format level {level}; waiting for {blocker}");
                self.plan.emit(EventReason::FormatLevelBlocked, message);
            }
            return self.plan.defer(what, format!("waiting for {blocker}"));
        }
        if let Some(next) = self.unchanged_successor(view) {
            self.plan.raised_level = Some(level);
            let cause = if is_for_client {
                "a client"
            } else {
                "the spec"
            };
            let why = format!("{what}: {cause} needs it, and every node supports it");
            self.record(next, Precondition::View(view.clone()), &why);
        }
    }

    /// Starts a new etcd cluster with segments, unless its image predates them or its spec asks for less.
    pub(super) fn raise_first_level(&mut self) {
        let observation = self.ctx.observation;
        let is_ready = |report: &NodeReport| {
            report.supports_level(LEVEL_SEGMENTS)
                && !rollout::is_outdated(observation, &report.node.name)
        };
        let desired = &observation.cluster.desired;
        let asks_for_lower_level = (1..LEVEL_SEGMENTS).contains(&desired.format_level);
        if desired.interface == Interface::Etcd
            && !asks_for_lower_level
            && observation.level() < LEVEL_SEGMENTS
            && observation.live_reports().all(is_ready)
        {
            self.plan.raised_level = Some(LEVEL_SEGMENTS);
        }
    }

    /// Emits an Event for each node that does not fit the cluster or refused a command.
    pub(super) fn warn_about_compatibility(&mut self) {
        let observation = self.ctx.observation;
        for (name, mismatch) in mismatches(observation) {
            let (_, reason) = mismatch.reasons();
            self.plan.emit(reason, mismatch.describe(name));
        }
        for report in observation.live_reports() {
            if let Some(why) = &report.refused_command {
                let message = format!("{} refused a command: {why}", report.node.name);
                self.plan.emit(EventReason::CommandRefused, message);
            }
        }
    }
}

/// Checks that every node supports `level`, and will go on doing so.
fn check_all_support(observation: &Observation, level: u32) -> Result<(), String> {
    for name in observation.wanted_or_running() {
        let Some(report) = observation.live_by_name(&name) else {
            return Err(format!("{name}, which does not report"));
        };
        if !report.supports_level(level) {
            return Err(format!("{name}, whose image does not support it"));
        }
        // Its replacement may run an older image.
        if !observation.is_active(&name) || rollout::is_outdated(observation, &name) {
            return Err(format!("{name}, whose pod is about to be replaced"));
        }
    }
    // An unreachable node that never takes over is not waited for: the feed refuses it until its
    // pod is updated.
    let mut replicas = observation.replicas.values().filter_map(NodeFacts::live);
    match replicas.find(|report| !report.supports_level(level)) {
        Some(old) => Err(format!(
            "{}, whose image does not support it",
            old.node.name
        )),
        None => Ok(()),
    }
}
