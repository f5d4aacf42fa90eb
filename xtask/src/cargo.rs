//! Runs cargo and other build tools.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::protoc;

/// The root of the workspace.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("xtask is inside the workspace")
}

/// Where cargo puts a binary of the dev profile: next to this one.
pub fn built_binary(name: &str) -> Result<PathBuf> {
    let xtask = std::env::current_exe().context("cannot find the path of xtask")?;
    Ok(xtask.with_file_name(name))
}

/// A cargo subcommand for this workspace. It runs in the current directory, so that relative paths
/// such as the one after `--json` mean what the user expects.
pub fn command(subcommand: &str) -> Command {
    let mut command = tool(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command
        .args([subcommand, "--manifest-path"])
        .arg(root().join("Cargo.toml"));
    command
}

/// Like [`command`], with the crates optimized in which the longer tests spend their time.
pub fn optimized(subcommand: &str) -> Command {
    let mut command = command(subcommand);
    command
        .arg("--config")
        .arg(root().join("xtask/optimized.toml"));
    command
}

/// A command for cargo, or for a program that runs it.
pub fn tool(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.envs(protoc::path().map(|path| ("PROTOC", path)));
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(is_set_by_cargo) {
            command.env_remove(name);
        }
    }
    command
}

/// Runs a command with inherited output, and fails unless it succeeds.
pub fn run(command: &mut Command) -> Result<()> {
    output(command.stdin(Stdio::inherit()).stdout(Stdio::inherit())).map(drop)
}

/// Runs a command and returns its trimmed standard output, or fails unless it succeeds.
pub fn output(command: &mut Command) -> Result<String> {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let line = words
        .map(|word| word.to_string_lossy())
        .collect::<Vec<_>>()
        .join(" ");
    let output = command
        .stderr(Stdio::inherit())
        .output()
        .with_context(|| format!("cannot start `{line}`"))?;
    let stdout = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    let failure = format!("`{line}` failed ({})\n{stdout}", output.status);
    ensure!(output.status.success(), "{}", failure.trim_end());
    Ok(stdout)
}

/// Whether `cargo run` sets this variable for the program it runs. Passed on to another cargo, it
/// would rerun the build scripts that watch it (AWS-LC's). `e2e/dist/src/cargo.rs` has a copy.
fn is_set_by_cargo(name: &str) -> bool {
    let prefixes = ["CARGO_MANIFEST_", "CARGO_PKG_", "CARGO_BIN_"];
    let names = [
        "CARGO",
        "CARGO_CRATE_NAME",
        "CARGO_PRIMARY_PACKAGE",
        "OUT_DIR",
    ];
    names.contains(&name) || prefixes.iter().any(|prefix| name.starts_with(prefix))
}

#[cfg(test)]
mod tests;
