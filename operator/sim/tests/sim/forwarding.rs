//! Scripted runs in which every node forwards a write and a read each millisecond. The correct core
//! must answer all of them, and a core with the named bug must apply a request twice.

use standby_core::replica::Mutant;
use standby_sim::{Invariant, Script};

/// Each script runs with this many seeds, which vary the disk and network latencies.
const SEEDS: u64 = 5;

#[track_caller]
fn assert_detects(mutant: Mutant, faults: impl Fn(&mut Script)) {
    let steps = |script: &mut Script| {
        script.bootstrap(&[0, 1, 2]);
        script.forward_requests();
        script.advance(20);
        faults(script);
        script.expect_all_answered();
    };
    for seed in 0..SEEDS {
        if let Err(failure) = Script::run(seed, None, 3, steps) {
            panic!("{failure}");
        }
    }
    let mut failures =
        (0..SEEDS).filter_map(|seed| Script::run(seed, Some(mutant), 3, steps).err());
    let failure = failures.next().expect("the bug violates an invariant");
    let expected = Some(Invariant::AppliedAtMostOnce);
    assert_eq!(failure.invariant, expected, "{failure}");
}

/// The primary stays, and commands of each epoch are still on their way when the next one opens.
#[test]
fn command_is_not_appended_in_a_later_epoch() {
    assert_detects(Mutant::ForwardedInLaterEpoch, |script| {
        for standby in [2, 1].repeat(10) {
            script.set_standby(standby, &[0]);
            script.advance(20);
        }
    });
}

/// Node 2 reconnects while its commands wait in the primary's log for the standby.
#[test]
fn resent_command_is_dropped_in_the_same_epoch() {
    assert_detects(Mutant::ForwardedDuplicateKept, |script| {
        script.partition(0, 1);
        script.advance(20);
        script.partition(0, 2);
        script.advance(1_200);
        script.heal();
    });
}

/// The old primary, the promoted standby and the replica all have commands in doubt.
#[test]
fn commands_in_doubt_are_settled_by_a_failover() {
    assert_detects(Mutant::ForwardedWhileInDoubt, |script| {
        script.isolate(0);
        script.advance(20);
        script.promote(1, &[1, 2]);
        script.set_standby(2, &[1, 2]);
        script.advance(500);
        script.heal();
        script.push(&script.view(), &[0]);
    });
}
