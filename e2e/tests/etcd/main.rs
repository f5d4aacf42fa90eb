//! Runs published test suites and real client libraries against a standalone etcd node.

mod clients;
mod conformance;

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use tokio::sync::Mutex;

/// Held by each test, because the clients have short timeouts.
static CPUS: Mutex<()> = Mutex::const_new(());

/// The node's binary. `cargo xtask test` builds it; cargo cannot make one package's tests depend on
/// another package's binary, so otherwise it is built here if it is missing.
fn node_binary() -> &'static Path {
    static BINARY: LazyLock<PathBuf> = LazyLock::new(|| {
        let binary = Path::new(env!("CARGO_BIN_EXE_standby-e2e")).with_file_name("standby-node");
        if !binary.exists() {
            let mut cargo = standby_e2e::cargo::command();
            cargo.args(["build", "--package", "standby-node"]);
            cargo.args((!cfg!(debug_assertions)).then_some("--release"));
            assert!(cargo.status().expect("start cargo").success());
        }
        binary
    });
    &BINARY
}
