//! Deliberate protocol bugs for mutation tests, which check that the simulator detects them.
//!
//! Only tests enable the `mutants` feature. Without it, [`Replica::has`] is the constant `false`.

use super::Replica;

/// A deliberate violation of one protocol rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// V2: entries from an epoch below the stored one are accepted and acknowledged.
    AppendFromLowerEpoch,
    /// V5: a new primary serves while leases that it granted may still be valid.
    ServeBeforeLeaseExpiry,
    /// V1: the primary commits as soon as its own disk has the entry.
    AcknowledgeOnOwnDisk,
    /// V3: a restarted primary resumes in the same epoch.
    ResumeInSameEpoch,
    /// V3: a node leads a view that can acknowledge, although this run did not lead the previous
    /// epoch.
    LeadUnseenView,
    /// V3: a node leads a view that is for another run of its process.
    RunIgnored,
    /// V1: entries commit in a view that cannot acknowledge.
    CommitInBareView,
    /// V4: the primary does not wait for a pending standby, but may still report it complete.
    PendingStandbyIgnored,
    /// V4: a node counts as complete at the commit index, without the epoch's opening entry.
    CompleteWithPartialLog,
    /// V6: a follower acts on the reply to an earlier `Hello`.
    StaleWelcomeAccepted,
    /// V2: leases are granted while a higher view is being stored.
    GrantWhileStoring,
    /// V5: reads need leases only from the view's synchronous nodes, not from pending standbys.
    LeaseBySynchronousOnly,
    /// V5: proof that one former primary stopped is applied to all earlier primaries.
    StopProofClearsAllGrants,
    /// V6: a follower truncates entries that it knows are committed.
    TruncateCommitted,
    /// V5: a follower does not take over its primary's wait, so that a lease granted to a primary two
    /// epochs ago is forgotten.
    WaitNotInherited,
    /// V11: a follower's acknowledgements are not remembered.
    AcknowledgedForgotten,
    /// V11: a damaged node may lead.
    DamagedMayLead,
    /// V11: a complete node is checked only against acknowledgements that this run saw.
    CompleteNodeUnchecked,
    /// V10: a conflicting view of the stored epoch is ignored.
    ConflictIgnored,
    /// V12: the feed carries entries that are durable but not committed.
    FeedSendsUncommitted,
    /// V12: the feed carries a view whose epoch has no committed entry.
    FeedSendsUncommittedView,
    /// V12: a restarted subscriber serves its last checkpoint instead of its whole log.
    RestartAtCheckpoint,
    /// V12: a node that is never promoted takes the role that a pushed view assigns.
    NeverPromotedAdoptsViews,
    /// V14: a primary appends a forwarded command in a later epoch than it was sent for.
    ForwardedInLaterEpoch,
    /// V14: a primary appends a forwarded command again when it is resent after a reconnect.
    ForwardedDuplicateKept,
    /// V14: a node resends its commands before it has committed an entry of the new epoch.
    ForwardedWhileInDoubt,
}

impl Mutant {
    /// The mutants that only a cluster with a replica group can detect.
    #[cfg(feature = "mutants")]
    pub const FEED: [Self; 4] = [
        Self::FeedSendsUncommitted,
        Self::FeedSendsUncommittedView,
        Self::RestartAtCheckpoint,
        Self::NeverPromotedAdoptsViews,
    ];

    /// The mutants that only clients of forwarding can detect.
    #[cfg(feature = "mutants")]
    pub const FORWARD: [Self; 3] = [
        Self::ForwardedInLaterEpoch,
        Self::ForwardedDuplicateKept,
        Self::ForwardedWhileInDoubt,
    ];

    /// Every other mutant.
    #[cfg(feature = "mutants")]
    pub const ALL: [Self; 19] = [
        Self::AppendFromLowerEpoch,
        Self::ServeBeforeLeaseExpiry,
        Self::AcknowledgeOnOwnDisk,
        Self::ResumeInSameEpoch,
        Self::LeadUnseenView,
        Self::RunIgnored,
        Self::CommitInBareView,
        Self::PendingStandbyIgnored,
        Self::CompleteWithPartialLog,
        Self::StaleWelcomeAccepted,
        Self::GrantWhileStoring,
        Self::LeaseBySynchronousOnly,
        Self::StopProofClearsAllGrants,
        Self::TruncateCommitted,
        Self::WaitNotInherited,
        Self::AcknowledgedForgotten,
        Self::DamagedMayLead,
        Self::CompleteNodeUnchecked,
        Self::ConflictIgnored,
    ];
}

impl Replica {
    /// Whether `mutant` is enabled on this node.
    #[cfg(feature = "mutants")]
    pub(super) fn has(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    /// Always `false` without the `mutants` feature.
    #[cfg(not(feature = "mutants"))]
    #[allow(clippy::unused_self)]
    pub(super) const fn has(&self, _mutant: Mutant) -> bool {
        false
    }

    /// Enables `mutant` on this node. Only for mutation tests.
    #[cfg(feature = "mutants")]
    pub fn mutate(&mut self, mutant: Mutant) {
        self.mutant = Some(mutant);
        if mutant == Mutant::ResumeInSameEpoch {
            self.take_role();
        }
    }
}
