//! What must be recorded when a new view is written, and which approval the write relies on.

use standby_api::{Consent, ConsentKind, DataLoss};
use standby_core::{Epoch, Index, View, ViewChange, ViewError};

use crate::spec::requests::RecoveryApproval;
use crate::spec::sites::Closure;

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

/// Justifies the first view of a site that continues another site's history (V13).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SitePromotion {
    /// The site's closing view, if it was the home before.
    pub recorded: Option<View>,
    /// The highest epoch known in the history. The new view must be above it.
    pub above: Epoch,
    /// Stands for the losses that other sites approved.
    pub inherited: Option<DataLoss>,
    /// The permanent record of a forced promotion.
    pub loss: Option<DataLoss>,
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
    /// Exactly this view is recorded, and the next one closes the site.
    Closing {
        /// The recorded view.
        view: View,
        /// Why and where the site's history ends.
        closure: Box<Closure>,
    },
    /// There is no view or a closing one, and the site takes over from another.
    Site(Box<SitePromotion>),
}

impl Precondition {
    /// The data-loss record to store with the new view, if any.
    #[must_use]
    pub fn loss(&self) -> Option<&DataLoss> {
        match self {
            Self::NoView | Self::View(_) | Self::Closing { .. } => None,
            Self::Site(promotion) => promotion.loss.as_ref(),
            Self::DataLoss { record, .. } => Some(record),
            Self::Recovery { record, .. } => record.as_ref(),
        }
    }

    /// Whether `recorded` is exactly what the plan assumed.
    #[must_use]
    pub fn holds(&self, recorded: Option<&View>) -> bool {
        match self {
            Self::NoView => recorded.is_none(),
            Self::View(view) | Self::DataLoss { view, .. } | Self::Closing { view, .. } => {
                recorded == Some(view)
            }
            Self::Site(promotion) => recorded == promotion.recorded.as_ref(),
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
            Self::NoView | Self::View(_) | Self::Closing { .. } => return None,
            Self::Site(promotion) => match &promotion.loss {
                Some(loss) => (
                    ConsentKind::Recovery,
                    loss.by.clone(),
                    loss.why.clone(),
                    format!(
                        "writes that another site acknowledged after entry {}",
                        loss.from
                    ),
                ),
                None => (
                    ConsentKind::Recovery,
                    "standby-operator".into(),
                    "the site was promoted with the token of the demoted home site".into(),
                    "nothing".into(),
                ),
            },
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
        Precondition::View(view) | Precondition::Closing { view, .. } => view.check_successor(next),
        Precondition::Site(promotion) => {
            check_above(promotion.above, promotion.recorded.as_ref(), next)
        }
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
        } => check_above(recovery.above, recorded.as_ref(), next),
    }
}

/// Checks a view that need not be a successor: it cannot acknowledge, and is above all known ones.
fn check_above(
    above: Epoch,
    recorded: Option<&View>,
    next: &View,
) -> Result<ViewChange, ViewError> {
    next.check()?;
    let highest = recorded.map_or(above, |view| above.max(view.epoch));
    if next.epoch <= highest || next.can_acknowledge() {
        return Err(ViewError::EpochNotNext {
            must: highest.next(),
            given: next.epoch,
        });
    }
    Ok(ViewChange::Promoted)
}
