//! Reports the nodes that are resyncing.

use standby_api::reasons::EventReason;
use standby_core::Micros;

use super::planner::Planner;
use crate::health::connectivity::primary_reaches;
use crate::limits;
use crate::model::LinkState;

impl Planner<'_> {
    /// Lists the progress of each resync, and emits Events for those that take a while.
    pub(super) fn report_resyncs(&mut self) {
        let observation = self.ctx.observation;
        let resyncs = &self.ctx.tracker.resyncs;
        let threshold = Micros::from_millis(limits::RESYNC_REPORTED_AFTER_MS);
        for report in observation.live_reports() {
            let Some(resync) = resyncs.of(report) else {
                continue;
            };
            let name = &report.node.name;
            let progress = resync.describe(report);
            let is_linked = report.link.is_some_and(|link| link.state == LinkState::Up);
            if is_linked || primary_reaches(observation, name) {
                self.plan.poll(limits::RESYNC_POLL_MS);
                if self.ctx.now.since(resync.since) >= threshold {
                    self.plan
                        .emit(EventReason::Resyncing, format!("{name} {progress}"));
                }
            }
            self.plan.resyncs.insert(name.clone(), progress);
        }
        for (name, took) in resyncs
            .finished
            .iter()
            .filter(|(_, took)| *took >= threshold)
        {
            let message = format!("{name} has caught up after {} s", took.as_millis() / 1_000);
            self.plan.emit(EventReason::CaughtUp, message);
        }
    }
}
