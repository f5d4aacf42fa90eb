//! The transitions between phases. The phase is derived on every reconcile and never stored, so a
//! new operator resumes wherever the previous one stopped.

use standby_api::reasons::Phase;

/// The groups of phases that the planner treats alike.
pub trait PhaseExt: Copy {
    /// Whether the recorded primary is healthy and keeps its role for now, and no node is known to
    /// have a later view.
    fn has_stable_primary(self) -> bool;

    /// Whether progress needs manual intervention or the return of a node.
    fn is_stalled(self) -> bool;

    /// Whether the primary has failed or is being stopped, whatever its last report says.
    fn stops_primary(self) -> bool;

    /// Whether the cluster is hibernated or shutting down to hibernate.
    fn is_hibernation(self) -> bool;
}

impl PhaseExt for Phase {
    fn has_stable_primary(self) -> bool {
        matches!(
            self,
            Self::Establishing
                | Self::Healthy
                | Self::Alone
                | Self::ReplacingSynchronous
                | Self::DroppingPendingStandby
                | Self::PreparingSwitchover
        )
    }

    fn is_stalled(self) -> bool {
        matches!(
            self,
            Self::RecoveryBlocked
                | Self::FailoverBlocked
                | Self::AwaitingManualFailover
                | Self::PrimaryFenced
                | Self::Superseded
        )
    }

    fn stops_primary(self) -> bool {
        matches!(
            self,
            Self::FailingOver
                | Self::SwitchingOver
                | Self::Demoting
                | Self::Superseded
                | Self::Confirming
                | Self::FailoverThrottled
                | Self::Starting
                | Self::FailoverBlocked
                | Self::AwaitingManualFailover
        )
    }

    fn is_hibernation(self) -> bool {
        matches!(self, Self::Hibernating | Self::Hibernated)
    }
}

const STANDBY_RECORDED: (&str, Phase) = (
    "a node is in sync and recorded as synchronous",
    Phase::Adopting,
);
const WENT_ALONE: (&str, Phase) = (
    "durability is Available, and no node catches up or only one is wanted",
    Phase::Adopting,
);
const LOSS_APPROVED: (&str, Phase) = ("the administrator approves data loss", Phase::FailingOver);

/// The transitions out of `phase` toward [`Phase::Healthy`] or deletion, as pairs of trigger and
/// next phase. Faults can occur in any phase and are not listed.
#[must_use]
#[allow(clippy::too_many_lines, reason = "a single table")]
pub fn phase_exits(phase: Phase) -> &'static [(&'static str, Phase)] {
    match phase {
        Phase::ViewUnknown => &[
            ("the API server has no view", Phase::AwaitingNodes),
            ("the API server returns a view", Phase::Adopting),
        ],
        Phase::AwaitingNodes => &[
            ("every node reports a new volume", Phase::FirstView),
            ("a node reports a view", Phase::RecoveryBlocked),
        ],
        Phase::FirstView | Phase::Recovering => &[("the view is recorded", Phase::Adopting)],
        Phase::RecoveryBlocked => &[
            ("the missing nodes report", Phase::Recovering),
            ("the administrator approves recovery", Phase::Recovering),
        ],
        Phase::Adopting => &[
            (
                "the primary adopts a view without a standby",
                Phase::Establishing,
            ),
            ("the primary adopts a view with a standby", Phase::Healthy),
            ("the primary adopts an alone view", Phase::Alone),
            ("the primary fails", Phase::FailingOver),
        ],
        Phase::Establishing => &[STANDBY_RECORDED, WENT_ALONE],
        Phase::Healthy => &[("the standby leaves", Phase::ReplacingSynchronous)],
        Phase::Alone => &[STANDBY_RECORDED],
        Phase::ReplacingSynchronous => &[
            ("a replacement is in sync and recorded", Phase::Adopting),
            ("the standby returns", Phase::Healthy),
            WENT_ALONE,
        ],
        Phase::DroppingPendingStandby => &[("the same nodes are recorded again", Phase::Adopting)],
        Phase::PreparingSwitchover => &[
            ("the target is in sync and recorded", Phase::Adopting),
            ("the target falls behind", Phase::DroppingPendingStandby),
            ("the switchover is no longer wanted", Phase::Healthy),
        ],
        Phase::SwitchingOver => &[
            ("the drain finishes or times out", Phase::Adopting),
            (
                "no node can take over after the step-down",
                Phase::PrimaryFenced,
            ),
            (
                "the standby fails before the step-down",
                Phase::ReplacingSynchronous,
            ),
        ],
        Phase::PrimaryFenced => &[
            ("a complete node is reachable", Phase::SwitchingOver),
            ("a complete node is unfenced", Phase::SwitchingOver),
            LOSS_APPROVED,
        ],
        Phase::Suspected => &[
            ("the operator reconnects", Phase::Healthy),
            ("the standby confirms the failure", Phase::FailingOver),
        ],
        Phase::Confirming => &[
            ("every running node has reported", Phase::FailingOver),
            ("the grace period ends", Phase::FailingOver),
            ("a node reports a later view", Phase::Recovering),
        ],
        Phase::FailoverThrottled => &[
            ("the delay ends", Phase::FailingOver),
            ("the failure is proven", Phase::FailingOver),
            ("the primary is reachable again", Phase::Healthy),
        ],
        Phase::FailingOver => &[("the promotion is recorded", Phase::Adopting)],
        Phase::Starting => &[
            ("a complete node reports", Phase::FailingOver),
            ("the wait times out", Phase::FailoverBlocked),
        ],
        Phase::FailoverBlocked => &[
            ("a complete node is reachable", Phase::FailingOver),
            LOSS_APPROVED,
        ],
        Phase::AwaitingManualFailover => &[
            ("the administrator requests a promotion", Phase::FailingOver),
            LOSS_APPROVED,
            ("the primary restarts", Phase::FailingOver),
            ("the primary returns", Phase::Healthy),
        ],
        Phase::Hibernating => &[
            ("every pod has terminated", Phase::Hibernated),
            ("spec.hibernated is unset", Phase::Starting),
        ],
        Phase::Hibernated => &[
            ("spec.hibernated is unset", Phase::Starting),
            (
                "the cluster resumes and never had a view",
                Phase::AwaitingNodes,
            ),
        ],
        Phase::Replica => &[("the administrator promotes the site", Phase::PromotingSite)],
        Phase::Demoting => &[
            ("the closing view is recorded", Phase::Replica),
            ("the drain times out", Phase::SwitchingOver),
        ],
        Phase::PromotingSite => &[("the primary restarts as a candidate", Phase::Adopting)],
        Phase::Superseded => &[("a node follows the new home site", Phase::Replica)],
        Phase::Deleting => &[],
    }
}

#[cfg(test)]
mod tests;
