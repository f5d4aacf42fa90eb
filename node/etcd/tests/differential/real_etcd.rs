//! Runs a real etcd, built once from its Go module into the user's cache and started empty for each
//! run.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use standby_etcd::pb::etcdserverpb::RangeRequest;
use standby_etcd::pb::etcdserverpb::kv_client::KvClient;
use standby_testkit::free_port;
use tempfile::TempDir;

/// Names an etcd 3.7.3 binary to use instead of building one.
const BINARY_VARIABLE: &str = "STANDBY_ETCD_BINARY";
/// The first line that `etcd --version` must print.
const VERSION_LINE: &str = "etcd Version: 3.7.3\n";
const START_LIMIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A running etcd, killed on drop.
pub struct RealEtcd {
    child: Child,
    pub url: String,
    _data: TempDir,
}

impl Drop for RealEtcd {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl RealEtcd {
    /// Starts an etcd with an empty store on free ports.
    pub async fn start() -> Self {
        Self::start_on(|_, _| {}).await
    }

    /// Starts an etcd on free ports, after `prepare` was given its data directory and peer URL.
    pub async fn start_on(prepare: impl FnOnce(&Path, &str)) -> Self {
        // The first test builds the binary while the others wait.
        static BINARY: OnceLock<PathBuf> = OnceLock::new();
        let binary = BINARY.get_or_init(binary);
        let data = in_memory_dir();
        let ports = [(); 2].map(|()| free_port().expect("a free port"));
        let [client, peer] = ports.map(|port| format!("http://127.0.0.1:{port}"));
        prepare(&data.path().join("data"), &peer);
        let child = Command::new(binary)
            .args(["--name", "real", "--data-dir"])
            .arg(data.path().join("data"))
            .args([
                "--listen-client-urls",
                &client,
                "--advertise-client-urls",
                &client,
            ])
            .args([
                "--listen-peer-urls",
                &peer,
                "--initial-advertise-peer-urls",
                &peer,
            ])
            .args(["--initial-cluster", &format!("real={peer}")])
            .args([
                "--unsafe-no-fsync",
                "--bcrypt-cost=4",
                "--log-level",
                "error",
            ])
            .stdin(Stdio::null())
            .spawn()
            .expect("start etcd");
        let etcd = Self {
            child,
            url: client,
            _data: data,
        };
        etcd.until_ready().await;
        etcd
    }

    async fn until_ready(&self) {
        let start = Instant::now();
        loop {
            if let Ok(mut kv) = KvClient::connect(self.url.clone()).await
                && kv
                    .range(RangeRequest {
                        key: "a".into(),
                        ..RangeRequest::default()
                    })
                    .await
                    .is_ok()
            {
                return;
            }
            assert!(
                start.elapsed() < START_LIMIT,
                "etcd at {} did not become ready",
                self.url
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Prefers a RAM-backed directory, because the comparison needs no durability.
fn in_memory_dir() -> TempDir {
    tempfile::tempdir_in("/dev/shm")
        .or_else(|_| tempfile::tempdir())
        .expect("create temp dir")
}

/// Returns the path of the etcd binary, building it if it is not cached.
fn binary() -> PathBuf {
    if let Some(binary) = std::env::var_os(BINARY_VARIABLE) {
        return binary.into();
    }
    let built = find_e2e_binary("etcd", "--version", VERSION_LINE);
    built.unwrap_or_else(|| build("etcd", "differential/go", "."))
}

/// Returns the path of etcd's snapshot tool, building it if it is not cached.
pub fn etcdutl() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| {
        let built = find_e2e_binary("etcdutl", "version", "etcdutl version: 3.7.3\n");
        built.unwrap_or_else(|| build("etcdutl", "../../e2e/go/etcd", "go.etcd.io/etcd/etcdutl/v3"))
    })
}

fn cache_dir() -> PathBuf {
    let cache = std::env::var_os("XDG_CACHE_HOME")
        .map(PathBuf::from)
        .or_else(|| std::env::var_os("HOME").map(|home| Path::new(&home).join(".cache")))
        .expect("HOME or XDG_CACHE_HOME must be set");
    cache.join("standby/bin")
}

/// Builds `package` of a Go module into the cache, unless it is there.
fn build(name: &str, module: &str, package: &str) -> PathBuf {
    let module = Path::new(env!("CARGO_MANIFEST_DIR")).join(module);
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
