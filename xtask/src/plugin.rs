//! `cargo xtask plugin`: builds the kubectl plugin.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::cargo;

const BINARY: &str = "kubectl-standby";

/// Builds a binary for this machine, static on Linux, and optionally copies it to `to`.
pub fn build(to: Option<&Path>) -> Result<()> {
    if let Some(to) = to {
        ensure!(to.is_dir(), "--to {}: no such directory", to.display());
    }
    let system = if cfg!(target_os = "macos") {
        "apple-darwin"
    } else {
        "unknown-linux-gnu"
    };
    let target = format!("{}-{system}", std::env::consts::ARCH);
    // Applies to the target only: build scripts and macros stay dynamically linked.
    let rustflags = format!(
        "CARGO_TARGET_{}_RUSTFLAGS",
        target.to_uppercase().replace('-', "_")
    );
    cargo::run(
        cargo::command("build")
            .args(["--release", "--locked", "--package", "standby-kubectl"])
            .args(["--target", &target])
            .envs(
                cfg!(target_os = "linux").then_some((rustflags, "-C target-feature=+crt-static")),
            ),
    )?;
    let directory = std::env::var_os("CARGO_TARGET_DIR")
        .map_or_else(|| cargo::root().join("target"), PathBuf::from);
    let directory = std::path::absolute(directory).context("CARGO_TARGET_DIR")?;
    let mut binary = directory.join(&target).join("release").join(BINARY);
    if let Some(to) = to {
        let copy = to.join(BINARY);
        std::fs::copy(&binary, &copy)
            .with_context(|| format!("cannot copy the plugin to {}", copy.display()))?;
        binary = copy;
    }
    eprintln!(
        "{}\nWith its directory in PATH, run it as `kubectl standby status`.",
        binary.display()
    );
    Ok(())
}
