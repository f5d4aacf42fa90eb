//! Go programs that tests run, built once from their pinned modules into the user's cache.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// Names an etcd 3.7.3 binary to use instead of building one.
const BINARY_VARIABLE: &str = "STANDBY_ETCD_BINARY";
/// The first line that `etcd --version` must print.
const VERSION_LINE: &str = "etcd Version: 3.7.3\n";

/// Returns the path of the etcd binary, building it if it is not cached.
pub fn etcd() -> &'static Path {
    // The first test builds the binary while the others wait.
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| {
        let given = std::env::var_os(BINARY_VARIABLE).map(PathBuf::from);
        let found = given.or_else(|| find_e2e_binary("etcd", "--version", VERSION_LINE));
        found.unwrap_or_else(|| build("etcd", "node/etcd/differential/go", "."))
    })
}

/// Returns the path of etcd's snapshot tool, building it if it is not cached.
pub fn etcdutl() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| {
        let built = find_e2e_binary("etcdutl", "version", "etcdutl version: 3.7.3\n");
        built.unwrap_or_else(|| build("etcdutl", "e2e/go/etcd", "go.etcd.io/etcd/etcdutl/v3"))
    })
}

/// Returns the path of etcd's client, building it if it is not cached.
pub fn etcdctl() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| {
        let built = find_e2e_binary("etcdctl", "version", "etcdctl version: 3.7.3\n");
        built.unwrap_or_else(|| build("etcdctl", "e2e/go/etcd", "go.etcd.io/etcd/etcdctl/v3"))
    })
}

/// The directory for what tests build or download once.
///
/// # Panics
/// If the environment names no home directory.
#[must_use]
pub fn cache_dir() -> PathBuf {
    let cache = std::env::var_os("XDG_CACHE_HOME")
        .map(PathBuf::from)
        .or_else(|| std::env::var_os("HOME").map(|home| Path::new(&home).join(".cache")))
        .expect("HOME or XDG_CACHE_HOME must be set");
    cache.join("standby/bin")
}

/// Builds `package` of a Go module into the cache, unless it is there. `module` is relative to the
/// repository.
///
/// # Panics
/// If the build fails.
pub fn build(name: &str, module: &str, package: &str) -> PathBuf {
    let module = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(module);
    let mut hasher = DefaultHasher::new();
    for file in ["go.mod", "go.sum", "main.go"] {
        std::fs::read(module.join(file)).ok().hash(&mut hasher);
    }
    let dir = cache_dir();
    let binary = dir.join(format!("{name}-differential-{:016x}", hasher.finish()));
    if binary.exists() {
        return binary;
    }
    std::fs::create_dir_all(&dir).expect("create the cache directory");
    // Build under a temporary name, because another run may be building too.
    let building = dir.join(format!("building-{name}-{}", std::process::id()));
    let status = Command::new("go")
        .args(["build", "-trimpath", "-o"])
        .arg(&building)
        .arg(package)
        .current_dir(&module)
        .env("CGO_ENABLED", "0")
        .status()
        .expect("building etcd needs the Go toolchain; install it or set STANDBY_ETCD_BINARY");
    assert!(
        status.success(),
        "{name} could not be built in {}",
        module.display()
    );
    std::fs::rename(&building, &binary).expect("move the binary into the cache");
    binary
}

/// Finds a program that the e2e tests have built, and that prints `version` when given `argument`.
fn find_e2e_binary(name: &str, argument: &str, version: &str) -> Option<PathBuf> {
    let dirs = std::fs::read_dir(cache_dir()).ok()?.flatten();
    dirs.map(|dir| dir.path().join(name)).find(|binary| {
        let output = Command::new(binary).arg(argument).output();
        output.is_ok_and(|output| output.stdout.starts_with(version.as_bytes()))
    })
}
