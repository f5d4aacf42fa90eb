//! Runs the simulation of the whole system. `SIM_HOURS=N` runs more or fewer simulated cluster-hours,
//! `SIM_FROM=N` begins at another seed, `SIM_SEED=N` replays one.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use standby_system_sim::{Report, Run, run, run_many};

/// Simulated cluster-hours of a plain test run.
const HOURS: u64 = 200;
/// Up to here it goes on while a kind of fault was not met: the rarest comes once in 70 hours, so that any change of the
/// planner may move it beyond [`HOURS`].
const HOURS_MAX: u64 = 600;
/// A seed simulates less than this, in minutes.
const MINUTES_PER_SEED_MAX: u64 = 40;

/// The faults that a run of [`HOURS`] meets: all of them.
const FAULTS: [&str; 54] = [
    "API server hangs",
    "API server refuses",
    "API server restarts",
    "API server restored",
    "API server slow",
    "all crash",
    "all pods deleted",
    "bit flip",
    "call arrives twice",
    "clients cut off",
    "clocks beyond the bound",
    "clocks within the bound",
    "crash",
    "crash in a write",
    "disk full",
    "failed sync",
    "host dies",
    "hung disk",
    "isolated",
    "link cut",
    "long operator pause",
    "long pause",
    "lossy link",
    "misdirected write",
    "nobody directs",
    "one in a transition",
    "one-way partition",
    "operator crash",
    "operator cut from the primary",
    "operator pause",
    "order: accept data loss",
    "order: accept recovery",
    "order: fence",
    "order: hibernate",
    "order: pause",
    "order: restart",
    "order: scale down",
    "order: scale up",
    "order: switchover",
    "pause",
    "pod deleted",
    "pod removed by force",
    "slow disk",
    "slow link",
    "three in a transition",
    "torn write",
    "two in a transition",
    "view object lost",
    "volume lost",
    "volume rolled back",
    "watch event overtaken",
    "watch event twice",
    "watches stuck",
    "zone dies",
];

fn number_from(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().expect("a whole number"))
}

fn unmet(report: &Report) -> Vec<&'static str> {
    let is_unmet = |kind: &&str| !report.faults.contains_key(*kind);
    FAULTS.into_iter().filter(is_unmet).collect()
}

fn is_enough(report: &Report, wanted: u64) -> bool {
    let hours = report.simulated / 3_600_000_000;
    hours >= wanted && (!(HOURS..HOURS_MAX).contains(&hours) || unmet(report).is_empty())
}

/// Runs seeds on every processor until so many hours are simulated.
fn hours(from: u64, hours: u64) -> (Report, Vec<String>) {
    let next = AtomicU64::new(from);
    let total = Mutex::new((Report::new(from), Vec::new()));
    let threads = std::thread::available_parallelism().map_or(2, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    {
                        let total = total.lock().expect("runs panic inside run_many");
                        if is_enough(&total.0, hours) || total.1.len() >= 3 {
                            return;
                        }
                    }
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    let outcome = run_many(seed, Run::default());
                    let mut total = total.lock().expect("runs panic inside run_many");
                    match outcome {
                        Ok(report) => total.0.add(&report),
                        Err(text) => total.1.push(text),
                    }
                }
            });
        }
    });
    total.into_inner().expect("every thread has ended")
}

#[test]
fn no_seed_breaks_a_rule_and_every_cluster_heals() {
    if let Some(seed) = number_from("SIM_SEED") {
        let verbose = true;
        println!(
            "{:?}",
            run(
                seed,
                Run {
                    verbose,
                    ..Run::default()
                }
            )
        );
        return;
    }
    let wanted = number_from("SIM_HOURS").unwrap_or(HOURS);
    let (report, failed) = hours(number_from("SIM_FROM").unwrap_or(0), wanted);
    println!("{report:#?}");
    assert!(failed.is_empty(), "{}", failed.join("\n\n"));
    // A simulation in which nothing happens proves nothing.
    let hours = report.simulated / 3_600_000_000;
    assert!(report.acknowledged > hours * 3_000, "too few writes");
    assert!(report.leased_reads > hours * 500, "too few reads by lease");
    assert!(report.promotions > hours * 10, "too few promotions");
    assert!(
        report.heals * MINUTES_PER_SEED_MAX > hours * 60,
        "too few storms"
    );
    assert!(report.volumes_lost > hours / 4, "too few volumes lost");
    assert!(report.snapshots > hours / 4, "too few snapshots");
    if hours >= HOURS {
        everything_was_reached(&report);
    }
}

/// Every row of the state table was passed, and every kind of fault was met.
fn everything_was_reached(report: &Report) {
    let table = report.coverage.table();
    let unreached: Vec<&str> = table
        .iter()
        .filter(|(_, count)| *count == 0)
        .map(|(row, _)| row.as_str())
        .collect();
    assert!(unreached.is_empty(), "never reached: {unreached:?}");
    let unmet = unmet(report);
    assert!(unmet.is_empty(), "never met: {unmet:?}");
}

/// Seeds that once broke a rule. The cause of each was mended; the run has changed since, but the
/// places that were hard once are worth a visit.
#[test]
fn seeds_that_once_failed_pass() {
    let seeds = include_str!("regressions.txt").lines();
    for line in seeds.filter(|line| !line.starts_with('#') && !line.is_empty()) {
        let seed = line.split_whitespace().next().unwrap_or_default();
        let _ = run(
            seed.parse().expect("a line begins with a seed"),
            Run::default(),
        );
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in [1, 7, 42] {
        let once = run(seed, Run::default());
        let again = run(seed, Run::default());
        assert_eq!(once, again, "seed {seed}");
        assert_ne!(once.trace, 0);
    }
}
