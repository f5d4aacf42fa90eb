//! Randomized runs of the whole system.
//!
//! `SIM_SEED=N` replays one seed with its event log. `SIM_SEEDS=N` or `SIM_HOURS=N` sets the length
//! of the default runs, and `SIM_FROM=N` its first seed.
//!
//! In odd seeds, every other etcd client connects to a random node, which forwards its requests. No
//! request may be applied twice, and none that was refused may be applied.
//!
//! One seed in four has one or two replica groups, up to 200 ms away, which are also partitioned,
//! powered off, resized and removed. Their clients' reads are checked like any others, and must never
//! go back across a restart. A partitioned group must stay in its Service, and after some bursts the
//! home must become `Ready` before its groups return. Then every group must catch up, with one member
//! pulling from the home.
//!
//! In one seed in five, the following operator may take the Lease early. One seed in three asks for two
//! standbys, if it has enough nodes. Nodes confirm their reads, use leases, or have mixed settings.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use standby_sim::{Failure, FaultKind, Interface, Report, RunOptions, Scenario, run};

/// Number of seeds in the default run.
const DEFAULT_SEEDS: u64 = 100;
/// Number of seeds in the default run with ZEO.
const DEFAULT_ZEO_SEEDS: u64 = 8;
/// Length of the long run with ZEO, in cluster-hours.
const LONG_ZEO_HOURS: u64 = 50;
/// What every ZEO run must have exercised.
const ZEO_EVENTS: [&str; 11] = [
    "blobsLoaded",
    "cachesDropped",
    "cachesVerified",
    "conflictsResolvedByClients",
    "conflictsResolvedByServer",
    "lookupsRepeated",
    "objectsCollected",
    "packs",
    "pipelinedCommits",
    "quiesces",
    "stagedCommits",
];
/// What the long ZEO run must also have exercised.
const RARE_ZEO_EVENTS: [&str; 6] = [
    "cachesWithLostCommits",
    "commitsLostWithApproval",
    "fastResyncs",
    "quiescesDuringCommits",
    "serverBehindClient",
    "snapshotsInterrupted",
];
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

fn options(interface: Interface) -> RunOptions {
    RunOptions {
        interface,
        ..RunOptions::default()
    }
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
        // Only `Scenario::LostWrites` leads to this one, and it needs ZEO.
        .filter(|kind| *kind != FaultKind::DivergedVolumeDeleted)
        .filter(|kind| !report.faults.contains_key(kind))
        .collect()
}

/// Runs consecutive seeds on all CPUs until `done`, which gets the number of seeds started and the
/// total so far. Panics if a seed fails.
fn run_seeds(interface: Interface, done: impl Fn(u64, &Report) -> bool + Sync) -> Report {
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
            let outcome = run(first + count, options(interface));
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
        "replay a seed with `SIM_SEED=N cargo system-test -p standby-sim seeds::random -- --nocapture`: \
         {failures:#?}"
    );
    report
}

/// Guards against a simulation that passes because nothing happens in it.
fn assert_enough_activity(report: &Report) {
    let hours = whole_hours(report);
    assert!(report.acknowledged > hours * 3_000, "too few writes");
    assert!(report.leased_reads > hours * 500, "too few leased reads");
    assert!(
        report.confirmed_reads > hours * 500,
        "too few confirmed reads"
    );
    assert!(report.promotions > hours * 10, "too few promotions");
    assert!(
        report.heals * MINUTES_PER_SEED_MAX > hours * 60,
        "too few storms"
    );
    assert!(report.volumes_lost >= hours / 4, "too few lost volumes");
    assert!(report.discards >= hours / 4, "too few discarded volumes");
    assert!(report.snapshots >= hours / 4, "too few snapshots");
    assert!(report.feed_entries >= hours * 100, "too few fed entries");
    assert!(report.feed_snapshots >= hours / 4, "too few fed snapshots");
}

/// The default run, as the environment changes it. Returns its report, unless the seeds were chosen: a few
/// others need not show every kind of activity.
fn default_run(interface: Interface, seeds: u64) -> Result<Option<Report>, Failure> {
    if let Some(seed) = env_number("SIM_SEED") {
        let options = RunOptions {
            verbose: true,
            ..options(interface)
        };
        eprintln!("{:?}", run(seed, options)?);
        return Ok(None);
    }
    let report = if let Some(hours) = env_number("SIM_HOURS") {
        run_seeds(interface, |_, report| whole_hours(report) >= hours)
    } else {
        let seeds = env_number("SIM_SEEDS").unwrap_or(seeds);
        run_seeds(interface, |started, _| started >= seeds)
    };
    Ok(env_number("SIM_FROM").is_none().then_some(report))
}

fn assert_zeo_events(report: &Report, events: &[&str]) {
    let happened = |event: &&str| report.zeo.get(event).is_some_and(|count| *count > 0);
    let missing: Vec<&str> = events
        .iter()
        .copied()
        .filter(|event| !happened(event))
        .collect();
    assert!(missing.is_empty(), "never happened: {missing:?}");
}

#[test]
fn random_runs_keep_all_invariants() -> Result<(), Failure> {
    if let Some(report) = default_run(Interface::Etcd, DEFAULT_SEEDS)? {
        assert_enough_activity(&report);
        let hours = whole_hours(&report);
        assert!(report.forwarded > hours * 300, "too few forwarded writes");
    }
    Ok(())
}

#[test]
fn random_zeo_runs_keep_all_invariants() -> Result<(), Failure> {
    if let Some(report) = default_run(Interface::Zeo, DEFAULT_ZEO_SEEDS)? {
        assert_enough_activity(&report);
        assert_zeo_events(&report, &ZEO_EVENTS);
    }
    Ok(())
}

#[test]
#[ignore = "long: run by cargo xtask test --full"]
fn long_zeo_run_keeps_all_invariants() {
    let report = run_seeds(Interface::Zeo, |_, report| {
        whole_hours(report) >= LONG_ZEO_HOURS
    });
    assert_enough_activity(&report);
    assert_zeo_events(&report, &ZEO_EVENTS);
    assert_zeo_events(&report, &RARE_ZEO_EVENTS);
}

#[test]
#[ignore = "long: run by cargo xtask test --full"]
fn long_run_reaches_every_transition_and_fault() {
    let report = run_seeds(Interface::Etcd, |_, report| {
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
        Scenario::RollbackBelowStatus,
    ];
    for scenario in scenarios {
        let options = RunOptions {
            scenario: Some(scenario),
            ..RunOptions::default()
        };
        for seed in 0..6 {
            run(seed, options)?;
        }
        for seed in 0..2 {
            run(
                seed,
                RunOptions {
                    interface: Interface::Zeo,
                    no_storms: true,
                    ..options
                },
            )?;
        }
    }
    Ok(())
}

#[test]
fn same_seed_gives_same_run() -> Result<(), Failure> {
    let etcd = [1, 7, 42].map(|seed| (Interface::Etcd, seed));
    for (interface, seed) in etcd.into_iter().chain([(Interface::Zeo, 7)]) {
        let first = run(seed, options(interface))?;
        let second = run(seed, options(interface))?;
        assert_eq!(first, second, "{interface:?}, seed {seed}");
        assert_ne!(first.trace, 0);
    }
    Ok(())
}
