//! `cargo xtask demo --local`: builds the node and the demo with nothing but Rust and a C compiler.

use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo;

pub const FLAG: &str = "--local";

pub fn run(arguments: &[String]) -> Result<()> {
    // Intermediate files are shared with the other builds. The binaries get their own directory, so
    // that they do not replace those of the tests.
    let target = cargo::built_binary("..")?.canonicalize()?;
    let output = target.join("demo");
    let binary = output.join("debug/standby-demo");
    cargo::run(
        cargo::command("build")
            .env("CARGO_BUILD_BUILD_DIR", target)
            .env("CARGO_TARGET_DIR", output)
            .arg("--config")
            .arg(cargo::root().join("xtask/demo-profile.toml"))
            .args(["--package=standby-demo", "--package=standby-node"])
            // Leaves out jemalloc, which needs `make` and is slow to compile.
            .arg("--no-default-features"),
    )?;
    // Replaces this process, so that a signal reaches the demo and it can clean up.
    let error = Command::new(&binary)
        .args(arguments.iter().filter(|argument| *argument != FLAG))
        .exec();
    Err(error).with_context(|| format!("cannot start {}", binary.display()))
}
