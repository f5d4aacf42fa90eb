//! Mutants of the model. Each breaks one rule in one step, to show that the search detects it. Only
//! tests and `cargo xtask model` enable them.

/// A deliberate bug in the modeled protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mutant {
    /// V2: a node appends and acknowledges entries of an epoch below its stored one.
    AppendFromLowerEpoch,
    /// V2: a node adopts a view with a lower epoch.
    AdoptLowerEpoch,
    /// V2: a node acts in an epoch before it has stored it, and forgets it in a crash.
    AdoptBeforeStored,
    /// V3: a restarted primary resumes in the same epoch.
    ResumeInSameEpoch,
    /// V3: a node leads a view that can acknowledge, although this run did not lead the previous
    /// epoch.
    LeadUnseenView,
    /// V1: the primary commits in a view that cannot acknowledge.
    CommitInBareView,
    /// V1: the primary commits as soon as its own disk has the entry.
    AcknowledgeOnOwnDisk,
    /// V1: the primary commits before its own disk has the entry.
    CommitBeforeOwnDisk,
    /// V1: a follower acknowledges an entry before it is durable.
    AcknowledgeBeforeDisk,
    /// V1, V2: acknowledgments from an earlier epoch count in the current one.
    AcknowledgementOfEarlierEpoch,
    /// V6: a follower keeps its divergent tail and appends after it.
    TailKept,
    /// V6: a follower truncates more than its divergent tail.
    TruncateCommitted,
    /// V4: the primary reports a pending standby as complete without waiting for it.
    PendingStandbyIgnored,
    /// V4: the primary stops waiting for a pending standby within the epoch.
    PendingStandbyDropped,
    /// V4: a follower with only part of the log is reported complete.
    CompleteWithPartialLog,
    /// V4: an operator records a node that the primary did not report complete.
    RecordUnreported,
    /// V3: an operator decides based on a cached view.
    TrustCachedView,
    /// V3: the view is written without compare-and-swap.
    NoCompareAndSwap,
    /// V3: a node outside the complete set is promoted.
    PromoteIncomplete,
    /// V4: a new primary is recorded together with a synchronous node.
    NewPrimaryNotBare,
    /// V4: a node joins the complete set in a view that cannot acknowledge.
    CompleteGrowsInBareView,
    /// V7: a primary drops its synchronous node without a recorded view.
    AloneUnrecorded,
    /// V10: a missing view object is treated as a new cluster.
    LostViewStartsNewCluster,
    /// V10: recovery continues above the recorded epoch instead of the highest stored one.
    RecoverAboveRecorded,
    /// V10: recovery continues above the epoch of the first node that answers.
    RecoverFromFirstReport,
    /// An empty volume takes over the identity of the lost one.
    NameReused,
    /// V5: a new primary serves while leases that it granted may still be valid.
    ServeBeforeLeaseExpiry,
    /// V5: a restarted node forgets that it may have granted a lease.
    RestartForgetsGrants,
    /// V5: a follower does not take over its primary's wait for earlier leases.
    WaitNotInherited,
    /// V5: a primary that confirms its reads ends its followers' waits, although it still waits itself.
    WaitingPrimaryEndsWaits,
    /// V5: proof that the previous primary stopped is applied to all earlier primaries.
    StopProofClearsAllGrants,
    /// V5: the operator reports the old primary as stopped without proof.
    PromotedOnSuspicion,
    /// V5: reads need leases from the synchronous nodes only, not from pending standbys.
    LeaseBySynchronousOnly,
    /// V2, V5: a node grants a lease while storing a higher view, and does not remember it.
    GrantWhileStoring,
    /// V2: a node grants a lease for an epoch below its stored one.
    GrantOfLowerEpoch,
    /// V5: a primary serves reads without a lease.
    ReadWithoutLease,
    /// V8: a primary serves reads after stepping down.
    ReadAfterStepDown,
    /// V8: a switchover does not wait for the synchronous node to catch up.
    SwitchoverUndrained,
    /// V11: a primary accepts a complete node that is missing committed entries.
    CompleteNodeUnchecked,
    /// V11: a primary accepts a pending standby that it has reported complete and that is now
    /// missing committed entries.
    ReportedNodeUnchecked,
    /// V11: a node with an unconfirmed log is promoted although another node has a longer one.
    ShorterLogPromoted,
    /// V11: the commit index in the status, by which such a node is judged, lacks the last commit.
    StatusIndexStale,
    /// V3, V11: a process leads a view that was recorded for its previous run.
    RunIgnored,
    /// V12: a source feeds its whole log, regardless of its commit index.
    FeedIgnoresCommit,
    /// V12: a source feeds its view before that epoch has a committed entry.
    FeedSendsAnyView,
    /// V12: a subscriber truncates its log to that of a source which is behind.
    SubscriberTruncates,
    /// V12: the primary waits for a subscriber.
    SubscriberAwaited,
    /// V12: an operator promotes a subscriber that has caught up.
    SubscriberPromoted,
}

impl Mutant {
    /// Every mutant.
    pub const ALL: [Self; 48] = [
        Self::AppendFromLowerEpoch,
        Self::AdoptLowerEpoch,
        Self::AdoptBeforeStored,
        Self::ResumeInSameEpoch,
        Self::LeadUnseenView,
        Self::CommitInBareView,
        Self::AcknowledgeOnOwnDisk,
        Self::CommitBeforeOwnDisk,
        Self::AcknowledgeBeforeDisk,
        Self::AcknowledgementOfEarlierEpoch,
        Self::TailKept,
        Self::TruncateCommitted,
        Self::PendingStandbyIgnored,
        Self::PendingStandbyDropped,
        Self::CompleteWithPartialLog,
        Self::RecordUnreported,
        Self::TrustCachedView,
        Self::NoCompareAndSwap,
        Self::PromoteIncomplete,
        Self::NewPrimaryNotBare,
        Self::CompleteGrowsInBareView,
        Self::AloneUnrecorded,
        Self::LostViewStartsNewCluster,
        Self::RecoverAboveRecorded,
        Self::RecoverFromFirstReport,
        Self::NameReused,
        Self::ServeBeforeLeaseExpiry,
        Self::RestartForgetsGrants,
        Self::WaitNotInherited,
        Self::WaitingPrimaryEndsWaits,
        Self::StopProofClearsAllGrants,
        Self::PromotedOnSuspicion,
        Self::LeaseBySynchronousOnly,
        Self::GrantWhileStoring,
        Self::GrantOfLowerEpoch,
        Self::ReadWithoutLease,
        Self::ReadAfterStepDown,
        Self::SwitchoverUndrained,
        Self::CompleteNodeUnchecked,
        Self::ReportedNodeUnchecked,
        Self::ShorterLogPromoted,
        Self::StatusIndexStale,
        Self::RunIgnored,
        Self::FeedIgnoresCommit,
        Self::FeedSendsAnyView,
        Self::SubscriberTruncates,
        Self::SubscriberAwaited,
        Self::SubscriberPromoted,
    ];
}
