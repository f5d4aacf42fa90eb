//! What an operator inherits from the one before. Never anything that a promotion rests on: a status is old.

use standby_api::{FailoverStatus, StandbyClusterStatus};
use standby_core::Index;

use super::Tracker;
use crate::judge::FailureReason;
use crate::status::Moment;

impl Tracker {
    /// Takes over from the status which failovers on suspicion there were before this operator looked
    /// after the cluster, who failed, and what was committed: its nodes may have gone with the last operator.
    pub fn restore_from_status(&mut self, status: &StandbyClusterStatus, moment: Moment) {
        let commits = status
            .nodes
            .iter()
            .filter_map(|row| u64::try_from(row.commit_index?).ok());
        self.highest = commits.map(Index).fold(self.highest, Index::max);
        let failovers = &status.failovers;
        let on_suspicion = |row: &&FailoverStatus| {
            let reasons = [FailureReason::Unreachable, FailureReason::WritePathStuck];
            reasons.iter().any(|reason| reason.to_string() == row.fault)
        };
        let times = failovers.iter().filter(on_suspicion);
        self.suspicion_failovers = times.map(|row| moment.at(row.time.0)).collect();
        self.suspicion_failovers.sort_unstable();
        let planned = FailureReason::Handover.to_string();
        for row in failovers.iter().filter(|row| row.fault != planned) {
            let at = self.last_failed.entry(row.from.clone()).or_default();
            *at = moment.at(row.time.0).max(*at);
        }
    }
}
