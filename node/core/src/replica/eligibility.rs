//! Which views a process run may lead (V3).
//!
//! Primacy belongs to one run, which the view names. After a volume rollback, a view can look new
//! although an earlier run was its primary. Leading it again could put different entries at the
//! same position in two logs. Also, a run may lead a view that can acknowledge only if it led the
//! previous epoch.

use crate::view::View;

use super::{Mutant, RefusalReason, Replica, Role};

/// Whether this process run may lead the stored view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Eligibility {
    /// An earlier run stored the view, or the view names another run.
    OtherRun,
    /// This run stored the view, and may lead if the view names this node.
    ThisRun,
    /// This run stored the view and is its primary, but did not lead the previous epoch. The view
    /// can acknowledge, so an earlier run may already have acknowledged writes in it.
    NotLedBefore,
}

impl Replica {
    /// This run's eligibility for `next`, which it has just stored.
    pub(super) fn eligibility_for(&self, next: &View) -> Eligibility {
        // The feed may have delivered entries of this epoch or a later one without their view (V12).
        let is_used = next.epoch <= self.log.last().epoch;
        if next.primary == self.node && (is_used || !self.is_for_this_run(next)) {
            return Eligibility::OtherRun;
        }
        let led = matches!(self.role, Role::Primary(_));
        let led_previous_epoch = led && self.epoch().next() == next.epoch;
        let acknowledges_here = next.primary == self.node && next.can_acknowledge();
        if acknowledges_here && !led_previous_epoch && !self.has(Mutant::LeadUnseenView) {
            Eligibility::NotLedBefore
        } else {
            Eligibility::ThisRun
        }
    }

    fn is_for_this_run(&self, view: &View) -> bool {
        let ignored = self.has(Mutant::RunIgnored) || self.has(Mutant::LeadUnseenView);
        ignored || view.run.is_empty() || view.run == self.run
    }

    /// Whether this run may lead the stored view, provided that the view names this node.
    pub(super) fn may_lead(&self) -> bool {
        self.eligibility == Eligibility::ThisRun || self.has(Mutant::ResumeInSameEpoch)
    }

    /// Why this run does not lead a view that it stored. A later view clears the reason.
    pub(super) fn eligibility_refusal(&self) -> Option<RefusalReason> {
        let view = self.view.as_ref()?;
        (self.eligibility == Eligibility::NotLedBefore)
            .then_some(RefusalReason::NotLedBefore { epoch: view.epoch })
    }
}
