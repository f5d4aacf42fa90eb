//! Compiles the static binaries that go into images and benchmarks.

use std::path::PathBuf;
use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use standby_e2e_base::error::{Error, Result, ensure};
use standby_e2e_base::limits::LOG_TAIL_LINES;
use standby_e2e_base::paths::{cache_directory, repository};
use standby_e2e_base::progress::Progress;

const TARGET: &str = if cfg!(target_arch = "aarch64") {
    "aarch64-unknown-linux-gnu"
} else {
    "x86_64-unknown-linux-gnu"
};
/// If set, existing binaries are used without recompiling. Useful while working on the harness.
const PREBUILT: &str = "STANDBY_PREBUILT";
/// The directory with the binaries of [`Profile::Test`].
const TEST_BINARIES: &str = "STANDBY_TEST_BINARIES";

/// The Cargo profile of a build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
    /// The dynamically linked binaries that were compiled with the tests. The default tier uses them,
    /// so that it compiles the product only once.
    Test,
    /// Unoptimized. For the demo and `install --fast`; defined in `.cargo/config.toml`.
    Demo,
    /// Compiles quickly. For the e2e tests; defined in `.cargo/config.toml`.
    Fast,
    /// The profile that users run. For benchmarks and `cargo xtask images`.
    Release,
}

impl Profile {
    /// The profile of the e2e tests' images.
    pub fn for_tests() -> Self {
        if std::env::var_os(TEST_BINARIES).is_some() {
            Self::Test
        } else {
            Self::Fast
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Test => "test",
            Self::Demo => "demo",
            Self::Fast => "fast",
            Self::Release => "release",
        }
    }

    /// The path of a binary that [`compile`] built with this profile.
    pub fn binary(self, name: &str) -> PathBuf {
        match std::env::var_os(TEST_BINARIES) {
            Some(directory) if self == Self::Test => PathBuf::from(directory).join(name),
            _ => Workspace::this_clone().binary(self, name),
        }
    }
}

/// A checkout, and the directory for its build output.
pub(crate) struct Workspace {
    pub source: PathBuf,
    pub target: PathBuf,
}

impl Workspace {
    /// The output directory is shared by all clones, so that dependencies are compiled once.
    fn this_clone() -> Self {
        Self {
            source: repository(),
            target: cache_directory().join("target"),
        }
    }

    pub fn binary(&self, profile: Profile, name: &str) -> PathBuf {
        self.target.join(TARGET).join(profile.name()).join(name)
    }
}

/// A `cargo` command that runs in this clone.
///
/// The variables that `cargo run` set for this process are removed: build scripts that watch them
/// (AWS-LC's) would otherwise run again on every build.
pub fn command() -> std::process::Command {
    let mut command = std::process::Command::new("cargo");
    command.current_dir(repository());
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(is_set_by_cargo) {
            command.env_remove(name);
        }
    }
    command
}

// `xtask` has a copy, because it must not depend on this crate.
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

/// Compiles static binaries from this clone.
pub async fn compile(
    profile: Profile,
    packages: &[&str],
    binaries: &[&str],
    progress: &Progress,
) -> Result<()> {
    let all_exist = binaries.iter().all(|name| profile.binary(name).exists());
    if std::env::var_os(PREBUILT).is_some() && all_exist {
        progress.println(&format!("{PREBUILT} is set: using the existing binaries"));
        return Ok(());
    }
    ensure(cfg!(target_os = "linux"), || {
        "images are compiled on Linux only; `install` and `dist` also take --binaries".to_owned()
    })?;
    let workspace = Workspace::this_clone();
    clean_if_source_changed(&workspace, profile)?;
    compile_workspace(&workspace, profile, packages, binaries, progress).await
}

/// Compiles static binaries from `workspace`, with this clone's profiles.
pub(crate) async fn compile_workspace(
    workspace: &Workspace,
    profile: Profile,
    packages: &[&str],
    binaries: &[&str],
    progress: &Progress,
) -> Result<()> {
    let step = progress.step(&format!("compiling {}", binaries.join(", ")));
    let mut command = Command::from(subcommand("build", workspace, profile));
    command
        .arg("--locked")
        .args(packages.iter().flat_map(|package| ["-p", package]))
        .args(binaries.iter().flat_map(|binary| ["--bin", binary]))
        // Applies to the target only: build scripts and macros stay dynamically linked.
        .env(
            format!(
                "CARGO_TARGET_{}_RUSTFLAGS",
                TARGET.to_uppercase().replace('-', "_")
            ),
            "-C target-feature=+crt-static",
        )
        .env_remove("RUSTFLAGS")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    let start_error = |source| Error::Start {
        program: "cargo build".into(),
        source,
    };
    let mut child = command.spawn().map_err(start_error)?;
    let mut lines = BufReader::new(child.stderr.take().expect("stderr is piped")).lines();
    let mut stderr = Vec::new();
    while let Ok(Some(line)) = lines.next_line().await {
        step.set_message(line.trim());
        stderr.push(line);
    }
    let status = child.wait().await.map_err(start_error)?;
    if !status.success() {
        return Err(Error::Failed {
            command: format!("cargo build --profile {}", profile.name()),
            status: status.to_string(),
            stderr: stderr[stderr.len().saturating_sub(LOG_TAIL_LINES)..].join("\n"),
        });
    }
    step.done();
    Ok(())
}

fn subcommand(name: &str, workspace: &Workspace, profile: Profile) -> std::process::Command {
    let mut command = command();
    command
        .args([name, "--profile", profile.name(), "--target", TARGET])
        .arg("--manifest-path")
        .arg(workspace.source.join("Cargo.toml"))
        .env("CARGO_TARGET_DIR", &workspace.target);
    command
}

/// Discards the workspace's own artifacts if they were built from another checkout. Cargo compares
/// modification times only, so it would take another checkout's newer build as up to date.
fn clean_if_source_changed(workspace: &Workspace, profile: Profile) -> Result<()> {
    let directory = &workspace.target;
    let marker = directory.join(format!("{}-source", profile.name()));
    let source_bytes = workspace.source.as_os_str().as_encoded_bytes();
    if std::fs::read(&marker).is_ok_and(|last| last == source_bytes) {
        return Ok(());
    }
    let status = subcommand("clean", workspace, profile)
        .args(["--quiet", "--workspace"])
        .status()
        .map_err(|source| Error::Start {
            program: "cargo clean".into(),
            source,
        })?;
    ensure(status.success(), || format!("cargo clean: {status}"))?;
    std::fs::create_dir_all(directory).map_err(Error::file("create", directory))?;
    std::fs::write(&marker, source_bytes).map_err(Error::file("write", &marker))
}
