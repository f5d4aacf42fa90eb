//! Go programs that tests run, built once from their pinned modules into the user's cache.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use standby_e2e_base::go::modules::{ETCD, Module};
pub use standby_e2e_base::go::modules::{ETCD_3_5, ETCD_3_6, KINE, S3_SERVER};
use standby_e2e_base::progress::Progress;

/// Names an etcd 3.7.5 binary to use instead of building one.
const BINARY_VARIABLE: &str = "STANDBY_ETCD_BINARY";

/// Returns the path of the etcd binary, building it if it is not cached.
pub fn etcd() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| {
        std::env::var_os(BINARY_VARIABLE).map_or_else(|| build(&ETCD, "etcd"), PathBuf::from)
    })
}

/// Returns the path of etcd's snapshot tool, building it if it is not cached.
pub fn etcdutl() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| build(&ETCD, "etcdutl"))
}

/// Returns the path of etcd's client, building it if it is not cached.
pub fn etcdctl() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| build(&ETCD, "etcdctl"))
}

/// Returns the path of the program `name` of `module`, building it if it is not cached.
///
/// # Panics
/// If the build fails.
pub fn build(module: &Module, name: &str) -> PathBuf {
    match module.build(&Progress::new()) {
        Ok(directory) => directory.join(name),
        Err(error) => panic!("cannot build {name}, which needs Go: {error}"),
    }
}
