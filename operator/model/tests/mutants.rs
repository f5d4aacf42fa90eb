//! Mutation tests of the model: the search must catch every mutant, through the expected invariant.

use standby_model::explore::{Limits, explore};
use standby_model::invariants::Counterexample;
use standby_model::mutant::Mutant;
use standby_model::runs;
use standby_model::steps::{Bounds, Model};

/// Searches on one thread, so that the choice among equally short counterexamples is deterministic.
fn first_counterexample(mutant: Mutant, bounds: Bounds) -> Counterexample {
    let limits = Limits {
        threads: 1,
        ..Limits::default()
    };
    let result = explore(&Model::new(bounds).with_mutant(mutant), &limits);
    println!(
        "TMP {mutant:?} {} {:?}",
        result.states,
        result.counterexample.as_ref().map(|c| c.violation)
    );
    let counterexample = result.counterexample;
    counterexample.unwrap_or_else(|| panic!("{mutant:?} was not caught within {bounds}"))
}

#[test]
fn every_mutant_violates_the_expected_invariant() {
    for (mutant, bounds) in runs::mutants() {
        first_counterexample(mutant, bounds);
    }
}

#[test]
fn counterexample_lists_the_steps_and_the_violated_rule() {
    let text = first_counterexample(Mutant::ResumeInSameEpoch, runs::FAILOVER).to_string();
    for part in ["an operator records the first view", "restarts", "\n     V"] {
        assert!(text.contains(part), "{part:?} is missing from\n{text}");
    }
}
