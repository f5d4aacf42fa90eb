//! Seeded walks of changes, faults and recoveries, which strike at any step of an update.
//!
//! A [`walk`] is a cluster and a list of events. The [`walker`] plays it on the simulated clock, and makes these
//! [`checks`] after every step:
//!
//! 1. Writes stop for no longer than the manual says, unless one of the [`excuses`] holds.
//! 2. An outage is `Stalled` in time, or is advancing.
//! 3. No offered loss is below the true one.
//! 4. Whenever the headline says healthy, the spec is in effect, and nothing is stalled or failing.
//! 5. No node serves clients without credentials for more than moments, unless a `NetworkPolicy` restricts them.
//!
//! After the last event the faults stay, and an [`administrator`] who follows the status must end any outage.
//! Then the faults end and the spec is corrected, and:
//!
//! 6. The cluster reaches that spec by itself, and is not `Stalled`.
//!
//! `WALK_SEEDS`, such as `0..20000` or `7,19`, chooses other seeds. A failing walk is shrunk, and the transcript
//! is printed if it is the only one.

#![allow(clippy::enum_glob_use, reason = "these modules are tables of variants")]

pub mod administrator;
mod archiver;
pub mod changes;
mod checks;
mod excuses;
pub mod faults;
mod regressions;
mod shrink;
pub mod walk;
mod walker;

use std::collections::BTreeSet;

use self::walk::Walk;
use crate::support::seeds::{chosen_seeds, in_parallel, parse_seeds, silence_worker_panics};

const DEFAULT_SEEDS: &str = "0..3400";
/// A plain `cargo test` is unoptimized, so it plays only a sample of those seeds.
const DEFAULT_STRIDE: usize = if cfg!(feature = "system-tests") {
    1
} else {
    37
};
/// Shrinking plays a walk dozens of times.
const SHRUNK_MAX: usize = 5;

#[test]
fn every_walk_passes_the_checks() {
    silence_worker_panics();
    let seeds = chosen_seeds("WALK_SEEDS", DEFAULT_SEEDS, DEFAULT_STRIDE);
    let failures = in_parallel(&seeds, |seed| {
        let failure = walker::play(&Walk::generate(*seed)).err()?;
        Some((*seed, failure))
    });
    let shrunk = in_parallel(&failures[..failures.len().min(SHRUNK_MAX)], |failed| {
        let (seed, failure) = failed;
        Some((
            *seed,
            shrink::shrink(Walk::generate(*seed), failure.clone()),
        ))
    });
    for (seed, (walk, failure)) in &shrunk {
        println!("seed {seed} shrinks to:\n{walk}{failure}\n");
        if failures.len() == 1 {
            println!("{}", failure.transcript);
        }
    }
    for (seed, failure) in &failures[shrunk.len()..] {
        println!("seed {seed}: {failure}");
    }
    assert!(
        failures.is_empty(),
        "{} of {} walks fail; select one with WALK_SEEDS",
        failures.len(),
        seeds.len()
    );
}

#[test]
fn the_default_walks_start_with_every_pair_of_a_fault_and_a_change() {
    let seeds = parse_seeds(DEFAULT_SEEDS);
    let start = |seed: &u64| {
        let walk = Walk::generate(*seed);
        format!("{} {:?}", walk.nodes, [0, 1].map(|at| walk.steps[at].event))
    };
    let starts: BTreeSet<String> = seeds.iter().map(start).collect();
    for nodes in 1..=3 {
        for fault in faults::Fault::ALL {
            for change in changes::Change::ALL {
                let pair = format!("{nodes} [Fault({fault:?}), Change({change:?})]");
                assert!(starts.contains(&pair), "DEFAULT_SEEDS lacks {pair}");
            }
        }
    }
}
