//! Runs a standalone node and lists everything it stores. Shared with the `write_data_fixture`
//! example, so that the fixture's expected contents come from the release that wrote it.

use std::fmt::Write as _;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context, Result};
use etcd_client::{Client, GetOptions, KeyValue, LeaseTimeToLiveOptions, WatchOptions};
use tokio::time::{sleep, timeout};

const TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A standalone node, killed with SIGKILL when dropped.
pub struct Node {
    pub process: Child,
    address: String,
}

impl Node {
    pub fn start(binary: &Path, data_dir: &Path) -> Result<Self> {
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
        let process = Command::new(binary)
            .args([
                "--standalone",
                "--client-listen",
                &address,
                "--log-level=warn",
            ])
            .args([
                "--log-segment-bytes=4194304",
                "--auto-compaction-retention-ms=0",
            ])
            .arg("--data-dir")
            .arg(data_dir)
            .spawn()?;
        Ok(Self { process, address })
    }

    /// Waits until the node serves linearizable reads.
    pub async fn client(&self) -> Result<Client> {
        let connect = async {
            loop {
                if let Ok(mut client) = Client::connect([&self.address], None).await
                    && client.get("probe", None).await.is_ok()
                {
                    return client;
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(TIMEOUT, connect)
            .await
            .context("the node did not start serving")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Both fail only if the process has already exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Lists the keys at every revision, the retained events and the leases.
pub async fn contents(client: &mut Client) -> Result<String> {
    timeout(TIMEOUT, list(client))
        .await
        .context("listing the contents timed out")?
}

async fn list(client: &mut Client) -> Result<String> {
    let mut text = String::new();
    let response = client.get("probe", None).await?;
    let latest = response.header().context("no header")?.revision();
    let mut oldest = latest;
    for revision in 1..=latest {
        let options = GetOptions::new().with_all_keys().with_revision(revision);
        match client.get("", Some(options)).await {
            Ok(response) => {
                oldest = oldest.min(revision);
                writeln!(text, "revision {revision}")?;
                for pair in response.kvs() {
                    writeln!(text, "  {}", describe(pair))?;
                }
            }
            Err(etcd_client::Error::GRpcStatus(status)) => {
                writeln!(text, "revision {revision}: {}", status.message())?;
            }
            Err(error) => return Err(error.into()),
        }
    }

    let options = WatchOptions::new()
        .with_all_keys()
        .with_start_revision(oldest + 1);
    let mut watch = client.watch("", Some(options)).await?;
    let mut seen = oldest;
    while seen < latest {
        for event in watch.message().await?.context("the watch closed")?.events() {
            let pair = event.kv().context("an event without a key")?;
            seen = pair.mod_revision();
            writeln!(text, "event {:?} {}", event.event_type(), describe(pair))?;
        }
    }

    let leases = client.leases().await?;
    let mut ids: Vec<i64> = leases
        .leases()
        .iter()
        .map(etcd_client::LeaseStatus::id)
        .collect();
    ids.sort_unstable();
    for id in ids {
        let options = LeaseTimeToLiveOptions::new().with_keys();
        let lease = client.lease_time_to_live(id, Some(options)).await?;
        let mut keys: Vec<_> = lease
            .keys()
            .iter()
            .map(|key| key.escape_ascii().to_string())
            .collect();
        keys.sort();
        writeln!(text, "lease {id} ttl={} keys={keys:?}", lease.granted_ttl())?;
    }
    Ok(text)
}

fn describe(pair: &KeyValue) -> String {
    format!(
        "{}={} create={} mod={} version={} lease={}",
        pair.key().escape_ascii(),
        pair.value().escape_ascii(),
        pair.create_revision(),
        pair.mod_revision(),
        pair.version(),
        pair.lease()
    )
}
