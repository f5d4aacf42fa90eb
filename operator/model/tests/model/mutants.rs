//! Mutation tests of the model: the search must catch every mutant, through the expected invariant.

use standby_model::explore::{Limits, explore};
use standby_model::invariants::{Counterexample, Violation};
use standby_model::mutant::Mutant;
use standby_model::runs;
use standby_model::steps::{Bounds, Model};

/// Whether `violation` is the one that ends the shortest counterexample for `mutant`.
fn is_expected(mutant: Mutant, violation: Violation) -> bool {
    match mutant {
        Mutant::AppendFromLowerEpoch
        | Mutant::ResumeInSameEpoch
        | Mutant::CommitInBareView
        | Mutant::CommitBeforeOwnDisk
        | Mutant::AcknowledgeBeforeDisk
        | Mutant::PendingStandbyIgnored
        | Mutant::PendingStandbyDropped
        | Mutant::CompleteWithPartialLog
        | Mutant::RecordUnreported
        | Mutant::TrustCachedView
        | Mutant::PromoteIncomplete
        | Mutant::NewPrimaryNotBare
        | Mutant::CompleteGrowsInBareView
        | Mutant::CompleteNodeUnchecked
        | Mutant::ReportedNodeUnchecked
        | Mutant::ShorterLogPromoted
        | Mutant::StatusIndexStale
        | Mutant::RunIgnored => matches!(violation, Violation::CompleteNodeBehind(..)),
        Mutant::AdoptLowerEpoch
        | Mutant::AdoptBeforeStored
        | Mutant::LeadUnseenView
        | Mutant::NameReused => matches!(violation, Violation::WrittenTwice(..)),
        Mutant::AcknowledgeOnOwnDisk
        | Mutant::AcknowledgementOfEarlierEpoch
        | Mutant::TailKept
        | Mutant::AloneUnrecorded => matches!(violation, Violation::NotOnSynchronous(..)),
        Mutant::TruncateCommitted => matches!(violation, Violation::CommittedTruncated(..)),
        Mutant::NoCompareAndSwap
        | Mutant::LostViewStartsNewCluster
        | Mutant::RecoverAboveRecorded
        | Mutant::RecoverFromFirstReport => matches!(violation, Violation::ConflictingViews(..)),
        Mutant::ServeBeforeLeaseExpiry
        | Mutant::RestartForgetsGrants
        | Mutant::WaitNotInherited
        | Mutant::WaitingPrimaryEndsWaits
        | Mutant::StopProofClearsAllGrants
        | Mutant::PromotedOnSuspicion
        | Mutant::LeaseBySynchronousOnly
        | Mutant::GrantWhileStoring
        | Mutant::GrantOfLowerEpoch
        | Mutant::ReadWithoutLease
        | Mutant::ReadAfterStepDown => matches!(violation, Violation::StaleRead(..)),
        Mutant::SwitchoverUndrained => matches!(violation, Violation::SwitchoverDropsWrite(..)),
        Mutant::FeedIgnoresCommit => matches!(violation, Violation::SubscriberHoldsUncommitted(..)),
        Mutant::FeedSendsAnyView => {
            matches!(violation, Violation::SubscriberHoldsOpenView(..))
        }
        Mutant::SubscriberTruncates => matches!(violation, Violation::SubscriberGoesBack(..)),
        Mutant::SubscriberAwaited | Mutant::SubscriberPromoted => {
            matches!(violation, Violation::SubscriberReliedOn(..))
        }
    }
}

fn first_counterexample(mutant: Mutant, bounds: Bounds) -> Counterexample {
    let mut limits = Limits::default();
    // One thread makes the choice among equally short counterexamples deterministic. The lease and
    // switchover mutants have the largest searches, but can each violate only one invariant.
    if !bounds.reads {
        limits.threads = 1;
    }
    let result = explore(&Model::new(bounds).with_mutant(mutant), &limits);
    let counterexample = result.counterexample;
    counterexample.unwrap_or_else(|| panic!("{mutant:?} was not caught within {bounds}"))
}

fn assert_caught((mutant, bounds): (Mutant, Bounds)) {
    let counterexample = first_counterexample(mutant, bounds);
    assert!(
        is_expected(mutant, counterexample.violation),
        "{mutant:?} violates an unexpected invariant:\n{counterexample}"
    );
}

#[test]
fn replication_and_view_mutants_violate_the_expected_invariant() {
    let mutants = runs::mutants().into_iter();
    mutants
        .filter(|(_, bounds)| !bounds.reads && bounds.subscribers == 0)
        .for_each(assert_caught);
}

#[test]
fn lease_and_switchover_mutants_violate_the_expected_invariant() {
    let mutants = runs::mutants().into_iter();
    mutants
        .filter(|(_, bounds)| bounds.reads)
        .for_each(assert_caught);
}

#[test]
fn feed_mutants_violate_the_expected_invariant() {
    let mutants = runs::mutants().into_iter();
    mutants
        .filter(|(_, bounds)| bounds.subscribers > 0)
        .for_each(assert_caught);
}

#[test]
fn counterexample_lists_the_steps_and_the_violated_rule() {
    let text = first_counterexample(Mutant::CommitBeforeOwnDisk, runs::FAILOVER).to_string();
    for part in [
        "an operator records the first view",
        "restarts",
        "\n     V4",
    ] {
        assert!(text.contains(part), "{part:?} is missing from\n{text}");
    }
}
