//! `cargo xtask search`: gives every generated test seeds that the suite does not run, until the time is up.
//!
//! Each generator gets about the same time, in batches of some seconds. A batch is one run of its test.

mod generators;

use std::fs::{self, File};
use std::hash::{BuildHasher as _, RandomState};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::Args;

use self::generators::{GENERATORS, Generator};
use crate::machine::{self, Needs};
use crate::test::binaries::{self, TestBinary};
use crate::{cargo, test};

/// A batch that takes longer has found a seed that never ends.
const BATCH_TIMEOUT: Duration = Duration::from_mins(10);
/// The exit code of `timeout` when the time is up.
const TIMED_OUT: i32 = 124;
/// Above the seeds of the suite, some of which are no random draws.
const FIRST_SEED_MIN: u64 = 1_000_000;

#[derive(Args)]
pub struct Options {
    /// Stop after this long. The build does not count.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    minutes: u32,
    /// Search only with the generators whose name contains this text.
    #[arg(long, value_name = "TEXT", default_value = "")]
    only: String,
    /// The first seed. By default it is random.
    #[arg(long, value_name = "SEED")]
    from: Option<u32>,
}

/// What one generator has done so far.
#[derive(Clone, Copy, Default)]
struct Progress {
    passed: u64,
    spent: Duration,
    /// The time of its last batch.
    last: Duration,
    /// It stops at its first failure, because further seeds would mostly find the same.
    has_failed: bool,
}

/// How a batch has ended.
enum Outcome {
    Passed,
    Failed,
    /// The search has ended first.
    Unfinished,
}

pub fn run(options: &Options) -> Result<()> {
    let selected = GENERATORS.iter();
    let selected =
        Vec::from_iter(selected.filter(|generator| generator.name.contains(&options.only)));
    let names = Vec::from_iter(GENERATORS.iter().map(|generator| generator.name));
    ensure!(
        !selected.is_empty(),
        "--only matches none of: {}",
        names.join(", ")
    );
    machine::prepare(Needs::Go)?;
    let built = binaries::build(test::default_tier())?;
    let binaries = selected
        .iter()
        .map(|generator| binary_of(generator, &built));
    let binaries = binaries.collect::<Result<Vec<_>>>()?;
    let logs = cargo::built_binary("search-logs")?;
    fs::create_dir_all(&logs).with_context(|| format!("cannot create {}", logs.display()))?;

    let random = || FIRST_SEED_MIN + (RandomState::new().hash_one(()) >> 33);
    let first = options.from.map_or_else(random, u64::from);
    let (started, limit) = (Instant::now(), Duration::from_mins(options.minutes.into()));
    let left = || limit.saturating_sub(started.elapsed());
    let mut progress = vec![Progress::default(); selected.len()];
    let mut failures = Vec::new();
    while let Some(at) = next(&progress, left()) {
        let (generator, own) = (selected[at], &mut progress[at]);
        let seed = first + own.passed;
        let log = logs.join(format!("{}.log", generator.name));
        let began = Instant::now();
        let outcome = run_batch(generator, binaries[at], seed, left(), &log)?;
        own.last = began.elapsed();
        own.spent += own.last;
        let verdict = match outcome {
            Outcome::Passed => {
                own.passed += generator.batch;
                "passed"
            }
            Outcome::Failed => {
                own.has_failed = true;
                let replay = generator.replay_command(seed);
                failures.push(format!(
                    "{}: see {}, or run\n  {replay}",
                    generator.name,
                    log.display()
                ));
                "FAILED"
            }
            Outcome::Unfinished => "unfinished",
        };
        let (seconds, seeds) = (started.elapsed().as_secs(), seed..seed + generator.batch);
        eprintln!(
            "{:>3}:{:02} {} {seeds:?}: {verdict}",
            seconds / 60,
            seconds % 60,
            generator.name
        );
    }
    eprintln!();
    for (generator, own) in selected.iter().zip(&progress) {
        eprintln!(
            "{:<20} {:>6} seeds passed in {} s",
            generator.name,
            own.passed,
            own.spent.as_secs()
        );
    }
    ensure!(
        failures.is_empty(),
        "the search has found failures:\n{}",
        failures.join("\n")
    );
    Ok(())
}

/// The generator that has had the least time, of those whose next batch should end within `left`.
fn next(progress: &[Progress], left: Duration) -> Option<usize> {
    let fits = |own: &Progress| !own.has_failed && own.last < left && left.as_secs() > 0;
    let candidates = progress.iter().enumerate().filter(|(_, own)| fits(own));
    candidates
        .min_by_key(|(_, own)| own.spent)
        .map(|(at, _)| at)
}

/// Fails if the test has been renamed, because a run of no test would pass.
fn binary_of<'a>(generator: &Generator, built: &'a [TestBinary]) -> Result<&'a TestBinary> {
    let Generator { binary, test, .. } = generator;
    let found = built.iter().find(|built| built.name == *binary);
    let found = found.with_context(|| format!("{binary} was not built"))?;
    let tests = binaries::list(found.command().arg(test))?;
    ensure!(
        tests.len() == 1,
        "{test} selects {tests:?} in {binary}, instead of one test"
    );
    Ok(found)
}

fn run_batch(
    generator: &Generator,
    binary: &TestBinary,
    seed: u64,
    left: Duration,
    log: &Path,
) -> Result<Outcome> {
    let output = File::create(log).with_context(|| format!("cannot create {}", log.display()))?;
    // `timeout` also ends the nodes that the test has started.
    let mut command = binary.command_within(left.min(BATCH_TIMEOUT));
    let status = command
        .args([generator.test, "--nocapture"])
        .envs(generator.variables(seed))
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output)
        .status()
        .context("cannot start `timeout`")?;
    Ok(match status.code() {
        Some(0) => Outcome::Passed,
        Some(TIMED_OUT) if left < BATCH_TIMEOUT => Outcome::Unfinished,
        _ => Outcome::Failed,
    })
}

#[cfg(test)]
mod tests;
