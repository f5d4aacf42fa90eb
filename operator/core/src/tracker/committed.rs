//! Tracks the highest reported commit index in order to detect rolled-back volumes (V11).

use std::collections::BTreeMap;

use standby_core::{Epoch, Index, Micros, NodeId, View};

use crate::model::{NodeReport, Observation};

/// How much of the log is known to be committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Watermark {
    /// The highest reported commit index.
    index: Index,
    /// The latest epoch whose primary was seen serving, which proves that its opening entry is
    /// committed.
    served: Epoch,
    /// The epoch in which the watermark last advanced.
    epoch: Epoch,
    /// When the report that advanced it arrived.
    reported_at: Micros,
}

impl Watermark {
    fn is_reached_by(&self, report: &NodeReport) -> bool {
        report.last.index >= self.index && report.last.epoch >= self.served
    }
}

/// The commit watermark, and the processes whose logs are known to reach it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Committed {
    watermark: Option<Watermark>,
    /// For each complete node, the run of its process that was seen with every committed entry.
    intact_runs: BTreeMap<NodeId, String>,
}

impl Committed {
    /// Advances the watermark from the report of a node that has adopted `view`.
    pub(super) fn observe_report(
        &mut self,
        observation: &Observation,
        view: &View,
        report: &NodeReport,
    ) {
        if !view.complete.contains(&report.node)
            && !replica_commit_is_current(observation, view, report)
        {
            return;
        }
        let known = self.watermark.unwrap_or_default();
        let served = if report.serving { view.epoch } else { Epoch(0) };
        if report.commit > known.index || served > known.served {
            self.watermark = Some(Watermark {
                index: known.index.max(report.commit),
                served: known.served.max(served),
                epoch: view.epoch,
                reported_at: report.at,
            });
        }
    }

    /// Marks the runs whose logs reach the watermark as intact.
    ///
    /// The primary of this epoch must have been seen serving: otherwise every process may have
    /// restarted, and the watermark may be far too low. Runs with an unconfirmed log are skipped,
    /// because more may have been committed than was reported.
    pub(super) fn mark_intact_runs(&mut self, observation: &Observation, view: &View) {
        self.intact_runs
            .retain(|node, _| view.complete.contains(node));
        let Some(watermark) = self.watermark.filter(|known| known.served == view.epoch) else {
            return;
        };
        for report in observation.live_reports() {
            let is_intact = view.complete.contains(&report.node)
                && !report.log_may_be_truncated(view)
                && report.at >= watermark.reported_at
                && watermark.is_reached_by(report);
            if is_intact {
                self.intact_runs
                    .insert(report.node.clone(), report.run.clone());
            }
        }
    }

    /// Drops the watermark if `is_discarded` holds for the epoch in which it was reported.
    pub(super) fn forget_if(&mut self, is_discarded: impl Fn(Epoch) -> bool) {
        self.watermark = self.watermark.filter(|known| !is_discarded(known.epoch));
    }

    /// Whether the reporting process was seen with every committed entry and has not restarted
    /// since.
    pub(crate) fn is_intact(&self, report: &NodeReport) -> bool {
        self.intact_runs.get(&report.node) == Some(&report.run)
    }

    /// The commit index that a complete node's log fails to reach, which means that its volume was
    /// rolled back (V11). Only a report that arrived after the watermark, from a run not marked
    /// intact, is evidence of that.
    pub(crate) fn missing_from(&self, view: &View, report: &NodeReport) -> Option<Index> {
        let watermark = self.watermark?;
        let is_evidence = view.complete.contains(&report.node)
            && report.at >= watermark.reported_at
            && !self.is_intact(report);
        (is_evidence && !watermark.is_reached_by(report)).then_some(watermark.index)
    }
}

/// Whether data loss was approved in an epoch after `epoch`.
pub(super) fn loss_approved_after(observation: &Observation, epoch: Epoch) -> bool {
    observation
        .losses
        .iter()
        .any(|loss| u64::try_from(loss.epoch).is_ok_and(|approved_in| approved_in > epoch.0))
}

/// Whether a replica's commit index belongs to the current history. An approved data loss may have
/// discarded its entries. The record of that approval may itself be lost with the API server's
/// store, but a complete node then has entries of a later epoch.
fn replica_commit_is_current(observation: &Observation, view: &View, replica: &NodeReport) -> bool {
    let replica_epoch = replica.last.epoch;
    let latest = view
        .complete
        .iter()
        .filter_map(|node| observation.live(node))
        .map(|report| report.last.epoch)
        .max();
    !loss_approved_after(observation, replica_epoch)
        && latest.is_some_and(|latest| latest <= replica_epoch)
}
