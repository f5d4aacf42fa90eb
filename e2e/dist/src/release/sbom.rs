//! A software bill of materials in `CycloneDX` format for each binary and architecture.

use std::path::{Path, PathBuf};

use tokio::process::Command;

use super::{Options, VERSION};
use crate::binaries::{Binaries, NODE, OPERATOR, PLUGIN};
use crate::programs::prebuilt::DOWNLOAD_TIMEOUT;
use standby_e2e_base::error::{Error, Result};
use standby_e2e_base::{command, paths};

/// The crate of the `CycloneDX` project that writes the files.
pub(super) const TOOL: &str = "cargo-cyclonedx";
pub(super) const TOOL_VERSION: &str = "0.5.10";
/// What Cargo reads to resolve the workspace.
const WORKSPACE: [&str; 6] = [
    "Cargo.toml",
    "Cargo.lock",
    "e2e",
    "node",
    "operator",
    "xtask",
];
/// Each binary, and the directory of its package.
const PACKAGES: [(&str, &str); 3] = [
    (OPERATOR, "operator"),
    (NODE, "node"),
    (PLUGIN, "operator/kubectl"),
];

/// Describes this checkout's `Cargo.lock`, from which the binaries must have been compiled.
pub(super) async fn write(
    options: &Options,
    platforms: &[Binaries],
    tool: &Path,
) -> Result<Vec<PathBuf>> {
    // The tool writes next to every manifest, so it gets a copy of the workspace.
    let scratch = tempfile::tempdir().map_err(Error::file("create", std::env::temp_dir()))?;
    for name in WORKSPACE {
        let source = paths::repository().join(name);
        command::run("cp", &[Path::new("-R"), &source, scratch.path()]).await?;
    }
    let mut files = Vec::new();
    for Binaries { architecture, .. } in platforms {
        let machine = if *architecture == "arm64" {
            "aarch64"
        } else {
            "x86_64"
        };
        let mut generate = Command::new(tool);
        generate
            .args(["cyclonedx", "--format=json", "--spec-version=1.5"])
            .arg("--describe=binaries")
            .arg(format!("--target={machine}-unknown-linux-gnu"))
            .arg("--manifest-path")
            .arg(scratch.path().join("Cargo.toml"))
            // In this directory, rustup selects the repository's toolchain.
            .current_dir(paths::repository());
        // The timeout is long, because Cargo downloads the crates that it lacks.
        command::output(generate, DOWNLOAD_TIMEOUT).await?;
        for (name, directory) in PACKAGES {
            let written = scratch.path().join(directory);
            let written = written.join(format!("{name}_bin.cdx.json"));
            let file = format!("{name}-{VERSION}-{architecture}.cdx.json");
            let file = options.out.join(file);
            std::fs::copy(&written, &file).map_err(Error::file("copy", &written))?;
            files.push(file);
        }
    }
    Ok(files)
}
