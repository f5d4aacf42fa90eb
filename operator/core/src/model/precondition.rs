//! What must be recorded when a new view is written, and which approval the write relies on.

use standby_api::{Consent, ConsentKind, DataLoss};
use standby_core::{Epoch, Index, View, ViewChange, ViewError};

use crate::spec::requests::RecoveryApproval;

/// The CRD's length limit for `mayLose`.
const MAY_LOSE_LENGTH_MAX: usize = 1_000;

/// Justifies recording a view that is not a successor of the recorded one (V10).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// The highest epoch that nodes reported. The new view must be above it.
    pub above: Epoch,
    /// One line that lists what each node reported.
    pub evidence: String,
    /// The highest index known to be at risk. Set when no promotable node has every acknowledged
    /// write.
    pub loses_up_to: Option<Index>,
    /// The administrator's approval to proceed although some node is unreachable.
    pub approval: Option<RecoveryApproval>,
}

/// The state on top of which a view is recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Precondition {
    /// No view object exists.
    NoView,
    /// Exactly this view is recorded.
    View(View),
    /// Exactly this view is recorded, and the administrator approved losing the writes that the
    /// promoted node lacks.
    DataLoss {
        /// The recorded view.
        view: View,
        /// The permanent record of the loss.
        record: DataLoss,
    },
    /// The view object is missing or older than the nodes' view. Either every node has reported, or
    /// the administrator approved proceeding without some of them (V10).
    Recovery {
        /// The recorded view, if any.
        recorded: Option<View>,
        /// The justification.
        recovery: Recovery,
        /// The permanent record of the possible loss, if an approval was needed.
        record: Option<DataLoss>,
    },
}

impl Precondition {
    /// The data-loss record to store with the new view, if any.
    #[must_use]
    pub fn loss(&self) -> Option<&DataLoss> {
        match self {
            Self::NoView | Self::View(_) => None,
            Self::DataLoss { record, .. } => Some(record),
            Self::Recovery { record, .. } => record.as_ref(),
        }
    }

    /// Whether `recorded` is exactly what the plan assumed.
    #[must_use]
    pub fn holds(&self, recorded: Option<&View>) -> bool {
        match self {
            Self::NoView => recorded.is_none(),
            Self::View(view) | Self::DataLoss { view, .. } => recorded == Some(view),
            Self::Recovery {
                recorded: expected, ..
            } => recorded == expected.as_ref(),
        }
    }

    /// Whether the API server's store was restored from a backup or lost the view. Other objects
    /// may then be missing or stale too.
    #[must_use]
    pub fn is_recovery(&self) -> bool {
        matches!(self, Self::Recovery { .. })
    }

    /// The approval to store in `next`, if the view rules do not allow the change without one.
    ///
    /// # Panics
    /// If the epoch exceeds 63 bits.
    #[must_use]
    pub fn approval(&self, next: &View) -> Option<Consent> {
        let (kind, by, why, may_lose) = match self {
            Self::NoView | Self::View(_) => return None,
            Self::DataLoss { record, .. } => (
                ConsentKind::AcceptDataLoss,
                record.by.clone(),
                record.why.clone(),
                format!(
                    "writes acknowledged after entry {}, up to entry {}",
                    record.from,
                    record.loses_up_to.unwrap_or_default()
                ),
            ),
            // V10: a recovered view cites its evidence.
            Self::Recovery {
                recovery,
                record: None,
                ..
            } => (
                ConsentKind::Recovery,
                "standby-operator".into(),
                "the view object was lost or restored, and every node reported".into(),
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
                    "writes acknowledged by unreachable nodes; reported: {}",
                    recovery.evidence
                ),
            ),
        };
        Some(Consent {
            kind,
            epoch: i64::try_from(next.epoch.0).expect("an epoch fits in 63 bits"),
            by,
            why,
            may_lose: may_lose.chars().take(MAY_LOSE_LENGTH_MAX).collect(),
        })
    }
}

/// Checks that the view rules allow recording `next` on top of `precondition`. Called when the view
/// is planned and again just before it is written.
pub fn check_record(precondition: &Precondition, next: &View) -> Result<ViewChange, ViewError> {
    match precondition {
        Precondition::NoView => next.check_first().map(|()| ViewChange::First),
        Precondition::View(view) => view.check_successor(next),
        Precondition::DataLoss { view, .. } => {
            next.check()?;
            if next.epoch != view.epoch.next() {
                return Err(ViewError::EpochNotNext {
                    must: view.epoch.next(),
                    given: next.epoch,
                });
            }
            if next.can_acknowledge() || next.complete.len() != 1 {
                return Err(ViewError::NewPrimaryNotBare);
            }
            Ok(ViewChange::Promoted)
        }
        Precondition::Recovery {
            recovery, recorded, ..
        } => {
            next.check()?;
            let highest = recorded
                .as_ref()
                .map_or(recovery.above, |view| recovery.above.max(view.epoch));
            if next.epoch <= highest || next.can_acknowledge() {
                return Err(ViewError::EpochNotNext {
                    must: highest.next(),
                    given: next.epoch,
                });
            }
            Ok(ViewChange::Promoted)
        }
    }
}
