//! Finds the node's binary and runs the Python packages.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{LazyLock, PoisonError, RwLock, RwLockReadGuard};

use standby_venv::Venv;

/// The node's binary. `cargo xtask test` builds it; cargo cannot make one package's tests depend on
/// another package's binary, so otherwise it is built here if it is missing.
pub fn node_binary() -> &'static Path {
    static BINARY: LazyLock<PathBuf> = LazyLock::new(|| {
        let binary = standby_venv::built_program("standby-node").expect("the path of this test");
        if !binary.exists() {
            let mut cargo = Command::new(env!("CARGO"));
            cargo.args(["build", "--package", "standby-node"]);
            run(cargo.args((!cfg!(debug_assertions)).then_some("--release")));
        }
        binary
    });
    &BINARY
}

/// Held for writing by a test that keeps every CPU busy, because clients have short timeouts.
static CPUS: RwLock<()> = RwLock::new(());

/// Waits until no test uses every CPU.
pub fn share_cpus() -> RwLockReadGuard<'static, ()> {
    CPUS.read().unwrap_or_else(PoisonError::into_inner)
}

/// The environment with the current releases of ZEO and ZODB.
pub fn zeo_6_3() -> Venv {
    Venv::zeo().expect("install ZEO 6.3")
}

pub fn zeo_5_4() -> Venv {
    zeo_5("zeo-5.4", include_str!("../../requirements/zeo-5.4.txt"))
}

pub fn zeo_5_2() -> Venv {
    zeo_5("zeo-5.2", include_str!("../../requirements/zeo-5.2.txt"))
}

fn zeo_5(name: &str, requirements: &str) -> Venv {
    let python = standby_venv::python_for_zeo_5().expect("find Python 3.11");
    Venv::get_with(&python, name, requirements).expect("install ZEO 5")
}

/// A command that runs a package of `python/`.
pub fn python(venv: &Venv, package: &str) -> Command {
    let packages = Path::new(env!("CARGO_MANIFEST_DIR")).join("python");
    let mut command = venv.python();
    command.env("PYTHONPATH", packages).args(["-m", package]);
    command
}

/// Runs a package that starts standalone nodes by itself.
pub fn run_with_node(package: &str, arguments: &[&str]) {
    let _cpus = CPUS.write().unwrap_or_else(PoisonError::into_inner);
    let mut command = python(&zeo_6_3(), package);
    run(command.arg("--node").arg(node_binary()).args(arguments));
}

pub fn run(command: &mut Command) {
    let output = command.output().expect("start the command");
    eprintln!("{}", String::from_utf8_lossy(&output.stdout));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?} failed: {stderr}");
}
