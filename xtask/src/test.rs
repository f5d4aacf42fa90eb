//! `cargo xtask test`: the lints and the tiers of tests.

use std::process::Command;
use std::time::Instant;

use anyhow::{Result, ensure};
use clap::Args;

use crate::background::Background;
use crate::machine::{self, Needs};
use crate::{cargo, lint, prometheus};

/// Selects the e2e tests: `none`, `core`, `all-failures` or `full`.
const TIER: &str = "STANDBY_E2E_TIER";

#[derive(Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a command-line flag")]
pub struct Options {
    /// Skip the e2e tests, which need the local Kubernetes.
    #[arg(long)]
    no_cluster: bool,
    /// Run the e2e test of every failure mode, not only the core ones.
    #[arg(long)]
    all_failures: bool,
    /// Run everything: --all-failures, the upgrades from both releases, the long simulation and
    /// model tests, and the whole conformance suites.
    #[arg(long)]
    full: bool,
    /// Continue after a failure, and list all failures at the end.
    #[arg(long)]
    keep_going: bool,
    /// Of the e2e tests, run only those whose name contains this text.
    #[arg(long, value_name = "TEXT")]
    only: Option<String>,
}

type Step = (&'static str, fn(&Options) -> Result<()>);

pub fn run(options: &Options) -> Result<()> {
    machine::prepare(if options.no_cluster {
        Needs::Go
    } else {
        Needs::Cluster
    })?;
    prometheus::prepare()?;
    let mut steps: Vec<Step> = vec![
        ("formatting", |_| formatting()),
        ("Rust lints", |_| clippy()),
        ("Go and Python lints", |_| lint::run(cargo::root())),
        (
            "unit, integration, simulation and model tests",
            default_tests,
        ),
    ];
    if options.full {
        steps.push(("long simulation, model and conformance tests", long_tests));
    }
    if !options.no_cluster {
        steps.push(("e2e tests", e2e_tests));
    }
    let mut failed = Vec::new();
    for (number, (title, step)) in (1..).zip(&steps) {
        eprintln!("[{number} of {}] {title}", steps.len());
        let started = Instant::now();
        let result = step(options);
        eprintln!("{title}: {} s", started.elapsed().as_secs());
        if let Err(error) = result {
            if !options.keep_going {
                return Err(error.context(format!("{title} failed")));
            }
            eprintln!("error: {error:#}");
            failed.push(*title);
        }
    }
    ensure!(failed.is_empty(), "failed: {}", failed.join("; "));
    Ok(())
}

fn formatting() -> Result<()> {
    cargo::run(cargo::command("fmt").args(["--all", "--check"]))
}

fn clippy() -> Result<()> {
    cargo::run(
        cargo::command("clippy")
            .args(["--workspace", "--all-targets", "--quiet"])
            .args(["--", "-D", "warnings"]),
    )
}

/// Every step selects the whole workspace: another selection would enable other features and
/// compile the dependencies again.
fn cargo_test(options: &Options, tier: &str) -> Command {
    let mut command = cargo::command("test");
    command
        .arg("--workspace")
        .args(options.keep_going.then_some("--no-fail-fast"))
        .env(TIER, tier)
        // A stale snapshot fails instead of leaving a `.snap.new` file behind.
        .env(
            "INSTA_UPDATE",
            std::env::var_os("INSTA_UPDATE").unwrap_or_else(|| "no".into()),
        );
    command
}

fn default_tests(options: &Options) -> Result<()> {
    // Compiling the tests also builds the harness, which builds Helm for the chart tests.
    cargo::run(cargo_test(options, "none").args(["--no-run", "--quiet"]))?;
    let helm = match std::env::var_os("STANDBY_HELM") {
        Some(helm) => helm,
        None => cargo::output(Command::new(cargo::built_binary("standby-e2e")?).arg("helm-path"))?
            .into(),
    };
    // Many tests mostly wait, which leaves CPU time for the images of the e2e tests.
    let images = (!options.no_cluster).then(|| {
        let mut command = cargo_test(options, "core");
        command.args(["--test", "scenarios", "--", "--build-images"]);
        Background::start(&command)
    });
    let images = images.transpose()?;
    cargo::run(cargo_test(options, "none").env("STANDBY_HELM", helm))?;
    images.map_or(Ok(()), Background::wait)
}

fn long_tests(options: &Options) -> Result<()> {
    machine::prepare_clients()?;
    cargo::run(cargo_test(options, "none").args(["--tests", "--", "--ignored"]))
}

fn e2e_tests(options: &Options) -> Result<()> {
    let may_select_zope = |only: &String| only.split(',').any(|text| "zeo_zope".contains(text));
    let beyond_core = options.full || options.all_failures;
    if options.only.as_ref().map_or(beyond_core, may_select_zope) {
        machine::prepare_browser()?;
    }
    let tier = match (options.full, options.all_failures) {
        (true, _) => "full",
        (false, true) => "all-failures",
        (false, false) => "core",
    };
    cargo::run(
        cargo_test(options, tier)
            .args(["--test", "scenarios", "--"])
            .args(&options.only)
            .envs((!options.keep_going).then_some(("STANDBY_E2E_FAIL_FAST", "1"))),
    )
}
