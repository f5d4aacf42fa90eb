//! Randomized runs of the whole system.
//!
//! `SIM_SEED=N` replays one seed with its event log. `SIM_SEEDS=N` or `SIM_HOURS=N` sets the length
//! of the default run, and `SIM_FROM=N` its first seed.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use standby_sim::{Failure, FaultKind, Report, RunOptions, Scenario, run};

/// Number of seeds in the default run; about 15 cluster-hours.
const DEFAULT_SEEDS: u64 = 100;
/// Minimum length of the long run, in cluster-hours.
const LONG_HOURS: u64 = 200;
/// The long run continues up to this length until it has injected every kind of fault. The rarest
/// kind occurs about once in 70 hours, so any change of the planner can push it past
/// [`LONG_HOURS`].
const LONG_HOURS_MAX: u64 = 600;
/// Upper bound of the simulated duration of one seed.
const MINUTES_PER_SEED_MAX: u64 = 40;
/// A run stops after this many failed seeds.
const FAILURES_MAX: usize = 3;

fn env_number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().expect("a whole number"))
}

fn whole_hours(report: &Report) -> u64 {
    report.simulated / 3_600_000_000
}

/// The kinds of faults that random runs can inject, but did not.
fn missing_faults(report: &Report) -> Vec<FaultKind> {
    let kinds = FaultKind::ALL.iter().copied();
    kinds
        // Only `Scenario::PrimaryRollback` injects this one, and it is never drawn at random.
        .filter(|kind| *kind != FaultKind::PrimaryVolumeRollback)
        .filter(|kind| !report.faults.contains_key(kind))
        .collect()
}

/// Runs consecutive seeds on all CPUs until `done`, which gets the number of seeds started and the
/// total so far. Panics if a seed fails.
fn run_seeds(done: impl Fn(u64, &Report) -> bool + Sync) -> Report {
    let first = env_number("SIM_FROM").unwrap_or(0);
    let started = AtomicU64::new(0);
    let total = Mutex::new((Report::new(first), Vec::<Failure>::new()));
    let worker = || {
        loop {
            let count = started.fetch_add(1, Ordering::Relaxed);
            {
                let (report, failures) = &*total.lock().expect("no worker panicked");
                if done(count, report) || failures.len() >= FAILURES_MAX {
                    return;
                }
            }
            let outcome = run(first + count, RunOptions::default());
            let (report, failures) = &mut *total.lock().expect("no worker panicked");
            match outcome {
                Ok(one) => report.add(&one),
                Err(failure) => failures.push(failure),
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(2, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(worker);
        }
    });
    let (report, failures) = total.into_inner().expect("no worker panicked");
    eprintln!("{report:#?}");
    assert!(
        failures.is_empty(),
        "replay a seed with `SIM_SEED=N cargo test -p standby-sim -- --nocapture`: {failures:#?}"
    );
    report
}

/// Guards against a simulation that passes because nothing happens in it.
fn assert_enough_activity(report: &Report) {
    let hours = whole_hours(report);
    assert!(report.acknowledged > hours * 3_000, "too few writes");
    assert!(report.leased_reads > hours * 500, "too few leased reads");
    assert!(report.promotions > hours * 10, "too few promotions");
    assert!(
        report.heals * MINUTES_PER_SEED_MAX > hours * 60,
        "too few storms"
    );
    assert!(report.volumes_lost >= hours / 4, "too few lost volumes");
    assert!(report.discards >= hours / 4, "too few discarded volumes");
    assert!(report.snapshots >= hours / 4, "too few snapshots");
}

#[test]
fn random_runs_keep_all_invariants() -> Result<(), Failure> {
    if let Some(seed) = env_number("SIM_SEED") {
        let options = RunOptions {
            verbose: true,
            ..RunOptions::default()
        };
        eprintln!("{:?}", run(seed, options)?);
        return Ok(());
    }
    let report = if let Some(hours) = env_number("SIM_HOURS") {
        run_seeds(|_, report| whole_hours(report) >= hours)
    } else {
        let seeds = env_number("SIM_SEEDS").unwrap_or(DEFAULT_SEEDS);
        run_seeds(|started, _| started >= seeds)
    };
    assert_enough_activity(&report);
    Ok(())
}

#[test]
#[ignore = "long: run by cargo xtask test --full"]
fn long_run_reaches_every_transition_and_fault() {
    let report = run_seeds(|_, report| {
        let hours = whole_hours(report);
        hours >= LONG_HOURS_MAX || (hours >= LONG_HOURS && missing_faults(report).is_empty())
    });
    assert_enough_activity(&report);
    let mut unreached = report.coverage.table();
    unreached.retain(|(_, count)| *count == 0);
    assert!(unreached.is_empty(), "never reached: {unreached:?}");
    let missing = missing_faults(&report);
    assert!(missing.is_empty(), "never injected: {missing:?}");
}

/// Random runs never draw these scenarios.
#[test]
fn test_only_scenarios_keep_all_invariants() -> Result<(), Failure> {
    let scenarios = [
        Scenario::ForceDeletedPrimary,
        Scenario::OverwrittenEndpoint,
        Scenario::PrimaryRollback,
    ];
    for scenario in scenarios {
        let options = RunOptions {
            scenario: Some(scenario),
            ..RunOptions::default()
        };
        for seed in 0..6 {
            run(seed, options)?;
        }
    }
    Ok(())
}

#[test]
fn same_seed_gives_same_run() -> Result<(), Failure> {
    for seed in [1, 7, 42] {
        let first = run(seed, RunOptions::default())?;
        let second = run(seed, RunOptions::default())?;
        assert_eq!(first, second, "seed {seed}");
        assert_ne!(first.trace, 0);
    }
    Ok(())
}
