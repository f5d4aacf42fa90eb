//! Version gates: raises the format level, and reports nodes that cannot do what they are asked.

use standby_api::reasons::{ConditionReason, EventReason};
use standby_core::View;

use super::planner::Planner;
use crate::health::compatibility::mismatches;
use crate::model::{NodeFacts, Observation, Precondition};

impl Planner<'_> {
    /// Raises the format level to `spec.formatLevel`. It is recorded with a new epoch of the same nodes,
    /// so that no node learns of it before it is durable.
    pub(super) fn raise_level(&mut self, view: &View) {
        let observation = self.ctx.observation;
        let level = observation.cluster.desired.format_level;
        if level <= observation.level() || self.plan.view_to_record().is_some() {
            return;
        }
        let what = format!("raise the format level to {level}");
        if let Err(blocker) = check_all_support(observation, level) {
            return self.plan.defer(what, format!("waiting for {blocker}"));
        }
        if let Some(next) = self.unchanged_successor(view) {
            self.plan.raised_level = Some(level);
            let why = format!("{what}: every node supports it");
            self.record(next, Precondition::View(view.clone()), &why);
        }
    }

    /// Emits an Event for each node that does not fit the cluster or refused a command.
    pub(super) fn warn_about_compatibility(&mut self) {
        let observation = self.ctx.observation;
        for mismatch in mismatches(observation) {
            let reason = match mismatch.reason {
                ConditionReason::UnsupportedImage => EventReason::UnsupportedImage,
                _ => EventReason::InterfaceMismatch,
            };
            self.plan.emit(reason, mismatch.message);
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
        if !observation.is_active(&name) || observation.is_outdated(&name) {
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
