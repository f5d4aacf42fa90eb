//! `cargo xtask conformance`: runs a protocol's published test suites against a node.

use anyhow::Result;
use clap::Subcommand;
use standby_venv::Venv;

use crate::machine::{self, Needs};
use crate::{Forwarded, cargo};

/// With any of these arguments, the runner needs no build of the node.
const WITHOUT_BUILD: [&str; 5] = ["--node", "--stock", "--list", "--help", "-h"];

#[derive(Subcommand)]
pub enum Suite {
    /// The suites of ZEO 6.2 and ZODB 6.4: [--json FILE] [--encoding E] [--group G] [--test TEXT].
    Zeo(Forwarded),
}

pub fn run(Suite::Zeo(rest): &Suite) -> Result<()> {
    machine::prepare(Needs::Python)?;
    let mut runner = Venv::zeo()?.python();
    runner
        .env("PYTHONPATH", cargo::root().join("e2e/zeo/python"))
        .args(["-m", "conformance"]);
    if needs_build(&rest.arguments) {
        cargo::run(cargo::command("build").args(["--package", "standby-node"]))?;
        runner
            .arg("--node")
            .arg(cargo::built_binary("standby-node")?);
    }
    cargo::run(runner.args(&rest.arguments))
}

fn needs_build(arguments: &[String]) -> bool {
    let mut names = arguments.iter().filter_map(|word| word.split('=').next());
    !names.any(|name| WITHOUT_BUILD.contains(&name))
}
