//! Reasons for refusing to participate fully: their precedence, and what clears each.

use super::{Fault, RefusalReason, Replica};

impl Replica {
    pub(super) fn bars_primacy(&self) -> bool {
        !self.has(Fault::DamagedMayLead)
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
    pub(super) fn reported_doubt(&self) -> Option<RefusalReason> {
        let conflict = self.conflict.filter(|_| self.is_conflicted());
        let conflict = conflict.map(|epoch| RefusalReason::ConflictingView { epoch });
        let barring = self.refusal.clone().filter(RefusalReason::bars_primacy);
        barring
            .or(conflict)
            .or_else(|| self.doubt_of_standing())
            .or_else(|| self.refusal.clone())
    }

    /// Clears a `ForeignView` refusal. Called when this cluster's view arrives, or when no foreign
    /// view has arrived for a while: the sender had the wrong node.
    pub(super) fn forgive_foreigner(&mut self) {
        if matches!(self.refusal, Some(RefusalReason::ForeignView { .. })) {
            self.refusal = None;
        }
    }

    /// Sets the refusal reason. One that bars primacy is never replaced; it lasts until the volume
    /// is discarded.
    pub(super) fn raise_doubt(&mut self, refusal: RefusalReason) {
        let stands = self
            .refusal
            .as_ref()
            .is_some_and(RefusalReason::bars_primacy);
        if !stands {
            self.refusal = Some(refusal);
            self.doubted_at = self.now;
        }
    }

    /// Clears a refusal that concerned only the previous primary.
    pub(super) fn forgive_primary(&mut self) {
        if matches!(
            self.refusal,
            Some(RefusalReason::PrimaryLacksCommitted { .. })
        ) {
            self.refusal = None;
        }
    }
}
