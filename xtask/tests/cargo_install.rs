//! The manual's `cargo install --locked --git` command installs the node and the plugin.

use std::path::Path;
use std::process::Command;

#[test]
#[ignore = "compiles the node and the plugin from the last commit"]
fn node_and_plugin_install_from_a_git_url() {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let repository = repository.canonicalize().expect("the repository exists");
    let root = tempfile::tempdir().expect("a temporary directory");
    // In a kept directory, cargo would reuse the crates of an earlier commit.
    let target = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory");
    // The dev profile, because a release build takes several times as long.
    let status = Command::new(env!("CARGO"))
        .args(["install", "--locked", "--debug", "--git"])
        .arg(format!("file://{}", repository.display()))
        .args(["standby-node", "standby-kubectl", "--root"])
        .arg(root.path())
        .arg("--target-dir")
        .arg(target.path())
        .current_dir(root.path())
        .status()
        .expect("cargo starts");
    assert!(status.success(), "cargo install: {status}");

    for program in ["standby-node", "kubectl-standby"] {
        let output = Command::new(root.path().join("bin").join(program))
            .arg("--version")
            .output()
            .expect("the program is installed");
        let version = String::from_utf8_lossy(&output.stdout);
        assert!(
            version.contains(env!("CARGO_PKG_VERSION")),
            "{program} --version printed {version:?}"
        );
    }
}
