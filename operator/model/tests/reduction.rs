//! Checks the state reductions against the unreduced search, within bounds small enough for it.
//!
//! From every reachable state and from its representative, steps must lead to the same states and
//! violate the same rules, so merging states hides nothing. Skipped steps are justified in
//! `reduce`, and are checked by requiring that each mutant violates the same rules with and without
//! the reductions.

use std::collections::{BTreeSet, HashSet};

use standby_model::invariants::Breach;
use standby_model::mutant::Fault;
use standby_model::runs;
use standby_model::state::{Left, State};
use standby_model::steps::{Action, Bounds, Rules};

/// The successors of a state, and the rules that its steps violate.
#[derive(Default)]
struct After {
    moments: HashSet<u64>,
    broken: BTreeSet<String>,
}

/// The rule numbers of a violation, without node names.
fn rule(breach: Breach) -> String {
    let text = breach.to_string();
    let rule = text.split(':').next();
    rule.unwrap_or_default().to_owned()
}

fn after(rules: &Rules, state: &State) -> After {
    let own = rules.canonical(state).fingerprint();
    let mut after = After::default();
    for (action, next) in rules.steps(state) {
        match next {
            Err(breach) => _ = after.broken.insert(rule(breach)),
            Ok(_) if rules.needless(state, action) => {}
            Ok(next) => _ = after.moments.insert(rules.canonical(&next).fingerprint()),
        }
    }
    after.moments.remove(&own);
    after
}

/// The successors of a state after followers truncate tails that its representative has already
/// dropped.
fn after_cuts(rules: &Rules, state: &State) -> HashSet<u64> {
    let own = rules.canonical(state).fingerprint();
    let mut edge = vec![*state];
    let mut moments = HashSet::new();
    while let Some(state) = edge.pop() {
        moments.extend(after(rules, &state).moments);
        let steps = rules.steps(&state).into_iter();
        edge.extend(steps.filter_map(|(action, next)| {
            let next = next.ok()?;
            let same = rules.canonical(&next).fingerprint() == own;
            (matches!(action, Action::Cut(..)) && same).then_some(next)
        }));
    }
    moments
}

/// Visits every reachable state, applying only symmetry reduction.
fn every_moment(rules: &Rules, mut visit: impl FnMut(&State)) {
    let start = rules.canonical(&rules.start());
    let mut seen = HashSet::from([start.fingerprint()]);
    let mut edge = vec![start];
    while let Some(state) = edge.pop() {
        visit(&state);
        for (_, next) in rules.steps(&state) {
            if let Ok(next) = next.map(|next| rules.canonical(&next))
                && seen.insert(next.fingerprint())
            {
                edge.push(next);
            }
        }
    }
}

fn compare(bounds: Bounds) {
    let rules = Rules::new(bounds).reduced();
    every_moment(&Rules::new(bounds), |state| {
        let kept = rules.reduce(state);
        let (own, its) = (after(&rules, state), after(&rules, &kept));
        assert_eq!(own.broken, its.broken, "{state:?}\n{kept:?}");
        assert!(own.moments.is_subset(&its.moments), "{state:?}\n{kept:?}");
        if !its.moments.is_subset(&own.moments) {
            let later = after_cuts(&rules, state);
            assert!(its.moments.is_subset(&later), "{state:?}\n{kept:?}");
        }
    });
}

/// Returns `bounds` with this many epochs and writes.
fn smaller(bounds: Bounds, epochs: u8, writes: u8) -> Bounds {
    let left = Left {
        writes,
        ..bounds.left
    };
    Bounds {
        epochs,
        left,
        ..bounds
    }
}

#[test]
fn what_is_kept_leads_to_the_same() {
    compare(smaller(runs::FAILOVER, 3, 1));
    compare(smaller(runs::FULL_BOTH, 3, 0));
    compare(smaller(runs::FULL_LOSS, 3, 1));
}

#[test]
#[ignore = "long: run by cargo xtask test --full"]
fn what_is_kept_leads_to_the_same_within_the_quick_bounds() {
    compare(smaller(runs::FAILOVER, 3, 2));
    compare(smaller(runs::FULL_BOTH, 3, 1));
    compare(runs::FAILOVER);
    compare(runs::AGAIN);
    compare(runs::FAULTS);
}

/// Covers all faults in four epochs, with no entries except those that open epochs. Takes about
/// half an hour.
#[test]
#[ignore = "long: run by cargo xtask test --full"]
fn what_is_kept_leads_to_the_same_within_all_bounds() {
    compare(smaller(runs::FULL_ALL, 4, 0));
}

/// All rules that are violated in any reachable state. The search continues past the first.
fn violated(rules: &Rules) -> BTreeSet<String> {
    let mut violated = BTreeSet::new();
    let start = rules.canonical(&rules.start());
    let mut seen = HashSet::from([start.fingerprint()]);
    let mut edge = vec![start];
    while let Some(state) = edge.pop() {
        for (action, next) in rules.steps(&state) {
            match next {
                Err(breach) => _ = violated.insert(rule(breach)),
                Ok(_) if rules.needless(&state, action) => {}
                Ok(next) => {
                    let next = rules.canonical(&next);
                    if seen.insert(next.fingerprint()) {
                        edge.push(next);
                    }
                }
            }
        }
    }
    violated
}

#[test]
fn every_fault_violates_the_same_rules() {
    faults_violate_the_same(&[smaller(runs::FULL_BOTH, 3, 0)]);
}

#[test]
#[ignore = "long: run by cargo xtask test --full"]
fn every_fault_violates_the_same_rules_within_larger_bounds() {
    faults_violate_the_same(&[
        smaller(runs::FAILOVER, 3, 1),
        smaller(runs::FULL_LOSS, 4, 0),
        smaller(runs::FAULTS, 3, 0),
    ]);
}

/// Compares the violated rules, allowing one difference. While the view object is stale, the
/// complete set is not checked (V4), so the bug surfaces only at a later truncation (V6). If the
/// reductions skip that restore, it surfaces as V4 instead.
fn alike(reduced: &BTreeSet<String>, whole: &BTreeSet<String>) -> bool {
    let mut missing = whole.difference(reduced);
    let earlier = reduced.contains("V4") && missing.all(|rule| rule == "V6");
    reduced == whole || (reduced.is_subset(whole) && earlier)
}

fn faults_violate_the_same(bounds: &[Bounds]) {
    let mut differing = Vec::new();
    for fault in Fault::ALL {
        for bounds in bounds.iter().copied() {
            let reduced = violated(&Rules::new(bounds).broken(fault).reduced());
            let whole = violated(&Rules::new(bounds).broken(fault));
            if !alike(&reduced, &whole) {
                differing.push((fault, bounds.name, reduced, whole));
            }
        }
    }
    assert!(differing.is_empty(), "{differing:#?}");
}
