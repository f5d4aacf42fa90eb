//! Scripted runs of the replication core. Most are also mutation tests: the correct core must pass
//! the script, and a core with the named bug must violate the named invariant.

use std::collections::BTreeSet;

use standby_core::replica::Mutant;
use standby_core::{ClusterId, View};
use standby_sim::{Invariant, Script};

/// Each script runs with this many seeds, which vary the disk and network latencies.
const SEEDS: u64 = 10;

#[track_caller]
fn assert_passes(nodes: usize, steps: impl Fn(&mut Script)) {
    for seed in 0..SEEDS {
        if let Err(failure) = Script::run(seed, None, nodes, &steps) {
            panic!("{failure}");
        }
    }
}

#[track_caller]
fn assert_detects(mutant: Mutant, expected: Invariant, nodes: usize, steps: impl Fn(&mut Script)) {
    assert_passes(nodes, &steps);
    let violations: Vec<_> = (0..SEEDS)
        .filter_map(|seed| Script::run(seed, Some(mutant), nodes, &steps).err())
        .map(|failure| (failure.invariant, failure.message))
        .collect();
    eprintln!("{mutant:?}: {violations:#?}");
    assert!(
        violations.iter().any(|(found, _)| *found == Some(expected)),
        "{mutant:?} did not violate {expected:?}"
    );
}

fn expect_writes(script: &mut Script, millis: u64) {
    let writes = script.count_writes(millis);
    script.check(Invariant::Liveness, writes > 0, "no write was acknowledged");
}

fn expect_one_discard(script: &mut Script) {
    script.advance(1_000);
    script.check(
        Invariant::RollbackIsDetected,
        script.discarded_volumes() == 1,
        "the rolled-back volume was not discarded",
    );
}

/// The primary is isolated while it holds a lease, and the node that granted it is promoted at once.
#[test]
fn new_primary_waits_for_the_lease_it_granted() {
    let mutant = Mutant::ServeBeforeLeaseExpiry;
    assert_detects(mutant, Invariant::NoStaleResponses, 3, |script| {
        script.bootstrap(&[0, 1, 2]);
        script.isolate(0);
        script.promote(1, &[1, 2]);
        script.set_standby(2, &[1, 2]);
        expect_writes(script, 1_000);
    });
}

/// Two promotions happen within one lease. Node 2 never followed node 0, so it granted it nothing.
#[test]
fn new_primary_waits_for_a_lease_from_two_epochs_ago() {
    let mutant = Mutant::WaitNotInherited;
    for confirming in [&[][..], &[1, 2, 3]] {
        assert_detects(mutant, Invariant::NoStaleResponses, 4, |script| {
            script.confirm_reads(confirming);
            script.bootstrap(&[0, 1]);
            script.isolate(0);
            script.promote(1, &[1, 2, 3]);
            script.set_standby(2, &[1, 2, 3]);
            script.promote(2, &[1, 2, 3]);
            script.set_standby(3, &[1, 2, 3]);
            expect_writes(script, 1_000);
        });
    }
}

/// The standby has granted a lease, restarts with `reads: Confirmed`, and is promoted at once.
#[test]
fn restarted_node_waits_for_a_lease_whatever_its_own_setting() {
    let mutant = Mutant::ServeBeforeLeaseExpiry;
    assert_detects(mutant, Invariant::NoStaleResponses, 3, |script| {
        script.bootstrap(&[0, 1, 2]);
        script.isolate(0);
        script.confirm_reads(&[1]);
        script.advance(20);
        script.promote(1, &[1, 2]);
        script.set_standby(2, &[1, 2]);
        expect_writes(script, 1_000);
    });
}

/// The isolated primary keeps receiving reads, and must answer none of them.
#[test]
fn new_primary_serves_at_once_if_no_lease_was_asked_for() {
    assert_passes(3, |script| {
        script.confirm_reads(&[0, 1, 2]);
        script.bootstrap(&[0, 1, 2]);
        script.isolate(0);
        script.promote(1, &[1, 2]);
        script.set_standby(2, &[1, 2]);
        expect_writes(script, 100);
        script.advance(1_000);
    });
}

/// The second primary is proven to have stopped, while the first still holds its lease.
#[test]
fn stop_proof_covers_only_the_previous_primary() {
    let mutant = Mutant::StopProofClearsAllGrants;
    assert_detects(mutant, Invariant::NoStaleResponses, 4, |script| {
        script.bootstrap(&[0, 1, 2, 3]);
        script.isolate(0);
        script.promote(1, &[1, 2, 3]);
        script.set_standby(2, &[1, 2, 3]);
        script.kill(1);
        script.promote_with_stop_proof(2, &[2, 3]);
        script.set_standby(3, &[2, 3]);
        expect_writes(script, 1_000);
    });
}

/// A pending standby is recorded as synchronous and promoted. The primary and its former standby
/// receive neither view, and the standby keeps granting leases.
#[test]
fn read_lease_needs_a_grant_from_the_pending_standby() {
    let mutant = Mutant::LeaseBySynchronousOnly;
    assert_detects(mutant, Invariant::NoStaleResponses, 4, |script| {
        script.bootstrap(&[0, 1, 2, 3]);
        assert!(script.await_standby(2));
        for (one, other) in [(0, 2), (0, 3), (1, 2), (1, 3)] {
            script.partition(one, other);
        }
        let standbys = BTreeSet::from([script.id(2)]);
        script.record(&script.view().with_synchronous(standbys));
        script.promote(2, &[2, 3]);
        script.set_standby(3, &[2, 3]);
        expect_writes(script, 1_500);
    });
}

/// A pending standby is reported as in sync, and then isolated before the operator records it.
#[test]
fn primary_waits_for_a_pending_standby() {
    let expected = Invariant::CompleteNodesAreInSync;
    assert_detects(Mutant::PendingStandbyIgnored, expected, 3, |script| {
        script.bootstrap(&[0, 1, 2]);
        assert!(script.await_standby(2));
        script.isolate(2);
        script.advance(100);
        let standbys = BTreeSet::from([script.id(2)]);
        script.record(&script.view().with_synchronous(standbys));
    });
}

#[test]
fn standby_keeps_committed_entries_that_a_rolled_back_primary_lacks() {
    let expected = Invariant::CommittedIsNeverTruncated;
    assert_detects(Mutant::TruncateCommitted, expected, 3, |script| {
        script.bootstrap(&[0, 1, 2]);
        let backup = script.back_up(0);
        script.advance(300);
        script.roll_back(backup);
        script.advance(20);
        script.promote(0, &[0, 1, 2]);
        script.advance(1_000);
    });
}

/// The primary's volume is rolled back to before its current view, and that view is pushed again.
/// Resuming would put different entries at positions that its earlier process has written (V3).
#[test]
fn rolled_back_primary_does_not_resume_its_own_view() {
    let expected = Invariant::CommittedIsNeverTruncated;
    assert_detects(Mutant::LeadUnseenView, expected, 3, |script| {
        script.bootstrap(&[0, 1, 2]);
        let backup = script.back_up(0);
        script.set_standby(2, &[0, 1, 2]);
        script.advance(20);
        script.isolate(0);
        script.roll_back(backup);
        script.advance(20);
        script.push(&script.view(), &[0]);
        // Long enough for a resumed primary to grow its log past the others'.
        script.advance(300);
        script.heal();
        script.advance(1_000);
        script.promote_with_stop_proof(2, &[0, 1, 2]);
        script.advance(1_000);
    });
}

/// A promoted node writes entries without a standby, is rolled back to before its promotion, and is
/// pushed the same view again. Leading it twice would put different entries at one position (V3).
#[test]
fn view_without_a_standby_is_led_by_only_one_process() {
    let expected = Invariant::SingleHistory;
    assert_detects(Mutant::RunIgnored, expected, 3, |script| {
        script.bootstrap(&[0, 1, 2]);
        script.kill(0);
        script.advance(20);
        let backup = script.back_up(1);
        script.promote_with_stop_proof(1, &[1, 2]);
        script.advance(100);
        script.isolate(2);
        script.roll_back(backup);
        script.advance(5);
        script.push(&script.view(), &[1]);
        // Long enough for a resumed primary to grow its log past that of node 2.
        script.advance(300);
        script.heal();
        script.promote_with_stop_proof(1, &[1, 2]);
        script.set_standby(2, &[1, 2]);
        expect_writes(script, 1_000);
    });
}

#[test]
fn primary_detects_a_rolled_back_standby() {
    let expected = Invariant::RollbackIsDetected;
    assert_detects(Mutant::AcknowledgedForgotten, expected, 3, |script| {
        script.bootstrap(&[0, 1, 2]);
        let backup = script.back_up(1);
        script.advance(300);
        script.roll_back(backup);
        expect_one_discard(script);
    });
}

/// Rolls back a complete node while the primary restarts, so that no process remembers what the
/// node has acknowledged. The next primary must detect the rollback anyway (V11).
fn roll_back_during_primary_restart(script: &mut Script, node: usize, next_primary: usize) {
    script.bootstrap(&[0, 1, 2]);
    let backup = script.back_up(node);
    script.advance(300);
    script.checkpoint(next_primary);
    script.advance(50);
    script.restart(0);
    script.roll_back(backup);
    script.advance(20);
    script.promote_with_stop_proof(next_primary, &[0, 1, 2]);
    expect_one_discard(script);
}

#[test]
fn restarted_primary_detects_a_rolled_back_standby() {
    let expected = Invariant::RollbackIsDetected;
    assert_detects(Mutant::CompleteNodeUnchecked, expected, 3, |script| {
        roll_back_during_primary_restart(script, 1, 0);
    });
}

#[test]
fn new_primary_detects_a_rolled_back_predecessor() {
    let expected = Invariant::RollbackIsDetected;
    assert_detects(Mutant::CompleteNodeUnchecked, expected, 3, |script| {
        roll_back_during_primary_restart(script, 0, 1);
    });
}

/// The nodes are pushed another view of their current epoch, as after a restore of the API server.
#[test]
fn conflicting_view_stops_writes_until_the_next_epoch() {
    let expected = Invariant::ConflictingViewStopsWrites;
    assert_detects(Mutant::ConflictIgnored, expected, 3, |script| {
        script.bootstrap(&[0, 1, 2]);
        let before = script.view();
        script.set_standby(2, &[0, 1, 2]);
        expect_writes(script, 100);
        script.push(&before.promote(script.id(1)), &[0, 1, 2]);
        // Let the responses in transit arrive.
        script.advance(50);
        let writes = script.count_writes(500);
        script.check(expected, writes == 0, "writes are still acknowledged");
        script.promote(2, &[0, 1, 2]);
        script.set_standby(1, &[0, 1, 2]);
        expect_writes(script, 1_000);
    });
}

#[test]
fn view_of_another_cluster_is_not_adopted() {
    assert_passes(3, |script| {
        script.bootstrap(&[0, 1, 2]);
        for node in 0..3 {
            let foreign = View {
                cluster_id: ClusterId("other".into()),
                ..script.view().promote(script.id(1))
            };
            script.push(&foreign, &[node]);
            script.advance(100);
            script.push(&script.view(), &[node]);
            expect_writes(script, 500);
        }
    });
}

/// Safety must not depend on failure detection. This operator promotes nodes at random, also while
/// the primary is healthy, records views with several standbys, and pushes each view to only some
/// of the nodes.
#[test]
fn arbitrary_valid_view_changes_are_safe() {
    const NODES: usize = 4;
    const ALL: [usize; NODES] = [0, 1, 2, 3];
    assert_passes(NODES, |script| {
        let confirming: Vec<usize> = ALL.into_iter().filter(|_| script.random(2) > 0).collect();
        if !confirming.is_empty() {
            script.confirm_reads(&confirming);
        }
        script.bootstrap(&ALL);
        for _ in 0..60 {
            let view = script.view();
            let node = script.random(NODES);
            let id = script.id(node);
            let some: Vec<usize> = ALL.into_iter().filter(|_| script.random(4) > 0).collect();
            match script.random(10) {
                0 => script.isolate(node),
                1 => script.restart(node),
                2..5 if view.complete.contains(&id) => script.promote(node, &some),
                5..9 if id != view.primary => {
                    script.heal();
                    script.push(&view, &ALL);
                    if script.await_standby(node) {
                        let mut standbys = BTreeSet::from([id]);
                        if script.random(3) == 0 {
                            standbys.extend(view.synchronous.iter().cloned());
                        }
                        let next = view.with_synchronous(standbys);
                        script.record(&next);
                        script.push(&next, &some);
                    }
                }
                _ => script.push(&view, &some),
            }
            let millis = script.random(400) as u64;
            script.advance(millis);
        }
    });
}
