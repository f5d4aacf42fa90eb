//! Mutation tests on randomized runs. Each enables one deliberate bug and searches for a seed that
//! violates the invariant which the bug breaks. The bugs that random faults rarely expose are tested
//! in `scripts.rs`.

use standby_core::replica::Mutant;
use standby_sim::{
    AnyMutant, Interface, Invariant, OperatorMutant, RunOptions, Scenario, ZeoMutant, run,
};

/// The search stops at the first hit, so a generous limit only costs time when a test fails.
const SEEDS_MAX: u64 = 200;

/// A bug can break several invariants, so seeds that violate another one first are skipped.
#[track_caller]
fn assert_violates(mutant: impl Into<AnyMutant>, scenario: Option<Scenario>, expected: Invariant) {
    let mutant = mutant.into();
    let interface = match mutant {
        AnyMutant::Zeo(_) => Interface::Zeo,
        _ => Interface::Etcd,
    };
    let options = RunOptions {
        interface,
        mutant: Some(mutant),
        scenario,
        ..RunOptions::default()
    };
    let mut others = Vec::new();
    for seed in 0..SEEDS_MAX {
        match run(seed, options) {
            Err(failure) if failure.invariant == Some(expected) => {
                eprintln!("{mutant}: seed {seed}: {}", failure.message);
                return;
            }
            Err(failure) => others.push(failure.invariant),
            Ok(_) => {}
        }
    }
    panic!("{mutant} did not violate {expected:?} in {SEEDS_MAX} seeds, only {others:?}");
}

#[test]
fn detects_acknowledging_without_the_standby() {
    assert_violates(
        Mutant::AcknowledgeOnOwnDisk,
        None,
        Invariant::AcknowledgedIsDurable,
    );
}

#[test]
fn detects_committing_in_a_view_without_a_standby() {
    assert_violates(
        Mutant::CommitInBareView,
        None,
        Invariant::AcknowledgedIsDurable,
    );
}

#[test]
fn detects_resuming_as_primary_after_a_restart() {
    assert_violates(Mutant::ResumeInSameEpoch, None, Invariant::SingleHistory);
}

#[test]
fn detects_accepting_entries_from_a_lower_epoch() {
    assert_violates(
        Mutant::AppendFromLowerEpoch,
        None,
        Invariant::AdoptedEpochIsKept,
    );
}

#[test]
fn detects_reporting_a_partial_log_as_complete() {
    assert_violates(
        Mutant::CompleteWithPartialLog,
        None,
        Invariant::CompleteNodesAreInSync,
    );
}

#[test]
fn detects_accepting_a_stale_handshake_reply() {
    assert_violates(
        Mutant::StaleWelcomeAccepted,
        None,
        Invariant::CommittedIsNeverTruncated,
    );
}

/// In random runs this bug shows as a cluster that does not heal.
#[test]
fn detects_promoting_a_node_with_a_corrupt_log() {
    assert_violates(Mutant::DamagedMayLead, None, Invariant::Liveness);
}

#[test]
fn detects_truncating_committed_entries() {
    assert_violates(
        Mutant::TruncateCommitted,
        Some(Scenario::PrimaryRollback),
        Invariant::CommittedIsNeverTruncated,
    );
}

#[test]
fn detects_serving_before_leases_expire() {
    assert_violates(
        Mutant::ServeBeforeLeaseExpiry,
        Some(Scenario::ForceDeletedPrimary),
        Invariant::NoStaleResponses,
    );
}

#[test]
fn detects_recording_a_lagging_node_as_complete() {
    assert_violates(
        OperatorMutant::ConnectedIsComplete,
        None,
        Invariant::CompleteNodesAreInSync,
    );
}

/// In random runs this bug shows as a cluster that does not heal.
#[test]
fn detects_mistaking_a_new_volume_for_the_old_one() {
    assert_violates(OperatorMutant::NameIsNode, None, Invariant::Liveness);
}

#[test]
fn detects_trusting_a_restored_view_after_takeover() {
    assert_violates(
        OperatorMutant::NoTakeoverGrace,
        Some(Scenario::RestoredView),
        Invariant::EpochIsNotReused,
    );
}

#[test]
fn detects_claiming_without_proof_that_the_primary_stopped() {
    assert_violates(
        OperatorMutant::StopUnproven,
        Some(Scenario::ForceDeletedPrimary),
        Invariant::NoStaleResponses,
    );
}

#[test]
fn detects_finishing_a_zeo_transaction_before_it_is_committed() {
    assert_violates(
        ZeoMutant::FinishBeforeCommit,
        None,
        Invariant::CommitsAreKept,
    );
}

#[test]
fn detects_stale_caches_on_the_read_only_port() {
    assert_violates(
        ZeoMutant::ReadersNotInvalidated,
        None,
        Invariant::CachesAreCurrent,
    );
}

#[test]
fn detects_stale_caches_after_a_forced_promotion() {
    assert_violates(
        ZeoMutant::CacheKeptAfterLoss,
        Some(Scenario::LostWrites),
        Invariant::CachesAreCurrent,
    );
}

#[test]
fn detects_lost_updates_between_pipelined_commits() {
    assert_violates(ZeoMutant::QueuedCommitsIgnored, None, Invariant::SumsHold);
}

#[test]
fn detects_lost_updates_from_a_stale_lookup() {
    assert_violates(ZeoMutant::StaleLookupKept, None, Invariant::SumsHold);
}

#[test]
fn detects_handing_out_an_oid_twice() {
    assert_violates(
        ZeoMutant::ReservedOidsForgotten,
        None,
        Invariant::OidsAreUnique,
    );
}

#[test]
fn detects_feeding_uncommitted_entries() {
    assert_violates(
        Mutant::FeedSendsUncommitted,
        None,
        Invariant::GroupsHoldOnlyCommitted,
    );
}

#[test]
fn detects_feeding_a_view_without_a_committed_entry() {
    assert_violates(
        Mutant::FeedSendsUncommittedView,
        None,
        Invariant::GroupsHoldOnlyCommitted,
    );
}

#[test]
fn detects_a_group_member_that_restarts_behind_its_readers() {
    assert_violates(
        Mutant::RestartAtCheckpoint,
        None,
        Invariant::GroupReadsNeverGoBack,
    );
}

#[test]
fn detects_a_group_member_that_acts_as_a_candidate() {
    assert_violates(
        Mutant::NeverPromotedAdoptsViews,
        None,
        Invariant::GroupsAreNeverReliedOn,
    );
}
