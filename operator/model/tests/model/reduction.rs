//! Checks the state reductions against the unreduced search, within bounds small enough for it.
//!
//! From every reachable state and from its representative, steps must lead to the same states and
//! violate the same rules, so merging states hides nothing. Skipped steps are justified in
//! `reduce`, and are checked by requiring that each mutant violates the same rules with and without
//! the reductions.

use std::collections::{BTreeSet, HashSet};

use standby_model::invariants::Violation;
use standby_model::mutant::Mutant;
use standby_model::runs;
use standby_model::state::{Budget, State};
use standby_model::steps::{Action, Bounds, Model};

/// The successors of a state, and the rules that its steps violate.
#[derive(Default)]
struct Successors {
    states: HashSet<u64>,
    violated: BTreeSet<String>,
}

/// The rule numbers of a violation, without node names.
fn rule(violation: Violation) -> String {
    let text = violation.to_string();
    let rule = text.split(':').next();
    rule.unwrap_or_default().to_owned()
}

fn successors(model: &Model, state: &State) -> Successors {
    let own = model.canonical(state).fingerprint();
    let mut successors = Successors::default();
    for (action, next) in model.steps(state) {
        match next {
            Err(violation) => _ = successors.violated.insert(rule(violation)),
            Ok(_) if model.is_redundant(state, action) => {}
            Ok(next) => {
                _ = successors
                    .states
                    .insert(model.canonical(&next).fingerprint());
            }
        }
    }
    successors.states.remove(&own);
    successors
}

/// The successors of a state after followers truncate tails that its representative has already
/// dropped.
fn successors_after_truncation(model: &Model, state: &State) -> HashSet<u64> {
    let own = model.canonical(state).fingerprint();
    let mut frontier = vec![*state];
    let mut states = HashSet::new();
    while let Some(state) = frontier.pop() {
        states.extend(successors(model, &state).states);
        let steps = model.steps(&state).into_iter();
        frontier.extend(steps.filter_map(|(action, next)| {
            let next = next.ok()?;
            let same = model.canonical(&next).fingerprint() == own;
            (matches!(action, Action::Truncate(..)) && same).then_some(next)
        }));
    }
    states
}

/// Visits every reachable state, applying only symmetry reduction.
fn visit_all_states(model: &Model, mut visit: impl FnMut(&State)) {
    let start = model.canonical(&model.start());
    let mut seen = HashSet::from([start.fingerprint()]);
    let mut frontier = vec![start];
    while let Some(state) = frontier.pop() {
        visit(&state);
        for (_, next) in model.steps(&state) {
            if let Ok(next) = next.map(|next| model.canonical(&next))
                && seen.insert(next.fingerprint())
            {
                frontier.push(next);
            }
        }
    }
}

fn compare(bounds: Bounds) {
    let model = Model::new(bounds).reduced();
    visit_all_states(&Model::new(bounds), |state| {
        let kept = model.reduce(state);
        let own = successors(&model, state);
        let representative = successors(&model, &kept);
        assert_eq!(own.violated, representative.violated, "{state:?}\n{kept:?}");
        assert!(
            own.states.is_subset(&representative.states),
            "{state:?}\n{kept:?}"
        );
        if !representative.states.is_subset(&own.states) {
            let later = successors_after_truncation(&model, state);
            assert!(
                representative.states.is_subset(&later),
                "{state:?}\n{kept:?}"
            );
        }
    });
}

/// Returns `bounds` with this many epochs and writes.
fn smaller(bounds: Bounds, epochs: u8, writes: u8) -> Bounds {
    let budget = Budget {
        writes,
        ..bounds.budget
    };
    Bounds {
        epochs,
        budget,
        ..bounds
    }
}

#[test]
fn reduction_preserves_successors() {
    compare(smaller(runs::FAILOVER, 3, 1));
    compare(smaller(runs::FULL_BOTH, 3, 0));
    compare(smaller(runs::FULL_LOSS, 3, 1));
}

#[test]
#[ignore = "long: run by cargo xtask test --full"]
fn reduction_preserves_successors_within_quick_bounds() {
    compare(smaller(runs::FAILOVER, 3, 2));
    compare(smaller(runs::FULL_BOTH, 3, 1));
    compare(runs::FAILOVER);
    compare(runs::REPEATED_FAILOVER);
    compare(runs::FAULTS);
}

/// Covers all faults in four epochs, with no entries except those that open epochs. Takes about
/// 15 minutes.
#[test]
#[ignore = "long: run by cargo xtask test --full"]
fn reduction_preserves_successors_with_all_faults() {
    compare(smaller(runs::FULL_ALL, 4, 0));
}

/// All rules that are violated in any reachable state. The search continues past the first.
fn violated(model: &Model) -> BTreeSet<String> {
    let mut violated = BTreeSet::new();
    let start = model.canonical(&model.start());
    let mut seen = HashSet::from([start.fingerprint()]);
    let mut frontier = vec![start];
    while let Some(state) = frontier.pop() {
        for (action, next) in model.steps(&state) {
            match next {
                Err(violation) => _ = violated.insert(rule(violation)),
                Ok(_) if model.is_redundant(&state, action) => {}
                Ok(next) => {
                    let next = model.canonical(&next);
                    if seen.insert(next.fingerprint()) {
                        frontier.push(next);
                    }
                }
            }
        }
    }
    violated
}

#[test]
#[ignore = "long: run by cargo xtask test --full"]
fn reduction_preserves_mutant_violations() {
    compare_mutants(&[smaller(runs::FULL_BOTH, 3, 0)]);
}

#[test]
#[ignore = "long: run by cargo xtask test --full"]
fn reduction_preserves_mutant_violations_within_larger_bounds() {
    compare_mutants(&[
        smaller(runs::FAILOVER, 3, 1),
        smaller(runs::FULL_LOSS, 4, 0),
        smaller(runs::FAULTS, 3, 0),
    ]);
}

/// Compares the violated rules, allowing one difference. While the view object is stale, the
/// complete set is not checked (V4), so the bug surfaces only at a later truncation (V6). If the
/// reductions skip that restore, it surfaces as V4 instead.
fn equivalent(reduced: &BTreeSet<String>, unreduced: &BTreeSet<String>) -> bool {
    let mut missing = unreduced.difference(reduced);
    let earlier = reduced.contains("V4") && missing.all(|rule| rule == "V6");
    reduced == unreduced || (reduced.is_subset(unreduced) && earlier)
}

fn compare_mutants(bounds: &[Bounds]) {
    let mut differing = Vec::new();
    for mutant in Mutant::ALL {
        for bounds in bounds.iter().copied() {
            let reduced = violated(&Model::new(bounds).with_mutant(mutant).reduced());
            let unreduced = violated(&Model::new(bounds).with_mutant(mutant));
            if !equivalent(&reduced, &unreduced) {
                differing.push((mutant, bounds.name, reduced, unreduced));
            }
        }
    }
    assert!(differing.is_empty(), "{differing:#?}");
}
