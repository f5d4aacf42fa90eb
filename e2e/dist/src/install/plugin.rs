//! Installs the kubectl plugin that was compiled with the images.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use standby_e2e_base::error::{Error, Result};

use super::THIS_ARCHITECTURE;
use crate::binaries::{self, PLUGIN};

/// Where `cargo install` puts programs by default. rustup adds it to PATH.
pub fn default_directory() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from);
    let root = variable("CARGO_INSTALL_ROOT")
        .or_else(|| variable("CARGO_HOME"))
        .or_else(|| Some(std::env::home_dir()?.join(".cargo")))?;
    Some(root.join("bin"))
}

/// Copies the plugin from `source` to `destination`, and returns what to tell the user. Standby is
/// already installed by then, so a failure is only reported.
pub fn install(source: &Path, destination: Option<&Path>) -> String {
    const BY_HAND: &str = "Install it with `cargo install --locked --path operator/kubectl`.";
    let plugin = source.join(PLUGIN);
    let runs_here = cfg!(target_os = "linux")
        && binaries::inspect(&plugin).is_ok_and(|found| found == THIS_ARCHITECTURE);
    if !runs_here {
        return format!(
            "{} has no {PLUGIN} for this machine. {BY_HAND}",
            source.display()
        );
    }
    let Some(destination) = destination else {
        return format!("The plugin is {}.", plugin.display());
    };
    let installed = destination.join(PLUGIN);
    if let Err(error) = replace(&plugin, destination) {
        return format!(
            "The plugin was not installed: {error}. Copy {} to a directory in PATH.",
            plugin.display()
        );
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let advice = if std::env::split_paths(&path).any(|entry| entry == destination) {
        "Run it"
    } else {
        "Add its directory to PATH, and run it"
    };
    format!(
        "The plugin is {}. {advice} as `kubectl standby`.",
        installed.display()
    )
}

/// Renames a complete copy into place, so that an earlier plugin may be running, and is kept if the
/// copy fails.
fn replace(plugin: &Path, directory: &Path) -> Result<()> {
    let installed = directory.join(PLUGIN);
    let copy = || {
        std::fs::create_dir_all(directory)?;
        let unfinished = tempfile::NamedTempFile::new_in(directory)?;
        std::fs::copy(plugin, &unfinished)?;
        std::fs::set_permissions(&unfinished, Permissions::from_mode(0o755))?;
        unfinished.persist(&installed)?;
        Ok(())
    };
    copy().map_err(Error::file("write", &installed))
}

#[cfg(test)]
mod tests;
