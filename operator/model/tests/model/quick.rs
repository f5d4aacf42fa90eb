//! Explores the quick bounds exhaustively. No invariant may be violated.

use standby_model::explore::{Limits, explore};
use standby_model::runs;
use standby_model::steps::{Bounds, Model};

/// The quick bounds that are small enough for every test run.
const SMALL: [Bounds; 3] = [runs::FAILOVER, runs::ROLLBACK, runs::READS];

fn assert_safe(bounds: Bounds) {
    let result = explore(&Model::new(bounds), &Limits::default());
    if let Some(counterexample) = &result.counterexample {
        panic!("{bounds}:\n{counterexample}");
    }
    assert!(
        result.complete,
        "{bounds}: stopped after {} states",
        result.states
    );
    eprintln!(
        "{}: {} states, depth {}, {:.1} s",
        bounds.name,
        result.states,
        result.depth,
        result.time.as_secs_f64()
    );
}

#[test]
fn invariants_hold_within_the_small_bounds() {
    SMALL.into_iter().for_each(assert_safe);
}

#[test]
fn invariants_hold_with_one_subscriber() {
    assert_safe(Bounds {
        subscribers: 1,
        epochs: 4,
        ..runs::FULL_FEED
    });
}

#[test]
#[ignore = "long: run by cargo xtask test --full"]
fn invariants_hold_within_the_other_quick_bounds() {
    let others = runs::QUICK
        .into_iter()
        .filter(|bounds| !SMALL.contains(bounds));
    others.for_each(assert_safe);
}

#[test]
#[ignore = "long: run by cargo xtask test --full"]
fn no_read_is_stale_after_two_promotions_in_a_row() {
    [runs::TWO_PROMOTIONS, runs::OLD_LEASES]
        .into_iter()
        .for_each(assert_safe);
}
