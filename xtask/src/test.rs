//! `cargo xtask test`: the lints and the tiers of tests. A run consists of jobs, each a lint, a test
//! binary or an e2e test. Jobs are what shards divide and what an interrupted run remembers.
//!
//! A test's own manifest and attributes decide its tier. `--quick` is what a plain `cargo test` runs.
//! The default tier adds the other packages, the feature `system-tests`, and the ignored tests whose
//! reason starts with `needs`. `--full` adds the remaining ignored tests.

mod affected;
pub mod binaries;
mod jobs;
mod journal;
mod simulations;
mod unprivileged;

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
/// Makes the e2e tests pack the binaries of this directory, instead of compiling optimized ones.
const TEST_BINARIES: &str = "STANDBY_TEST_BINARIES";

#[derive(Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a command-line flag")]
pub struct Options {
    /// Run what a plain `cargo test` runs: the unit tests, the planner's replays and the local demo.
    /// Needs no root, Go or Python.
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
    /// Run everything: --all-failures, the upgrades from the last release, the long simulation
    /// and model tests, and the whole conformance suites. After an interruption or a failure, the same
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

impl Options {
    /// `cargo test` for the packages of this tier. The shorter tiers only lint the benchmarks.
    fn cargo_test(&self) -> Command {
        if self.full {
            whole_workspace("test")
        } else {
            default_tier()
        }
    }

    /// A command for the e2e tests. Those beyond the core tier bound times, and need optimized images.
    fn e2e_command(&self, scenarios: &TestBinary) -> Result<Command> {
        let mut command = scenarios.command();
        if !self.full && !self.all_failures && self.only.is_none() {
            command.env(TEST_BINARIES, cargo::built_binary("")?);
        }
        Ok(command)
    }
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
    // If it cannot be had, that should show now and not after the build.
    standby_venv::python_for_zeo_5()?;
    lints(&mut jobs, options)?;
    let mut binaries = binaries::build(options.cargo_test())?;
    let scenarios = binaries
        .extract_if(.., |binary| binary.name == SCENARIOS)
        .next();
    let scenarios = scenarios.context("the e2e tests were not built")?;
    // Many tests mostly wait, which leaves CPU time for the images and programs of the e2e tests.
    let mut e2e = options.e2e_command(&scenarios)?;
    let images = (!options.no_cluster).then(|| Background::start(e2e.arg("--build-images")));
    let images = images.transpose()?;
    let simulations = Simulations::start(&mut jobs, &binaries)?;
    tests_without_cluster(&mut jobs, &binaries, options)?;
    simulations.finish(&mut jobs)?;
    if let Some(images) = images {
        images.wait("the images")?;
        e2e_tests(&mut jobs, &scenarios, options)?;
    }
    jobs.finish()
}

/// Runs the quick tier, or the part of it that the changes since the commit `base` can affect.
fn quick_tests(jobs: &mut Jobs, base: Option<&str>) -> Result<()> {
    let affected = base.map(affected::since).transpose()?;
    machine::prepare(Needs::Build)?;
    // Building only the affected packages would change their dependencies' features, and so take longer.
    let mut build = cargo::command("test");
    build.envs(base.map(|_| ("CARGO_PROFILE_TEST_INCREMENTAL", "true")));
    let mut binaries = binaries::build(build)?;
    if let Some(affected) = &affected {
        binaries.retain(|binary| affected.packages.contains(&binary.package));
    }
    let has_network_tests = affected.is_none_or(|affected| affected.has_network_tests);
    for binary in binaries {
        let skips = (!has_network_tests).then(|| simulations::other_tests(&binary));
        let skips = skips.flatten().unwrap_or_default();
        jobs.run(&binary.name, || {
            cargo::run(binary.command().arg("--quiet").args(skips))
        })?;
    }
    Ok(())
}

/// `cargo test` for the packages of the default tier.
pub fn default_tier() -> Command {
    let mut command = whole_workspace("test");
    command.arg("--exclude=standby-bench");
    command
}

/// A cargo subcommand with the selection and the settings of the default tier.
fn whole_workspace(subcommand: &str) -> Command {
    let mut command = cargo::optimized(subcommand);
    command.args(["--workspace", "--all-features"]);
    command
}

fn lints(jobs: &mut Jobs, options: &Options) -> Result<()> {
    jobs.run("formatting", || {
        cargo::run(cargo::command("fmt").args(["--all", "--check"]))
    })?;
    jobs.run("Rust lints", || {
        cargo::run(whole_workspace("clippy").args(["--all-targets", "--", "-D", "warnings"]))
    })?;
    jobs.run("Go and Python lints", || {
        lint::run(cargo::root(), options.full)
    })
}

fn tests_without_cluster(
    jobs: &mut Jobs,
    binaries: &[TestBinary],
    options: &Options,
) -> Result<()> {
    let helm = match std::env::var_os("STANDBY_HELM") {
        Some(helm) => helm,
        None => cargo::output(Command::new(cargo::built_binary("standby-e2e")?).arg("helm-path"))?
            .into(),
    };
    let run_ignored = |binary: &TestBinary, tests: &[String]| {
        let mut command = binary.command();
        command.env("STANDBY_HELM", &helm);
        cargo::run(command.args(["--ignored", "--exact"]).args(tests))
    };
    let mut long_tests = Vec::new();
    for binary in binaries {
        if let Some(arguments) = simulations::other_tests(binary) {
            jobs.run(&binary.name, || {
                cargo::run(binary.least_privileged_command().args(arguments))
            })?;
        }
        let ignored = binary.ignored_tests()?;
        if !ignored.with_prerequisites.is_empty() {
            let name = format!("{} with prerequisites", binary.name);
            jobs.run(&name, || run_ignored(binary, &ignored.with_prerequisites))?;
        }
        long_tests.extend(ignored.long.into_iter().map(|test| (binary, test)));
    }
    jobs.run("documentation tests", || {
        cargo::run(options.cargo_test().args(["--doc", "--quiet"]))
    })?;
    if options.full {
        machine::prepare_full_tier()?;
        for (binary, test) in long_tests {
            let name = format!("{} {test}", binary.name);
            jobs.run(&name, || run_ignored(binary, &[test]))?;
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
        let mut command = options.e2e_command(scenarios)?;
        command
            .env(TIER, tier)
            .envs((!options.keep_going).then_some(("STANDBY_E2E_FAIL_FAST", "1")));
        anyhow::Ok(command)
    };
    let mut tests = binaries::list(command(tier)?.args(&options.only))?;
    if options.only.is_none() {
        let beyond_tier = binaries::list(command(tier)?.arg("--ignored"))?;
        tests.retain(|name| !beyond_tier.contains(name));
    }
    ensure!(!tests.is_empty(), "no e2e test is selected");
    tests.retain(|name| jobs.is_due(name));
    if tests.iter().any(|name| name == "zeo_zope") {
        machine::prepare_browser()?;
    }
    if tests.iter().any(|name| name == "registry_install") {
        machine::prepare_push()?;
    }
    // Unless the user chooses, the longer tiers run on the pinned version of Kubernetes.
    let is_pinned = tier != "core" && std::env::var_os(PROGRAMS).is_none();
    if !tests.is_empty() {
        // One process runs them all, because they share a Kubernetes. It records each pass.
        let mut batch = command(tier)?;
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
            cargo::run(command("core")?.env(PROGRAMS, "conda"))
        })?;
    }
    Ok(())
}
