//! What was committed, as nodes have told, and whose volume lacks some of it (V11).

use standby_core::{Epoch, Index, Micros, View};

use super::Tracker;
use crate::observe::{NodeFacts, NodeReport, Observation};

/// What is known to be committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Committed {
    /// Up to here.
    pub index: Index,
    /// The entry that opened this epoch is committed: its primary served.
    pub served: Epoch,
    /// The epoch in which that was told.
    pub epoch: Epoch,
    /// When the report that told it arrived.
    pub told_at: Micros,
}

impl Committed {
    fn is_held_by(&self, report: &NodeReport) -> bool {
        report.last.index >= self.index && report.last.epoch >= self.served
    }
}

/// Whether somebody has consented to a loss in a later epoch than this.
fn loss_after(observation: &Observation, epoch: Epoch) -> bool {
    let mut losses = observation.losses.iter();
    losses.any(|loss| u64::try_from(loss.epoch).is_ok_and(|loss| loss > epoch.0))
}

/// Whether what a replica knows to be committed still counts. Not if it may have been given up by consent, of which the record
/// may have been lost with the API's store: a complete node has entries of a later epoch then.
fn is_witness(observation: &Observation, view: &View, replica: &NodeReport) -> bool {
    let written = replica.last.epoch;
    let complete = view
        .complete
        .iter()
        .filter_map(|node| observation.live(node));
    let latest = complete.map(|report| report.last.epoch).max();
    !loss_after(observation, written) && latest.is_some_and(|latest| latest <= written)
}

impl Tracker {
    pub(super) fn saw_committed(
        &mut self,
        observation: &Observation,
        view: &View,
        report: &NodeReport,
    ) {
        if !view.complete.contains(&report.node) && !is_witness(observation, view, report) {
            return;
        }
        let known = self.committed.unwrap_or_default();
        let served = if report.serving { view.epoch } else { Epoch(0) };
        if report.commit > known.index || served > known.served {
            self.committed = Some(Committed {
                index: known.index.max(report.commit),
                served: known.served.max(served),
                epoch: view.epoch,
                told_at: report.at,
            });
        }
    }

    /// Notes which runs have all that is known to be committed, in an epoch whose primary was seen serving:
    /// otherwise they may have begun after everything had ended, and little may be known. Not those that began after
    /// their logs were last compared with a primary's: more may have been committed than was reported.
    pub(super) fn saw_whole(&mut self, observation: &Observation, view: &View) {
        self.intact_runs
            .retain(|node, _| view.complete.contains(node));
        let known = self.committed.filter(|known| known.served == view.epoch);
        let Some(known) = known else { return };
        for report in observation.nodes.values().filter_map(NodeFacts::live) {
            let has = view.complete.contains(&report.node)
                && !report.may_be_shortened(view)
                && report.at >= known.told_at
                && known.is_held_by(report);
            if has {
                self.intact_runs
                    .insert(report.node.clone(), report.run.clone());
            }
        }
    }

    /// What was committed stays so, until somebody consents to losing it, or the name is another cluster's.
    pub(super) fn forget_given_up(&mut self, observation: &Observation, view: &View) {
        let known = self.highest_view.as_ref();
        let another = known.is_some_and(|known| known.cluster_id != view.cluster_id);
        let given_up = |epoch: Epoch| another || loss_after(observation, epoch);
        self.committed = self.committed.filter(|known| !given_up(known.epoch));
        self.refusing.retain(|_, (_, epoch)| !given_up(*epoch));
    }

    /// What was committed and a node's log lacks, although the node had every acknowledged write: its volume
    /// was put back to an earlier state (V11). Only what it says after that was told counts against it, and
    /// only of a process that has begun since.
    #[must_use]
    pub fn lacks(&self, view: &View, report: &NodeReport) -> Option<Index> {
        let known = self.committed?;
        let may = view.complete.contains(&report.node)
            && report.at >= known.told_at
            && self.intact_runs.get(&report.node) != Some(&report.run);
        (may && !known.is_held_by(report)).then_some(known.index)
    }
}
