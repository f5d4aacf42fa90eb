//! On what a planned view rests: what must be recorded at the moment it is written, and what it says of
//! the consent it took. Nothing here reads or writes.

use standby_api::{Consent, ConsentKind, DataLoss};
use standby_core::View;

use super::Recovery;

/// The longest text of what may be lost: the schema's limit.
const MAY_LOSE_LENGTH_MAX: usize = 1_000;

/// What a view is recorded on top of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Precondition {
    /// Nothing: there must be no view object.
    NoView,
    /// This recorded view, and no other.
    View(View),
    /// This recorded view, and a person's consent to losing what the promoted node lacks.
    DataLoss {
        /// The recorded view.
        view: View,
        /// What is kept for ever.
        record: DataLoss,
    },
    /// Nothing, or something older than the nodes have: every node was asked, or a person consented to
    /// going on without (V10).
    Recovery {
        /// What is recorded, if anything.
        recorded: Option<View>,
        /// The proof.
        recovery: Recovery,
        /// What is kept for ever, if it took consent.
        record: Option<DataLoss>,
    },
}

impl Precondition {
    /// What may be lost by it, and is kept for ever.
    #[must_use]
    pub fn loss(&self) -> Option<&DataLoss> {
        match self {
            Self::NoView | Self::View(_) => None,
            Self::DataLoss { record, .. } => Some(record),
            Self::Recovery { record, .. } => record.as_ref(),
        }
    }

    /// Whether `recorded` is exactly what was planned on.
    #[must_use]
    pub fn holds(&self, recorded: Option<&View>) -> bool {
        match self {
            Self::NoView => recorded.is_none(),
            Self::View(view) | Self::DataLoss { view, .. } => recorded == Some(view),
            Self::Recovery { recorded: was, .. } => recorded == was.as_ref(),
        }
    }

    /// Whether the API server's store was put back, or lost the view: whatever else was written there
    /// before may be gone or older too.
    #[must_use]
    pub fn is_recovery(&self) -> bool {
        matches!(self, Self::Recovery { .. })
    }

    /// What `next` says of the consent to it, if no rule allows it by itself.
    ///
    /// # Panics
    /// Never: an epoch would have to pass 63 bits.
    #[must_use]
    pub fn approval(&self, next: &View) -> Option<Consent> {
        let (kind, by, why, may_lose) = match self {
            Self::NoView | Self::View(_) => return None,
            Self::DataLoss { record, .. } => (
                ConsentKind::AcceptDataLoss,
                record.by.clone(),
                record.why.clone(),
                format!(
                    "what was acknowledged after entry {}, up to entry {}",
                    record.from,
                    record.loses_up_to.unwrap_or_default()
                ),
            ),
            // V10: continuing a lost view names its evidence.
            Self::Recovery {
                recovery,
                record: None,
                ..
            } => (
                ConsentKind::Recovery,
                "standby-operator".into(),
                "the view object was lost or restored, and every node was asked".into(),
                format!("nothing: {}", recovery.evidence),
            ),
            Self::Recovery {
                recovery,
                record: Some(record),
                ..
            } => (
                ConsentKind::Recovery,
                record.by.clone(),
                record.why.clone(),
                format!(
                    "what nodes that could not be asked acknowledged; asked: {}",
                    recovery.evidence
                ),
            ),
        };
        Some(Consent {
            kind,
            epoch: i64::try_from(next.epoch.0).expect("an epoch grows by one a change"),
            by,
            why,
            may_lose: may_lose.chars().take(MAY_LOSE_LENGTH_MAX).collect(),
        })
    }
}
