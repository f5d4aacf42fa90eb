//! The project's commands. Each checks the machine, then runs cargo or the harness in `e2e`.

mod background;
mod cargo;
mod conformance;
mod last_release;
mod lint;
mod local_demo;
mod machine;
mod manual;
mod plugin;
mod prometheus;
mod protoc;
mod search;
mod test;

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::{Args, Parser, Subcommand};

const HARNESS: &str = "standby-e2e";
const BENCH: &str = "standby-bench";
const DIST: &str = "standby-dist";

/// From this many simulated hours on, the slower build of the `long` profile pays for itself.
const LONG_SIMULATION_HOURS: f64 = 500.0;

/// The project's commands.
#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Create a local Kubernetes with three hosts, replacing any existing one.
    Up(Forwarded),
    /// Remove everything that `up` and `demo` created.
    Down(Forwarded),
    /// Install Standby, kill the primary under load, and verify that no write is lost:
    /// [--interface etcd|zeo]. With --local, it needs no root or Kubernetes.
    Demo(Forwarded),
    /// Build release images, and load them if the local Kubernetes is up.
    Images(Forwarded),
    /// Run a benchmark: failover, zone, control-plane, detection, degraded, scrub, etcd, large, zeo, groups, backup,
    /// features, log, footprint or operator.
    Bench(Forwarded),
    /// Inject random faults on the local Kubernetes, or with --healthy, leave its clusters running.
    Soak(Forwarded),
    /// Generate the CRDs and the API reference, or check that they are up to date.
    Crds(Forwarded),
    /// Build the kubectl plugin as a static binary and print its path.
    Plugin {
        /// Copy the binary to this directory, which should be in PATH.
        #[arg(long, value_name = "DIR")]
        to: Option<PathBuf>,
    },
    /// Write the files of a release: the chart, install.yaml, the images, the plugin and SBOMs.
    Dist(Forwarded),
    /// Build and push the images, and install the chart and the plugin: --context NAME --registry REGISTRY.
    Install(Forwarded),
    /// Serve the manual as a site on port 3000 of this machine.
    Manual {
        /// Write the site to this directory instead, which must not exist.
        #[arg(long, value_name = "DIR")]
        to: Option<PathBuf>,
    },
    /// Model-check the view protocol, with every message loss and restart.
    Model(Forwarded),
    /// Simulate the whole system: --hours N [--seed S] [--json FILE].
    Sim(Forwarded),
    /// Run the published test suites of a protocol against a node.
    #[command(subcommand)]
    Conformance(conformance::Suite),
    /// Run the lints and tests.
    Test(test::Options),
    /// Run every generated test with new seeds, for a given time.
    Search(search::Options),
}

/// Arguments for another program, which also answers `--help`.
#[derive(Args)]
#[command(disable_help_flag = true)]
struct Forwarded {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

fn main() -> ExitCode {
    let result = match protoc::command_line() {
        Some(command_line) => protoc::run(command_line),
        None => run(Arguments::parse().task),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(task: Task) -> Result<()> {
    use machine::Needs::{Build, Cluster};
    let links_statically = match &task {
        Task::Images(rest) | Task::Dist(rest) | Task::Install(rest) => {
            let has_binaries = rest
                .arguments
                .iter()
                .any(|argument| argument.starts_with("--binaries"));
            !has_binaries && !asks_for_help(&rest.arguments)
        }
        Task::Plugin { .. } => true,
        _ => false,
    };
    if links_statically {
        machine::check_static_linking()?;
    }
    match task {
        Task::Up(rest) => forward(HARNESS, "up", &rest.arguments, Cluster),
        Task::Down(rest) => forward(HARNESS, "down", &rest.arguments, Cluster),
        Task::Demo(rest)
            if rest
                .arguments
                .iter()
                .any(|argument| argument == local_demo::FLAG) =>
        {
            local_demo::run(&rest.arguments)
        }
        Task::Demo(rest) => forward(BENCH, "demo", &rest.arguments, Cluster),
        Task::Images(rest) => forward(HARNESS, "images", &rest.arguments, Build),
        Task::Dist(rest) => forward(DIST, "dist", &rest.arguments, Build),
        Task::Install(rest) => {
            if !asks_for_help(&rest.arguments) {
                machine::prepare_install()?;
            }
            forward(DIST, "install", &rest.arguments, Build)
        }
        Task::Bench(rest) => forward(BENCH, "bench", &rest.arguments, Cluster),
        Task::Soak(rest) => {
            if rest.arguments.iter().any(|word| word == "--healthy") {
                prometheus::prepare()?;
            }
            forward(BENCH, "soak", &rest.arguments, Cluster)
        }
        Task::Crds(rest) => forward(DIST, "crds", &rest.arguments, Build),
        Task::Plugin { to } => plugin::build(to.as_deref()),
        Task::Manual { to } => manual::run(to.as_deref()),
        Task::Model(rest) => run_package("standby-model", "test", &rest.arguments),
        Task::Sim(rest) => {
            let profile = if is_long(&rest.arguments) {
                "long"
            } else {
                "test"
            };
            run_package("standby-sim", profile, &rest.arguments)
        }
        Task::Conformance(suite) => conformance::run(&suite),
        Task::Test(options) => test::run(&options),
        Task::Search(options) => search::run(&options),
    }
}

/// Builds a package and forwards the command to it.
fn forward(package: &str, task: &str, arguments: &[String], needs: machine::Needs) -> Result<()> {
    machine::prepare(if asks_for_help(arguments) {
        machine::Needs::Build
    } else {
        needs
    })?;
    let binary = cargo::built_binary(package)?;
    // Selected together, so that `down` reuses the dependencies that `demo` compiled.
    let selection: &[&str] = if package == DIST {
        &[DIST]
    } else {
        &[HARNESS, BENCH]
    };
    cargo::run(
        cargo::command("build")
            // This profile compiles faster, and shares its crates with the tests.
            .arg("--profile=test")
            .args((task == "crds").then_some("--features=crds"))
            .args(selection.iter().flat_map(|name| ["--package", name]))
            .args(["--bin", package]),
    )?;
    let error = cargo::tool(&binary).arg(task).args(arguments).exec();
    Err(error).with_context(|| format!("cannot start {}", binary.display()))
}

fn asks_for_help(arguments: &[String]) -> bool {
    arguments
        .iter()
        .any(|argument| argument == "--help" || argument == "-h")
}

fn run_package(package: &str, profile: &str, arguments: &[String]) -> Result<()> {
    cargo::run(
        cargo::optimized("run")
            .args(["--profile", profile, "--package", package, "--"])
            .args(arguments),
    )
}

fn is_long(arguments: &[String]) -> bool {
    let separate = arguments
        .iter()
        .skip_while(|word| *word != "--hours")
        .nth(1);
    let joined = arguments
        .iter()
        .find_map(|word| word.strip_prefix("--hours="));
    joined
        .or(separate.map(String::as_str))
        .and_then(|hours| hours.parse().ok())
        .is_some_and(|hours: f64| hours >= LONG_SIMULATION_HOURS)
}

#[cfg(test)]
mod tests;
