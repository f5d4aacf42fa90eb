//! `cargo xtask demo --local`: builds the node and the demo with nothing but Rust and a C compiler.

use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo;

pub const FLAG: &str = "--local";

pub fn run(arguments: &[String]) -> Result<()> {
    let binary = cargo::built_binary("../demo/standby-demo")?;
    cargo::run(
        cargo::command("build")
            .args(binary.exists().then_some("--quiet"))
            .args([
                "--profile=demo",
                "--package=standby-demo",
                "--package=standby-node",
            ])
            // Leaves out jemalloc, which needs `make` and is slow to compile.
            .arg("--no-default-features"),
    )?;
    // Replaces this process, so that a signal reaches the demo and it can clean up.
    let error = Command::new(&binary)
        .args(arguments.iter().filter(|argument| *argument != FLAG))
        .exec();
    Err(error).with_context(|| format!("cannot start {}", binary.display()))
}
