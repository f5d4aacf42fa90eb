//! Runs a standalone node and lists everything it stores. Shared with the `write_data_fixture`
//! example, so that the fixture's expected contents come from the release that wrote it.

use std::fmt::Write as _;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use etcd_client::{Client, GetOptions, KeyValue, LeaseTimeToLiveOptions, WatchOptions};
use standby_testkit::{Interface, Polling, free_port};
use standby_venv::Venv;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_mins(1);
const POLLING: Polling = Polling::new(TIMEOUT, 20);

/// The password of the etcd user `root`, where a fixture has one.
pub const PASSWORD: &str = "fixture";

/// The default name of a standalone node, and the ID of its cluster.
pub const STANDALONE: &str = "standalone";
/// The name of the node that followed another etcd, which only a cluster's node can do.
pub const FOLLOWER: &str = "node-0";

/// A process that is killed with SIGKILL when dropped.
pub struct Process(Child);

impl Process {
    /// Shuts the process down cleanly.
    pub fn stop(mut self) -> Result<()> {
        output(Command::new("kill").arg(self.0.id().to_string()))?;
        ensure!(self.0.wait()?.success(), "no clean shutdown");
        Ok(())
    }
}

/// Runs a command that must succeed.
pub fn output(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// A build, and the interface that it serves.
#[derive(Clone, Copy)]
pub struct Build<'a> {
    pub binary: &'a Path,
    pub interface: Interface,
    /// The name of the node, which its volume must have.
    pub node: &'a str,
}

impl Build<'_> {
    /// A command on the archive in `backups/bucket`, whose keys are in `backups/keys`.
    pub fn on_archive(self, verb: &str, backups: &Path) -> Command {
        let mut command = Command::new(self.binary);
        command.args([verb, self.interface.flag(), "--log-level=warn"]);
        command.arg("--url").arg(backups.join("bucket"));
        command.arg("--encryption-dir").arg(backups.join("keys"));
        command
    }

    /// Restores the archive, and lists the result.
    pub async fn restored_contents(self, backups: &Path) -> Result<String> {
        let directory = tempfile::tempdir()?;
        let mut restore = self.on_archive("restore", backups);
        output(
            restore
                .args(["--revisions=keep", "--name", self.node, "--data-dir"])
                .arg(directory.path()),
        )?;
        Node::start(self, directory.path())?.contents().await
    }

    /// Archives `node` until a restore gives its contents.
    pub async fn archive(self, node: &Node, backups: &Path) -> Result<()> {
        let expected = node.contents().await?;
        let mut command = self.on_archive("archive", backups);
        let archiver = Process(
            command
                .args(["--interval=50ms", "--source", &node.feed])
                .spawn()?,
        );
        let mut last = None;
        let caught_up = POLLING.until("the archive", async || {
            let restored = last.insert(self.restored_contents(backups).await);
            restored
                .as_ref()
                .is_ok_and(|restored| *restored == expected)
        });
        caught_up
            .await
            .with_context(|| format!("restored {last:?} for {expected:?}"))?;
        archiver.stop()
    }
}

/// A standalone node. It has a feed.
pub struct Node {
    pub process: Process,
    interface: Interface,
    pub address: String,
    feed: String,
}

impl Node {
    pub fn start(build: Build<'_>, data_dir: &Path) -> Result<Self> {
        Self::start_with(build, data_dir, &[])
    }

    pub fn start_with(build: Build<'_>, data_dir: &Path, flags: &[&str]) -> Result<Self> {
        let interface = build.interface;
        let [address, feed] = [free_port()?, free_port()?].map(|port| format!("127.0.0.1:{port}"));
        let process = Command::new(build.binary)
            .args(["--standalone", interface.flag(), "--log-level=warn"])
            .args(["--name", build.node])
            .args(["--client-listen", &address])
            .arg(format!("--feed-listen={feed}"))
            .args((interface == Interface::Etcd).then_some("--auto-compaction-retention-ms=0"))
            .args(["--log-segment-bytes=4194304", "--data-dir"])
            .arg(data_dir)
            .args(flags)
            .spawn()?;
        Ok(Self {
            process: Process(process),
            interface,
            address,
            feed,
        })
    }

    /// Lists everything that the node stores, with its history.
    pub async fn contents(&self) -> Result<String> {
        match self.interface {
            Interface::Etcd => timeout(TIMEOUT, list(&mut self.client().await?)).await?,
            Interface::Zeo => self.run_zeo_client("contents"),
        }
    }

    /// Runs a function of `zeo_client.py`.
    pub fn run_zeo_client(&self, function: &str) -> Result<String> {
        let script = include_str!("zeo_client.py");
        output(
            Venv::zeo()?
                .python()
                .args(["-c", script, &self.address, function]),
        )
    }

    /// Waits until the node serves linearizable reads.
    pub async fn client(&self) -> Result<Client> {
        POLLING
            .find("the node to serve", async || {
                let Ok(mut client) = Client::connect([&self.address], None).await else {
                    return Ok(None);
                };
                Ok(client.get("probe", None).await.is_ok().then_some(client))
            })
            .await
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both fail only if the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Lists the keys at every revision, the retained events, the leases and the users.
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
    Ok(text + &list_users(client).await?)
}

async fn list_users(client: &mut Client) -> Result<String> {
    let mut text = String::new();
    for user in client.user_list().await?.users() {
        for role in client.user_get(user).await?.roles() {
            for grant in client.role_get(role).await?.permissions() {
                let key = grant.key().escape_ascii();
                let access = grant.get_type();
                writeln!(text, "user {user} role={role} key={key} access={access}")?;
            }
        }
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
