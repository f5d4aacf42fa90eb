//! The reasons of a `StandbyCluster`'s conditions.

use std::fmt;
use std::str::FromStr;

use super::UnknownReason;

string_enum! {
    /// The state of a cluster's failover state machine.
    ///
    /// Conditions use it as their reason when no more specific one applies. It is not the value of `.status.phase`,
    /// which is a human-readable summary.
    Phase {
        /// The recorded view has not been read yet.
        ViewUnknown = "ViewUnknown",
        /// There is no view, and not every node has reported that its volume is new.
        AwaitingNodes = "AwaitingNodes",
        /// There is no view and every volume is new, so the first view is being recorded.
        FirstView = "FirstView",
        /// The recorded view is behind the nodes; a view above their highest epoch is being recorded.
        Recovering = "Recovering",
        /// The recorded view is behind the nodes, and some node is unreachable (V10).
        RecoveryBlocked = "RecoveryBlocked",
        /// The primary has not adopted the recorded view yet.
        Adopting = "Adopting",
        /// The view has no synchronous standby, and one is being established (V4).
        Establishing = "Establishing",
        /// The primary and a synchronous standby acknowledge writes.
        Healthy = "Healthy",
        /// The primary acknowledges writes without a synchronous standby (V7).
        Alone = "Alone",
        /// The synchronous standby has failed or is leaving, and a replacement is being established.
        ReplacingSynchronous = "ReplacingSynchronous",
        /// A pending standby does not keep up, and a new epoch is releasing the primary from waiting for it.
        DroppingPendingStandby = "EndingPromise",
        /// The target of a switchover is being made the synchronous standby.
        PreparingSwitchover = "PreparingHandover",
        /// The primary is stepping down for a switchover (V8).
        SwitchingOver = "HandingOver",
        /// The primary stepped down because it is fenced, and no standby can take over.
        PrimaryFenced = "GaveUp",
        /// Only the operator cannot reach the primary.
        Suspected = "Suspected",
        /// The primary failed just after an operator takeover; nodes get time to report a later view (V10).
        Confirming = "Confirming",
        /// Too many recent failovers were based on suspicion, so this suspicion must last longer.
        FailoverThrottled = "HeldBack",
        /// The primary has failed, and a node of the complete set is being promoted.
        FailingOver = "FailingOver",
        /// The primary has failed, and no node of the complete set is reachable.
        FailoverBlocked = "FailoverBlocked",
        /// The primary has failed, and pods of the complete set are starting.
        Starting = "Starting",
        /// The primary has failed, and `failover.mode` is `Manual`.
        AwaitingManualFailover = "AwaitingPerson",
        /// The pods are being shut down for hibernation.
        Hibernating = "Hibernating",
        /// There are no pods; the volumes and the view are kept.
        Hibernated = "Hibernated",
        /// The cluster is being deleted.
        Deleting = "Deleting",
        /// The cluster is a read-only copy of another site.
        Replica = "Replica",
        /// The primary is stepping down so that another site can take over.
        Demoting = "Demoting",
        /// A replica cluster is becoming the home site.
        PromotingSite = "PromotingSite",
        /// Another site was promoted by force, so this one accepts no more writes.
        Superseded = "Superseded",
    }
}

/// The `reason` of a condition. Each variant names the conditions that use it; in addition, `Ready` repeats the reason
/// of `Available` or `Safe` when one of them is not `True`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConditionReason {
    /// Any condition: the cluster's phase explains the status.
    Phase(Phase),
    /// `Ready`: every node is healthy, writes are accepted, and a failover would lose nothing.
    ClusterIsReady,
    /// `Ready`: fewer nodes are healthy than the spec asks for.
    NodesNotHealthy,
    /// `Ready`, `Reconciling`: the cluster is paused.
    Paused,
    /// `Available`: the primary accepts writes.
    AcceptsWrites,
    /// `Available`: writes wait until a synchronous standby is established.
    NoSynchronousNode,
    /// `Available`: the primary's disk is full.
    DiskFull,
    /// `Available`: I/O on the primary's disk does not complete.
    DiskHung,
    /// `Available`: the database has reached its size quota.
    QuotaReached,
    /// `Available`: only the operator cannot reach the primary.
    PrimaryUnreachableFromOperator,
    /// `Available`, `Stalled`: no reachable node can report whether the primary works.
    PrimaryStateUnknown,
    /// `Available`, `Safe`: the synchronous standby has failed or is leaving.
    SynchronousNodeFailed,
    /// `Safe`: a standby is in sync and could take over now.
    CanFailOver,
    /// `Safe`: no standby could take over.
    NoCandidate,
    /// `Safe`: the primary acknowledges writes without a synchronous standby.
    Degraded,
    /// `Safe`, `Stalled`: a node knows of committed entries that the primary is missing.
    PrimaryMissingCommitted,
    /// `Reconciling`: pods are being replaced one at a time.
    RollingUpdate,
    /// `Reconciling`: nothing is being changed.
    Steady,
    /// `Stalled`: a node's pod cannot be scheduled.
    Unschedulable,
    /// `Stalled`: the primary has not adopted the recorded view in time.
    NotAdopted,
    /// `Stalled`: the spec is invalid.
    Invalid,
    /// `Stalled`: no manual intervention is needed.
    Progressing,
    /// `Stalled`: a node's image does not support the cluster's format level.
    UnsupportedImage,
    /// `Stalled`: a node's volume holds data of another interface.
    InterfaceMismatch,
    /// `Ready`: every node of a replica cluster serves reads, however old its data are.
    ServesReads,
    /// `Stalled`: replication between sites needs manual intervention; the condition `Replicating`
    /// or `SitesConnected` has the cause.
    SiteLinkBroken,
    /// `Available`: the keys fill their share of the primary's memory limit.
    MemoryFull,
    /// `Safe`: one host holds every complete copy. `Ready` does not repeat this reason.
    SingleHost,
    /// `Ready`, `Available`, `Stalled`, `GroupsInSync`: the API server refuses one of the cluster's
    /// objects.
    ObjectRefused,
}

impl ConditionReason {
    /// The reasons that are not phases.
    const SPECIFIC: [Self; 28] = [
        Self::ClusterIsReady,
        Self::NodesNotHealthy,
        Self::Paused,
        Self::AcceptsWrites,
        Self::NoSynchronousNode,
        Self::DiskFull,
        Self::DiskHung,
        Self::QuotaReached,
        Self::PrimaryUnreachableFromOperator,
        Self::PrimaryStateUnknown,
        Self::SynchronousNodeFailed,
        Self::CanFailOver,
        Self::NoCandidate,
        Self::Degraded,
        Self::PrimaryMissingCommitted,
        Self::RollingUpdate,
        Self::Steady,
        Self::Unschedulable,
        Self::NotAdopted,
        Self::Invalid,
        Self::Progressing,
        Self::UnsupportedImage,
        Self::InterfaceMismatch,
        Self::ServesReads,
        Self::SiteLinkBroken,
        Self::MemoryFull,
        Self::SingleHost,
        Self::ObjectRefused,
    ];

    /// Every reason, including one for each [`Phase`].
    pub const ALL: [Self; Self::SPECIFIC.len() + Phase::ALL.len()] = {
        let mut all = [Self::Steady; Self::SPECIFIC.len() + Phase::ALL.len()];
        let mut i = 0;
        while i < all.len() {
            all[i] = match i.checked_sub(Self::SPECIFIC.len()) {
                None => Self::SPECIFIC[i],
                Some(phase) => Self::Phase(Phase::ALL[phase]),
            };
            i += 1;
        }
        all
    };

    /// The released string.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Phase(phase) => phase.as_str(),
            Self::ClusterIsReady => "ClusterIsReady",
            Self::NodesNotHealthy => "NodesNotHealthy",
            Self::Paused => "Paused",
            Self::AcceptsWrites => "AcceptsWrites",
            Self::NoSynchronousNode => "NoSynchronousNode",
            Self::DiskFull => "DiskFull",
            Self::DiskHung => "DiskHangs",
            Self::QuotaReached => "QuotaReached",
            Self::PrimaryUnreachableFromOperator => "OnlyOperatorLostPrimary",
            Self::PrimaryStateUnknown => "PrimaryOutOfSight",
            Self::SynchronousNodeFailed => "SynchronousNodeFailed",
            Self::CanFailOver => "CanFailOver",
            Self::NoCandidate => "NoCandidate",
            Self::Degraded => "Degraded",
            Self::PrimaryMissingCommitted => "PrimaryLacksCommitted",
            Self::RollingUpdate => "RollingChange",
            Self::Steady => "Steady",
            Self::Unschedulable => "NoRoom",
            Self::NotAdopted => "NotAdopted",
            Self::Invalid => "Invalid",
            Self::Progressing => "Progressing",
            Self::UnsupportedImage => "UnsupportedImage",
            Self::InterfaceMismatch => "InterfaceMismatch",
            Self::ServesReads => "ServesReads",
            Self::SiteLinkBroken => "SiteLinkBroken",
            Self::MemoryFull => "MemoryFull",
            Self::SingleHost => "SingleHost",
            Self::ObjectRefused => "ObjectRefused",
        }
    }
}

impl From<Phase> for ConditionReason {
    fn from(phase: Phase) -> Self {
        Self::Phase(phase)
    }
}

impl fmt::Display for ConditionReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for ConditionReason {
    type Err = UnknownReason;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = Self::ALL.into_iter().find(|reason| reason.as_str() == text);
        found.ok_or_else(|| UnknownReason(text.to_owned()))
    }
}
