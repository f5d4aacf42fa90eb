//! `cargo xtask conformance`: runs a protocol's published test suites against a node.

use std::path::PathBuf;

use anyhow::Result;
use clap::Subcommand;
use standby_venv::Venv;

use crate::machine::{self, Needs};
use crate::{Forwarded, cargo};

/// With any of these arguments, the runner needs no build of the node.
const WITHOUT_BUILD: [&str; 5] = ["--node", "--stock", "--list", "--help", "-h"];

#[derive(Subcommand)]
pub enum Suite {
    /// The tests of etcd 3.7.5, Kubernetes, Cilium and Vitess: [--json FILE] [--only TEXTS].
    Etcd(Forwarded),
    /// The suites of ZEO 6.3 and ZODB 6.5: [--json FILE] [--encoding E] [--group G] [--test TEXT].
    Zeo(Forwarded),
}

pub fn run(suite: &Suite) -> Result<()> {
    match suite {
        Suite::Etcd(rest) => etcd(rest),
        Suite::Zeo(rest) => zeo(rest),
    }
}

fn etcd(rest: &Forwarded) -> Result<()> {
    let mut arguments = rest.arguments.clone();
    if needs_build(&arguments) {
        machine::prepare(Needs::Go)?;
        arguments.push(format!("--node={}", build_node()?.display()));
    }
    crate::forward(crate::HARNESS, "conformance-etcd", &arguments, Needs::Go)
}

fn zeo(rest: &Forwarded) -> Result<()> {
    machine::prepare(Needs::Build)?;
    let mut runner = Venv::zeo()?.python();
    runner
        .env("PYTHONPATH", cargo::root().join("e2e/zeo/python"))
        .args(["-m", "conformance"]);
    if needs_build(&rest.arguments) {
        runner.arg("--node").arg(build_node()?);
    }
    cargo::run(runner.args(&rest.arguments))
}

fn build_node() -> Result<PathBuf> {
    cargo::run(cargo::optimized("build").args(["--package", "standby-node"]))?;
    cargo::built_binary("standby-node")
}

fn needs_build(arguments: &[String]) -> bool {
    let mut names = arguments.iter().filter_map(|word| word.split('=').next());
    !names.any(|name| WITHOUT_BUILD.contains(&name))
}
