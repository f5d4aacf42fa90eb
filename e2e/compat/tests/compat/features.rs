//! Programs keep the features of kube that they got through `standby-api`. Cargo unifies features
//! within a workspace, so the program is compiled in one of its own.

use std::path::Path;
use std::process::Command;

#[test]
#[ignore = "needs a minute to compile a program"]
fn a_program_without_default_features_still_has_kubes_runtime() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let root = root.canonicalize().expect("the repository exists");
    let quoted = |path: &str| serde_json::json!(root.join(path));
    let manifest = format!(
        r#"
        [package]
        name = "program"
        edition = "2024"

        [[bin]]
        name = "program"
        path = {}

        [dependencies]
        kube = "5"
        standby-api = {{ path = {}, default-features = false }}

        # As in this repository, so that both share their compiled dependencies.
        [profile.dev.package."*"]
        debug = false
        debug-assertions = false
        overflow-checks = false
        codegen-units = 1

        [workspace]
        "#,
        quoted("e2e/compat/tests/programs/without_default_features.rs"),
        quoted("operator/api"),
    );
    let temporary = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let program = temporary.join("without-default-features");
    std::fs::create_dir_all(&program).expect("the target directory is writable");
    std::fs::write(program.join("Cargo.toml"), manifest).expect("the manifest is written");
    std::fs::copy(root.join("Cargo.lock"), program.join("Cargo.lock")).expect("a lock file");

    let output = Command::new(env!("CARGO"))
        .args(["check", "--offline", "--target-dir"])
        .arg(temporary.parent().expect("it is in the target directory"))
        .current_dir(&program)
        // ring's build script runs again whenever this changes.
        .env_remove("CARGO_MANIFEST_DIR")
        .output()
        .expect("cargo starts");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
}
