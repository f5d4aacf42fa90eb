//! Compares files with the last release, which passed every check. The default tier does not vet
//! the Go modules that are still the same.

use std::path::Path;
use std::process::Command;

/// Has a section for each release, oldest first, under a comment with its commit.
const SURFACE: &str = "e2e/compat/released.txt";

/// A new version of Go is required in all modules at once, and vetting them all takes too long for
/// the default tier.
const IGNORE_GO_VERSION: &str = "--ignore-matching-lines=^go [0-9.]*$";

/// Whether the files of `directory` below `root` equal those of the last release.
/// In doubt, as in a shallow clone, they do not.
pub fn is_unchanged(root: &Path, directory: &Path) -> bool {
    let prints_nothing = |arguments: &[&str]| {
        let mut git = Command::new("git");
        git.current_dir(root)
            .args(arguments)
            .arg("--")
            .arg(directory);
        git.output()
            .is_ok_and(|output| output.status.success() && output.stdout.is_empty())
    };
    let surface = std::fs::read_to_string(root.join(SURFACE)).unwrap_or_default();
    let mut comments = surface.lines().filter_map(|line| line.strip_prefix("# "));
    let commit = comments.rfind(|text| text.bytes().all(|byte| byte.is_ascii_hexdigit()));
    commit.is_some_and(|commit| prints_nothing(&["diff", IGNORE_GO_VERSION, commit]))
        && prints_nothing(&["ls-files", "--others", "--exclude-standard"])
}

#[cfg(test)]
mod tests;
