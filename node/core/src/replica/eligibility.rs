//! Which views a process run may lead (V3).
//!
//! Primacy belongs to one run, which the view names. After a volume rollback, a view can look new
//! although an earlier run was its primary. Leading it again could put different entries at the
//! same position in two logs. Also, a run may lead a view that can acknowledge only if it led the
//! previous epoch.

use crate::view::View;

use super::{Fault, RefusalReason, Replica, Role};

/// Whether this process run may lead the stored view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// An earlier run stored the view, or the view names another run.
    AnotherRun,
    /// This run stored the view, and may lead if the view names this node.
    Own,
    /// This run stored the view and is its primary, but did not lead the previous epoch. The view
    /// can acknowledge, so an earlier run may already have acknowledged writes in it.
    NotLedBefore,
}

impl Replica {
    /// This run's eligibility for `next`, which it has just stored.
    pub(super) fn standing_in(&self, next: &View) -> Standing {
        if next.primary == self.node && !self.is_for_this_run(next) {
            return Standing::AnotherRun;
        }
        let led = matches!(self.role, Role::Primary(_));
        let comes_from_before = led && self.epoch().next() == next.epoch;
        let risks = next.primary == self.node && next.can_acknowledge();
        if risks && !comes_from_before && !self.has(Fault::LeadUnseenView) {
            Standing::NotLedBefore
        } else {
            Standing::Own
        }
    }

    fn is_for_this_run(&self, view: &View) -> bool {
        let overlooked = self.has(Fault::RunIgnored) || self.has(Fault::LeadUnseenView);
        overlooked || view.run.is_empty() || view.run == self.run
    }

    /// Whether this run may lead the stored view, provided that the view names this node.
    pub(super) fn may_lead(&self) -> bool {
        self.standing == Standing::Own || self.has(Fault::ResumeInSameEpoch)
    }

    /// Why this run does not lead a view that it stored. A later view clears the reason.
    pub(super) fn doubt_of_standing(&self) -> Option<RefusalReason> {
        let view = self.view.as_ref()?;
        (self.standing == Standing::NotLedBefore)
            .then_some(RefusalReason::NotLedBefore { epoch: view.epoch })
    }
}
