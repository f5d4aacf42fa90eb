//! Finds the packages whose tests a change can affect: the changed ones, and those that use them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::cargo;

/// Packages that run another's binary, which cargo does not count as a dependency.
const RUNS_BINARY_OF: &[(&str, &str)] = &[("standby-demo", "standby-node")];

/// The directories of the two interfaces. The node's network tests replicate a state machine of their
/// own instead.
const INTERFACES: &[&str] = &["node/bbolt", "node/etcd", "node/mirror", "node/zeo"];

/// The tests that a change can affect.
pub struct Affected {
    /// The directories of their packages.
    pub packages: BTreeSet<PathBuf>,
    /// Whether the node's network tests are among them, if the node is.
    pub has_network_tests: bool,
}

/// A member of the workspace.
struct Package {
    name: String,
    /// Relative to the workspace.
    directory: PathBuf,
    /// The packages that its library and binaries use.
    uses: Vec<String>,
    /// The packages that only its tests use.
    tests_use: Vec<String>,
}

/// What the changes since the commit `base` can affect, including uncommitted changes.
pub fn since(base: &str) -> Result<Affected> {
    let git = |arguments: &[&str]| {
        cargo::output(
            Command::new("git")
                .current_dir(cargo::root())
                .args(arguments),
        )
    };
    let changed = git(&[
        "diff",
        "-z",
        "--name-only",
        "--no-renames",
        "--end-of-options",
        base,
        "--",
    ])
    .with_context(|| format!("--changed {base}: must be a commit"))?;
    let untracked = git(&["ls-files", "-z", "--others", "--exclude-standard"])?;
    let files = changed.split('\0').chain(untracked.split('\0'));
    let files: Vec<&Path> = files
        .filter(|file| !file.is_empty())
        .map(Path::new)
        .collect();
    ensure!(
        !files.is_empty(),
        "nothing has changed; name an earlier commit after --changed, or use --quick"
    );
    let members = members()?;
    let packages = affected_by(&files, &members);
    Ok(Affected {
        packages: packages
            .map(|package| cargo::root().join(&package.directory))
            .collect(),
        has_network_tests: affects_network_tests(&files),
    })
}

fn affects_network_tests(files: &[&Path]) -> bool {
    let is_interface = |file: &&Path| {
        INTERFACES
            .iter()
            .any(|directory| file.starts_with(directory))
    };
    !files.iter().all(is_interface)
}

fn members() -> Result<Vec<Package>> {
    let metadata =
        cargo::output(cargo::command("metadata").args(["--no-deps", "--format-version=1"]))?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let members = metadata["packages"]
        .as_array()
        .into_iter()
        .flatten()
        .map(member);
    members
        .collect::<Option<_>>()
        .context("cannot parse the output of `cargo metadata`")
}

fn member(package: &Value) -> Option<Package> {
    let name = package["name"].as_str()?;
    let directory = Path::new(package["manifest_path"].as_str()?).parent()?;
    let dependencies = package["dependencies"].as_array()?;
    let names = |is_for_tests: bool| {
        let of_kind = dependencies
            .iter()
            .filter(move |one| (one["kind"] == "dev") == is_for_tests);
        of_kind.filter_map(|one| one["name"].as_str())
    };
    let binaries = RUNS_BINARY_OF.iter().filter(|(user, _)| *user == name);
    Some(Package {
        name: name.to_owned(),
        directory: directory.strip_prefix(cargo::root()).ok()?.to_owned(),
        uses: names(false)
            .chain(binaries.map(|(_, used)| *used))
            .map(String::from)
            .collect(),
        tests_use: names(true).map(String::from).collect(),
    })
}

/// A file outside every package affects all of them, because tests read the manual, the CRDs and the
/// workspace's manifest.
fn affected_by<'a>(
    files: &[&Path],
    members: &'a [Package],
) -> impl Iterator<Item = &'a Package> + use<'a> {
    let mut changed = BTreeSet::new();
    for file in files {
        let owners = members
            .iter()
            .filter(|package| file.starts_with(&package.directory));
        match owners.max_by_key(|package| &package.directory) {
            Some(innermost) => changed.extend([&innermost.name]),
            None => changed.extend(members.iter().map(|package| &package.name)),
        }
    }
    while let Some(user) = members.iter().find(|package| {
        !changed.contains(&package.name) && package.uses.iter().any(|used| changed.contains(used))
    }) {
        changed.insert(&user.name);
    }
    members.iter().filter(move |package| {
        changed.contains(&package.name)
            || package.tests_use.iter().any(|used| changed.contains(used))
    })
}

#[cfg(test)]
mod tests;
