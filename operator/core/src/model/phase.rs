//! The properties of the phases. The phase is derived on every reconcile and never stored, so a new
//! operator resumes wherever the previous one stopped.

use standby_api::reasons::Phase;

use self::Pace::{Brief, Lasting, Stalled, Steady};
use self::Primary::{Stable, Stopped, Undecided, Unsure};

/// What a phase implies for the primary.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Primary {
    /// No current view names one.
    Undecided,
    /// Only its reports can tell whether it works.
    Unsure,
    Stable,
    Stopped,
}

/// How a phase ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pace {
    /// With the operator's next steps.
    Brief,
    /// When the nodes have done their part.
    Lasting,
    Stalled,
    /// Only with a fault or a change.
    Steady,
}

#[rustfmt::skip]
const fn properties(phase: Phase) -> (Primary, Pace, &'static str) {
    match phase {
        Phase::ViewUnknown             => (Undecided, Brief,   "Reading the recorded view"),
        Phase::Surveying               => (Undecided, Lasting, "Setting up: looking for earlier data"),
        Phase::StartBlocked            => (Undecided, Stalled, "Waiting for user action: choose the data to start from"),
        Phase::AwaitingNodes           => (Undecided, Lasting, "Setting up: waiting for the nodes"),
        Phase::FirstView               => (Undecided, Brief,   "Setting up the primary"),
        Phase::Recovering              => (Undecided, Brief,   "Recovering a lost view"),
        Phase::RecoveryBlocked         => (Undecided, Stalled, "Waiting for user action: a view was lost"),
        Phase::Adopting                => (Unsure,    Brief,   "Waiting for the primary to take its role"),
        Phase::Establishing            => (Stable,    Lasting, "Setting up the synchronous standby"),
        Phase::Healthy                 => (Stable,    Steady,  "Cluster in healthy state"),
        Phase::Alone                   => (Stable,    Steady,  "Degraded: a single copy acknowledges writes"),
        Phase::ReplacingSynchronous    => (Stable,    Lasting, "Replacing the synchronous standby"),
        Phase::DroppingPendingStandby  => (Stable,    Lasting, "Replacing a node that does not keep up"),
        Phase::PreparingSwitchover     => (Stable,    Lasting, "Preparing a switchover"),
        Phase::SwitchingOver           => (Stopped,   Brief,   "Switchover in progress"),
        Phase::PrimaryFenced           => (Unsure,    Stalled, "The primary is fenced and no node can take over"),
        Phase::Suspected               => (Unsure,    Lasting, "The operator cannot reach the primary"),
        Phase::Confirming              => (Stopped,   Lasting, "Primary failed: waiting for node reports"),
        Phase::FailoverThrottled       => (Stopped,   Lasting, "Primary unreachable again: failover is throttled"),
        Phase::FailingOver             => (Stopped,   Brief,   "Failing over"),
        Phase::FailoverBlocked         => (Stopped,   Stalled, "Primary failed and no node can be promoted"),
        Phase::Starting                => (Stopped,   Lasting, "Starting the in-sync nodes"),
        Phase::AwaitingManualFailover  => (Stopped,   Stalled, "Waiting for user action: the primary failed"),
        Phase::Hibernating             => (Unsure,    Brief,   "Hibernating"),
        Phase::Hibernated              => (Unsure,    Lasting, "Hibernated"),
        Phase::Deleting                => (Unsure,    Brief,   "Deleting"),
        Phase::Replica                 => (Unsure,    Steady,  "Replica cluster"),
        Phase::Demoting                => (Stopped,   Lasting, "Stopping writes for a site switchover"),
        Phase::PromotingSite           => (Unsure,    Lasting, "Becoming the home site"),
        Phase::Superseded              => (Stopped,   Stalled, "Superseded: another site was promoted by force"),
    }
}

/// The groups of phases that the planner and the status treat alike.
pub trait PhaseExt: Copy + Into<Phase> {
    /// Whether no current view is recorded yet, so that it is unknown which nodes are needed.
    fn awaits_view(self) -> bool {
        properties(self.into()).0 == Undecided
    }

    /// Whether the recorded primary is healthy and keeps its role for now, and no node is known to
    /// have a later view.
    fn has_stable_primary(self) -> bool {
        properties(self.into()).0 == Stable
    }

    /// Whether the primary has failed or is being stopped, whatever its last report says.
    fn stops_primary(self) -> bool {
        properties(self.into()).0 == Stopped
    }

    /// Whether the operator's next steps end the phase, and may change the roles.
    fn is_brief(self) -> bool {
        properties(self.into()).1 == Brief
    }

    /// Whether progress needs manual intervention or the return of a node.
    fn is_stalled(self) -> bool {
        properties(self.into()).1 == Stalled
    }

    /// Whether the cluster serves its clients, and may do so in this phase for good.
    fn is_steady(self) -> bool {
        properties(self.into()).1 == Steady
    }

    /// Whether the cluster is hibernated or shutting down to hibernate.
    fn is_hibernation(self) -> bool {
        matches!(self.into(), Phase::Hibernating | Phase::Hibernated)
    }

    /// The value of `status.phase`, unless a problem has more to say.
    fn headline(self) -> &'static str {
        properties(self.into()).2
    }
}

impl PhaseExt for Phase {}
