//! Reasons for refusing to participate fully: their precedence, and what clears each.

use super::{Mutant, RefusalReason, Replica};

impl Replica {
    pub(super) fn bars_primacy(&self) -> bool {
        !self.has(Mutant::DamagedMayLead)
            && self
                .refusal
                .as_ref()
                .is_some_and(RefusalReason::bars_primacy)
    }

    /// Whether two different views of the stored epoch were received (V10). Nothing is
    /// acknowledged, committed or granted in such an epoch. A later view clears the conflict.
    pub(super) fn is_conflicted(&self) -> bool {
        self.conflict.is_some() && self.conflict == self.view.as_ref().map(|view| view.epoch)
    }

    /// The most severe current refusal reason.
    pub(super) fn reported_refusal(&self) -> Option<RefusalReason> {
        let conflict = self.conflict.filter(|_| self.is_conflicted());
        let conflict = conflict.map(|epoch| RefusalReason::ConflictingView { epoch });
        let barring = self.refusal.clone().filter(RefusalReason::bars_primacy);
        barring
            .or(conflict)
            .or_else(|| self.eligibility_refusal())
            .or_else(|| self.refusal.clone())
    }

    /// Clears a `ForeignView` refusal. Called when this cluster's view arrives, or when no foreign
    /// view has arrived for a while: the sender had the wrong node.
    pub(super) fn clear_foreign_view_refusal(&mut self) {
        if matches!(self.refusal, Some(RefusalReason::ForeignView { .. })) {
            self.refusal = None;
        }
    }

    /// Sets the refusal reason. One that bars primacy is never replaced; it lasts until the volume
    /// is discarded.
    pub(super) fn set_refusal(&mut self, refusal: RefusalReason) {
        let barred = self
            .refusal
            .as_ref()
            .is_some_and(RefusalReason::bars_primacy);
        if !barred {
            self.refusal = Some(refusal);
            self.refusal_set_at = self.now;
        }
    }

    /// Clears a refusal that concerned only the previous primary.
    pub(super) fn clear_primary_refusal(&mut self) {
        if matches!(
            self.refusal,
            Some(RefusalReason::PrimaryLacksCommitted { .. })
        ) {
            self.refusal = None;
        }
    }
}
