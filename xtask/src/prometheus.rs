//! Provides `prometheus` and `promtool` for the tests of the alerts and the dashboard.
//!
//! Debian's package is unpacked into the cache, because installing it would start a service.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::{cargo, machine};

/// Each program is also the name of its package. Debian 12 ships both in the first.
const PROGRAMS: [&str; 2] = ["prometheus", "promtool"];

/// Unpacks the programs into `~/.cache/standby/prometheus`, unless they are there or in PATH.
pub fn prepare() -> Result<()> {
    let cache = standby_venv::cache_directory();
    let destination = cache.join("prometheus");
    let is_in = |root: &Path, program: &str| root.join("usr/bin").join(program).exists();
    let is_found = |program: &&str| machine::exists(program) || is_in(&destination, program);
    if PROGRAMS.iter().all(is_found) {
        return Ok(());
    }
    ensure!(
        machine::exists("apt-get"),
        "install `prometheus` and `promtool` in PATH: see https://prometheus.io/download"
    );
    eprintln!("unpacking Prometheus into {} ...", destination.display());
    // Renamed when complete, so that an interrupted run leaves no truncated program.
    let unfinished = cache.join(format!("prometheus.{}.new", std::process::id()));
    std::fs::create_dir_all(&unfinished).with_context(|| unfinished.display().to_string())?;
    for program in PROGRAMS {
        if !is_in(&unfinished, program) {
            unpack(program, &unfinished)?;
        }
    }
    if let Err(error) = std::fs::rename(&unfinished, &destination) {
        std::fs::remove_dir_all(&unfinished)?;
        // Another clone may have finished first.
        let path = destination.display();
        ensure!(PROGRAMS.iter().all(is_found), "remove {path}: {error}");
    }
    Ok(())
}

fn unpack(package: &str, directory: &Path) -> Result<()> {
    let apt = |arguments: &[&str]| {
        let mut command = Command::new("apt-get");
        cargo::output(command.arg("-qq").args(arguments).current_dir(directory))
    };
    // The package lists may be missing or stale. Only updating them needs root.
    if apt(&["download", package]).is_err() {
        apt(&["update"])?;
        apt(&["download", package])?;
    }
    for entry in std::fs::read_dir(directory)?.collect::<Vec<_>>() {
        let file = entry?.path();
        if file.extension().is_some_and(|extension| extension == "deb") {
            let mut extract = Command::new("dpkg-deb");
            cargo::run(extract.arg("--extract").arg(&file).arg(directory))?;
            std::fs::remove_file(&file)?;
        }
    }
    Ok(())
}
