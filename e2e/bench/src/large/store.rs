//! What the parts need of a store, and the waits that work on any store through etcd's API.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use etcd_client::{Client, GetOptions, StatusResponse};
use standby_testkit::Polling;
use tokio::time::{sleep, timeout};

use super::usage::Sample;
use standby_e2e::limits::BENCH_STEP_TIMEOUT;

/// The interval is much shorter than a start, whose time it rounds up.
const POLLING: Polling = Polling::new(BENCH_STEP_TIMEOUT, 10);
/// A starting server may accept a connection long before it answers.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// A node that neither reads nor writes for this long will not catch up.
const STALL_TIMEOUT: Duration = Duration::from_secs(90);
const LOG_TAIL_LINES: usize = 20;
/// A store has finished its background work once it was quiet for this many seconds in a row.
pub(super) const QUIET_SECONDS: u32 = 3;
/// A database's size may fall by this much in a second without any background work.
const SIZE_JITTER_BYTES: i64 = 1 << 20;
/// Several times what a rewrite of 30 GB takes at a disk's speed.
const SETTLE_TIMEOUT: Duration = Duration::from_mins(15);

pub(super) struct Node {
    pub name: String,
    /// Where it answers from its own data.
    pub url: String,
    /// Where it accepts writes in any role.
    pub forwarding_url: String,
    pub pid: Option<u32>,
    pub data_dir: PathBuf,
}

impl Node {
    /// A client without a timeout, because a compaction takes minutes.
    pub async fn client(&self) -> Result<Client> {
        Ok(Client::connect([&self.url], None).await?)
    }

    pub async fn status(&self) -> Result<StatusResponse> {
        Ok(self.client().await?.status().await?)
    }
}

/// The revision of a node's own data.
pub(super) async fn revision(client: &mut Client) -> Result<i64> {
    let options = GetOptions::new().with_serializable();
    let response = client.get("any", Some(options)).await?;
    Ok(response.header().context("no header")?.revision())
}

fn tail(log: &str) -> String {
    let lines: Vec<_> = log.lines().collect();
    lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
}

/// For etcd, the primary is the leader.
pub(super) trait Store {
    fn nodes(&self) -> Vec<Node>;

    fn log(&self, at: usize) -> String;

    async fn primary(&self) -> Result<usize>;

    /// Sends SIGKILL, and waits for the process to exit.
    async fn kill(&mut self, at: usize) -> Result<()>;

    /// Starts a node's process, without waiting for it.
    fn launch(&mut self, at: usize) -> Result<()>;

    /// Does for a launched node what an operator would.
    async fn attach(&mut self, _at: usize) -> Result<()> {
        Ok(())
    }

    fn node(&self, at: usize) -> Node {
        self.nodes().swap_remove(at)
    }

    async fn primary_client(&self) -> Result<Client> {
        self.node(self.primary().await?).client().await
    }

    /// Waits until a node answers a read from its own data, with at least the revision `wanted`.
    async fn await_revision(&self, at: usize, wanted: i64) -> Result<()> {
        let node = self.node(at);
        let mut client = node.client().await?;
        let what = format!("{} to serve revision {wanted}", node.name);
        let (mut traffic, mut progressed) = (0, Instant::now());
        let served = POLLING.find(&what, async || {
            let Some(sample) = node.pid.and_then(Sample::of) else {
                bail!("{} exited; its log: {}", node.name, tail(&self.log(at)));
            };
            if sample.disk_traffic() != traffic {
                (traffic, progressed) = (sample.disk_traffic(), Instant::now());
            } else if progressed.elapsed() > STALL_TIMEOUT {
                bail!(
                    "{} has stalled; its log: {}",
                    node.name,
                    tail(&self.log(at))
                );
            }
            let read = timeout(READ_TIMEOUT, revision(&mut client)).await;
            Ok(matches!(read, Ok(Ok(found)) if found >= wanted).then_some(()))
        });
        served.await
    }

    /// Waits until every node has what the primary has by now.
    async fn catch_up(&self) -> Result<()> {
        let wanted = revision(&mut self.primary_client().await?).await?;
        for at in 0..self.nodes().len() {
            self.await_revision(at, wanted).await?;
        }
        Ok(())
    }

    /// Waits until no node deletes versions or files any more: its database has stopped shrinking, both in
    /// use and on disk.
    async fn settle(&self) -> Result<()> {
        let sizes = async || {
            let mut sizes = Vec::new();
            for node in self.nodes() {
                let status = node.status().await?;
                sizes.extend([status.raft_used_db_size(), status.db_size()]);
            }
            anyhow::Ok(sizes)
        };
        let wait = async {
            let mut before = sizes().await?;
            let mut quiet_seconds = 0;
            while quiet_seconds < QUIET_SECONDS {
                sleep(Duration::from_secs(1)).await;
                let now = sizes().await?;
                let mut pairs = before.iter().zip(&now);
                let shrinks = pairs.any(|(before, now)| before - now > SIZE_JITTER_BYTES);
                quiet_seconds = if shrinks { 0 } else { quiet_seconds + 1 };
                before = now;
            }
            Ok(())
        };
        let settled = timeout(SETTLE_TIMEOUT, wait).await;
        settled.context("waiting for the store's background work to end")?
    }
}

/// A store with three nodes.
pub(super) trait Replicated: Store {
    /// A node that writes do not depend on.
    async fn spare(&self) -> Result<usize>;

    /// Does what the store needs from outside after its primary `at` was sent SIGKILL.
    async fn fail_over(&mut self, at: usize) -> Result<()>;

    /// Kills a node and deletes its data, so that it joins as a new one at its next launch.
    async fn discard(&mut self, at: usize) -> Result<()>;
}
