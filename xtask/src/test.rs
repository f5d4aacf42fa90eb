//! `cargo xtask test`: the lints and the tiers of tests. A run consists of jobs, each a lint, a test
//! binary or an e2e test. Jobs are what shards divide and what an interrupted run remembers.

mod affected;
mod binaries;
mod jobs;
mod journal;
mod simulations;

use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;

use self::binaries::TestBinary;
use self::jobs::{Jobs, Shard};
use self::journal::Journal;
use self::simulations::Simulations;
use crate::background::Background;
use crate::machine::{self, Needs};
use crate::{cargo, lint, prometheus};

/// Selects the e2e tests: `none`, `core`, `all-failures` or `full`.
const TIER: &str = "STANDBY_E2E_TIER";
/// Selects where the local Kubernetes comes from.
const PROGRAMS: &str = "STANDBY_PROGRAMS";
/// The binary of the e2e tests.
const SCENARIOS: &str = "e2e/tests/scenarios/main.rs";

/// Left out of `--quick`: they need Linux, Go or Python, or take minutes to compile.
const SLOW_PACKAGES: &[&str] = &[
    "standby-bench",
    "standby-compat",
    "standby-dist",
    "standby-e2e",
    "standby-fleet",
    "standby-model",
    "standby-sim",
    "standby-venv",
    "standby-zeo-tests",
    "xtask",
];
/// The features that the simulator turns on. With them, `--quick` and the other tiers share a build.
const SIMULATOR_FEATURES: &str =
    "standby-core/mutants,standby-zeo/mutants,standby-zeo-store/memory";
/// The integration tests that `--quick` runs besides the unit tests. For `binary`, cargo builds the
/// node that `demo` starts.
const QUICK_TESTS: &[&str] = &["api", "binary", "demo", "integration", "plugin", "server"];

/// The tests among those that are left to the default tier: they need Helm or Python, or take long.
const SLOW_TESTS: &[&str] = &[
    "chart::",
    "zeo_clients::",
    "messages_arrive_intact",
    "random_link_faults",
];

#[derive(Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a command-line flag")]
pub struct Options {
    /// Run the unit tests, the planner's replays and the local demo. Needs no root, Go or Python.
    #[arg(long, conflicts_with_all = ["all_failures", "full", "only"])]
    quick: bool,
    /// Of the tests of --quick, run only those that the changes since this commit can affect,
    /// uncommitted ones included.
    #[arg(long, value_name = "COMMIT", num_args = 0..=1, default_missing_value = "HEAD",
          conflicts_with_all = ["all_failures", "full", "only"])]
    changed: Option<String>,
    /// Skip the e2e tests, which need the local Kubernetes.
    #[arg(long)]
    no_cluster: bool,
    /// Run the e2e test of every failure mode, not only the core ones.
    #[arg(long)]
    all_failures: bool,
    /// Run everything: --all-failures, the upgrades from every release, the long simulation and
    /// model tests, and the whole conformance suites. After an interruption or a failure, the same
    /// command on unchanged sources runs only what has not passed.
    #[arg(long)]
    full: bool,
    /// Continue after a failure, and list all failures at the end.
    #[arg(long)]
    keep_going: bool,
    /// Of the e2e tests, run only those whose name contains this text.
    #[arg(long, value_name = "TEXT")]
    only: Option<String>,
    /// Run only the Kth of N parts, such as 2/4.
    #[arg(long, value_name = "K/N", default_value = "1/1")]
    shard: Shard,
    /// Forget what passed in an unfinished --full run.
    #[arg(long, requires = "full")]
    restart: bool,
}

pub fn run(options: &Options) -> Result<()> {
    let journal = if options.full {
        let shard = options.shard;
        let programs = std::env::var_os(PROGRAMS);
        let run = format!(
            "{shard:?} {programs:?} {:?} {}",
            options.only, options.no_cluster
        );
        Journal::open(
            &cargo::built_binary("test-journals")?,
            cargo::root(),
            &run,
            options.restart,
        )?
    } else {
        None
    };
    let mut jobs = Jobs::new(options.shard, options.keep_going, journal);
    if options.quick || options.changed.is_some() {
        quick_tests(&mut jobs, options.changed.as_deref())?;
        return jobs.finish();
    }
    machine::prepare(if options.no_cluster {
        Needs::Go
    } else {
        Needs::Cluster
    })?;
    prometheus::prepare()?;
    lints(&mut jobs)?;
    let mut binaries = binaries::build(&[])?;
    let scenarios = binaries
        .extract_if(.., |binary| binary.name == SCENARIOS)
        .next();
    let scenarios = scenarios.context("the e2e tests were not built")?;
    // Many tests mostly wait, which leaves CPU time for the images of the e2e tests.
    let images =
        (!options.no_cluster).then(|| Background::start(scenarios.command().arg("--build-images")));
    let images = images.transpose()?;
    let simulations = Simulations::start(&mut jobs, &binaries)?;
    tests_without_cluster(&mut jobs, &binaries, options.full)?;
    simulations.finish(&mut jobs)?;
    if let Some(images) = images {
        images.wait()?;
        e2e_tests(&mut jobs, &scenarios, options)?;
    }
    jobs.finish()
}

/// Runs the quick tier, or the part of it that the changes since the commit `base` can affect.
fn quick_tests(jobs: &mut Jobs, base: Option<&str>) -> Result<()> {
    let affected = base.map(affected::since).transpose()?;
    machine::prepare(Needs::Build)?;
    // Building only the affected packages would change their dependencies' features, and so take longer.
    let mut selection = vec!["--features", SIMULATOR_FEATURES];
    selection.extend(SLOW_PACKAGES.iter().flat_map(|name| ["--exclude", name]));
    selection.extend(QUICK_TESTS.iter().flat_map(|name| ["--test", name]));
    selection.extend(["--lib", "--bin=standby-operator"]);
    let mut binaries = binaries::build(&selection)?;
    if let Some(affected) = &affected {
        binaries.retain(|binary| affected.packages.contains(&binary.package));
    }
    let has_network_tests = affected.is_none_or(|affected| affected.has_network_tests);
    for binary in binaries {
        let mut skips: Vec<_> = SLOW_TESTS
            .iter()
            .flat_map(|name| ["--skip", name])
            .collect();
        if !has_network_tests {
            skips.extend(simulations::other_tests(&binary).unwrap_or_default());
        }
        jobs.run(&binary.name, || {
            cargo::run(binary.command().arg("--quiet").args(skips))
        })?;
    }
    Ok(())
}

fn lints(jobs: &mut Jobs) -> Result<()> {
    jobs.run("formatting", || {
        cargo::run(cargo::command("fmt").args(["--all", "--check"]))
    })?;
    jobs.run("Rust lints", || {
        cargo::run(
            cargo::command("clippy")
                .args(["--workspace", "--all-targets", "--quiet"])
                .args(["--", "-D", "warnings"]),
        )
    })?;
    jobs.run("the public crate's documentation", || {
        cargo::run(
            cargo::command("doc")
                .args(["--package=standby-api", "--no-deps", "--quiet"])
                .env("RUSTDOCFLAGS", "-D warnings"),
        )
    })?;
    jobs.run("Go and Python lints", || lint::run(cargo::root()))
}

fn tests_without_cluster(jobs: &mut Jobs, binaries: &[TestBinary], full: bool) -> Result<()> {
    let helm = match std::env::var_os("STANDBY_HELM") {
        Some(helm) => helm,
        None => cargo::output(Command::new(cargo::built_binary("standby-e2e")?).arg("helm-path"))?
            .into(),
    };
    let run = |binary: &TestBinary, arguments: &[&str]| {
        cargo::run(binary.command().env("STANDBY_HELM", &helm).args(arguments))
    };
    for binary in binaries {
        if let Some(arguments) = simulations::other_tests(binary) {
            jobs.run(&binary.name, || run(binary, &arguments))?;
        }
    }
    jobs.run("documentation tests", || {
        cargo::run(cargo::command("test").args(["--workspace", "--doc", "--quiet"]))
    })?;
    if full {
        machine::prepare_full_tier()?;
        for binary in binaries {
            for test in binaries::list(binary.command().arg("--ignored"))? {
                let name = format!("{} {test}", binary.name);
                jobs.run(&name, || run(binary, &["--ignored", "--exact", &test]))?;
            }
        }
    }
    Ok(())
}

fn e2e_tests(jobs: &mut Jobs, scenarios: &TestBinary, options: &Options) -> Result<()> {
    let tier = match (options.full, options.all_failures) {
        (true, _) => "full",
        (false, true) => "all-failures",
        (false, false) => "core",
    };
    let command = |tier| {
        let mut command = scenarios.command();
        command
            .env(TIER, tier)
            .envs((!options.keep_going).then_some(("STANDBY_E2E_FAIL_FAST", "1")));
        command
    };
    let mut tests = binaries::list(command(tier).args(&options.only))?;
    if options.only.is_none() {
        let beyond_tier = binaries::list(command(tier).arg("--ignored"))?;
        tests.retain(|name| !beyond_tier.contains(name));
    }
    ensure!(!tests.is_empty(), "no e2e test is selected");
    tests.retain(|name| jobs.is_due(name));
    if tests.iter().any(|name| name == "zeo_zope") {
        machine::prepare_browser()?;
    }
    // Unless the user chooses, the longer tiers run on the pinned version of Kubernetes.
    let is_pinned = tier != "core" && std::env::var_os(PROGRAMS).is_none();
    if !tests.is_empty() {
        // One process runs them all, because they share a Kubernetes. It records each pass.
        let mut batch = command(tier);
        batch
            .args(["--exact", &tests.join(",")])
            .envs(is_pinned.then_some((PROGRAMS, "source")))
            .envs(
                jobs.journal()
                    .map(|journal| ("STANDBY_E2E_JOURNAL", journal.path())),
            );
        jobs.attempt("e2e tests", || cargo::run(&mut batch))?;
    }
    if options.full && is_pinned && options.only.is_none() {
        jobs.run("core e2e tests on the prebuilt Kubernetes", || {
            cargo::run(command("core").env(PROGRAMS, "conda"))
        })?;
    }
    Ok(())
}
