//! Compares files with the last release, which passed every check. The default tier does not vet
//! the Go modules whose sources are still the same.

use std::path::Path;
use std::process::Command;

/// Names the release's commit. The file is read as text, because xtask must compile without that crate.
const RELEASED: &str = "e2e/dist/src/released.rs";

/// Whether the Go sources of `directory` below `root` equal those of the last release. Go and the
/// dependencies are updated in all modules at once, and vetting them all takes too long for the default tier.
/// In doubt, as in a shallow clone, they do not.
pub fn is_unchanged(root: &Path, directory: &Path) -> bool {
    let prints_nothing = |arguments: &[&str]| {
        let mut git = Command::new("git");
        git.current_dir(root)
            .args(arguments)
            .arg("--")
            .arg(directory.join("*.go"));
        git.output()
            .is_ok_and(|output| output.status.success() && output.stdout.is_empty())
    };
    let source = std::fs::read_to_string(root.join(RELEASED)).unwrap_or_default();
    commit_in(&source).is_some_and(|commit| prints_nothing(&["diff", commit]))
        && prints_nothing(&["ls-files", "--others", "--exclude-standard"])
}

fn commit_in(source: &str) -> Option<&str> {
    let (_, rest) = source.split_once("const COMMIT: &str = \"")?;
    rest.split('"').next()
}

#[cfg(test)]
mod tests;
