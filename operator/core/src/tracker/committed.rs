//! Tracks the highest reported commit index in order to detect rolled-back volumes (V11).
//!
//! The outage that rolls a volume back often restarts the operator too, so the index is also kept in
//! the status. A stale index is still a lower bound, unless a data loss was approved since.

use std::collections::BTreeMap;

use standby_api::CommittedStatus;
use standby_core::{ClusterId, Epoch, Index, Micros, NodeId, View};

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

/// A commit index from the status.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Inherited {
    cluster_id: String,
    epoch: Epoch,
    index: Index,
}

/// The commit watermark, and the processes whose logs are known to reach it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Committed {
    watermark: Option<Watermark>,
    /// What an earlier operator knew, until a primary is seen serving.
    inherited: Option<Inherited>,
    /// For each complete node, the run of its process that was seen with every committed entry.
    intact_runs: BTreeMap<NodeId, String>,
}

impl Committed {
    /// Takes over the index that an earlier operator has stored for the resource `uid`. A restored
    /// resource has another UID, and its volumes may rightly be older than its status.
    pub(crate) fn restore(&mut self, stored: Option<&CommittedStatus>, uid: &str) {
        self.inherited = stored
            .filter(|stored| stored.uid == uid)
            .and_then(|stored| {
                Some(Inherited {
                    cluster_id: stored.cluster_id.clone(),
                    epoch: Epoch(stored.epoch.try_into().ok()?),
                    index: Index(stored.index.try_into().ok()?),
                })
            });
    }

    /// What to store for the next operator.
    pub(crate) fn to_status(
        &self,
        cluster_id: &ClusterId,
        uid: &str,
    ) -> Option<Box<CommittedStatus>> {
        let inherited = self
            .inherited_for(cluster_id)
            .map(|known| (known.index, known.epoch));
        let (index, epoch) =
            inherited.max(self.watermark.map(|known| (known.index, known.epoch)))?;
        let mut status = CommittedStatus::default();
        uid.clone_into(&mut status.uid);
        status.cluster_id = cluster_id.to_string();
        status.epoch = epoch.0.try_into().ok()?;
        status.index = index.0.try_into().ok()?;
        Some(Box::new(status))
    }

    fn inherited_for(&self, cluster_id: &ClusterId) -> Option<&Inherited> {
        self.inherited
            .as_ref()
            .filter(|known| known.cluster_id == cluster_id.to_string())
    }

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
        if report.serving {
            self.inherited = None;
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
        self.inherited.take_if(|known| is_discarded(known.epoch));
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
        self.watermark_missing_from(view, report)
            .max(self.inherited_missing_from(view, report))
    }

    /// The time of an inherited index is unknown, so it counts only against a log that no primary has
    /// checked. A log with entries of a later epoch may belong to a new history.
    fn inherited_missing_from(&self, view: &View, report: &NodeReport) -> Option<Index> {
        let known = self.inherited_for(&view.cluster_id)?;
        let is_evidence = view.complete.contains(&report.node)
            && report.log_may_be_truncated(view)
            && (report.last.epoch..=view.epoch).contains(&known.epoch);
        (is_evidence && report.last.index < known.index).then_some(known.index)
    }

    fn watermark_missing_from(&self, view: &View, report: &NodeReport) -> Option<Index> {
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
