//! Runs a real etcd, started empty for each run.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use standby_etcd::pb::etcdserverpb::RangeRequest;
use standby_etcd::pb::etcdserverpb::kv_client::KvClient;
use standby_testkit::{free_port, programs};
use tempfile::TempDir;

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
        let data = in_memory_dir();
        let ports = [(); 2].map(|()| free_port().expect("a free port"));
        let [client, peer] = ports.map(|port| format!("http://127.0.0.1:{port}"));
        prepare(&data.path().join("data"), &peer);
        let child = Command::new(programs::etcd())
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
