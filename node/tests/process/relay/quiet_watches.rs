//! A planned change ends no watch of a stock client, although its start revision is compacted.

use std::process::Stdio;

use anyhow::{Context as _, Result};
use etcd_client::{Client, PutOptions};
use standby_testkit::{LoopbackCluster, Polling, http, programs};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::support::{catch_up, start, take_over};
use crate::zeo::client::TIMEOUT;

/// `etcdctl` with a watch, a waiting lock and a waiting election.
struct Waiters {
    processes: Vec<Child>,
    /// The lease of the keys that they wait for.
    lease: i64,
}

/// Waits until `nodes` have the three watchers between them.
async fn await_watchers(cluster: &LoopbackCluster, nodes: &[usize]) -> Result<()> {
    let count = async || {
        let mut watchers = 0;
        for at in nodes {
            let address = cluster.node(*at).probe_address();
            // A starting node answers probes before it has the interface's metrics.
            match http::metric(&address, "etcd_debugging_mvcc_watcher_total").await {
                Ok(count) => watchers += count,
                Err(_) => return Ok(None),
            }
        }
        Ok((watchers == 3).then_some(()))
    };
    Polling::new(TIMEOUT, 20)
        .find("three watchers", count)
        .await
}

impl Waiters {
    async fn start(cluster: &LoopbackCluster, endpoints: &str) -> Result<Self> {
        let mut client = cluster.client(0).await;
        let lease = client.lease_grant(3_600, None).await?.id();
        let mut processes = Vec::new();
        for (key, command) in [
            ("quiet", "watch quiet"),
            ("lock/0", "lock lock --ttl=600"),
            ("vote/0", "elect vote next"),
        ] {
            client
                .put(key, "", Some(PutOptions::new().with_lease(lease)))
                .await?;
            let mut etcdctl = Command::new(programs::etcdctl());
            etcdctl
                .args(["--endpoints", endpoints])
                .args(command.split(' '));
            processes.push(etcdctl.stdout(Stdio::piped()).kill_on_drop(true).spawn()?);
        }
        await_watchers(cluster, &[0, 1, 2]).await?;
        client.put("other", "", None).await?;
        let last = client.put("other", "", None).await?;
        client
            .compact(last.header().context("no header")?.revision(), None)
            .await?;
        catch_up(cluster, 1).await;
        catch_up(cluster, 2).await;
        Ok(Self { processes, lease })
    }

    /// Deletes the keys that they wait for, and expects each to notice.
    async fn release(self, mut client: Client) -> Result<()> {
        client.lease_revoke(self.lease).await?;
        for (mut process, expected) in self.processes.into_iter().zip(["DELETE", "lock/", "vote/"])
        {
            let mut lines = BufReader::new(process.stdout.take().context("no output")?).lines();
            let mut line = timeout(TIMEOUT, lines.next_line()).await??;
            while line
                .as_ref()
                .is_some_and(|line| line.starts_with("progress notify"))
            {
                line = timeout(TIMEOUT, lines.next_line()).await??;
            }
            assert!(
                line.as_ref().is_some_and(|line| line.starts_with(expected)),
                "{expected}: {line:?}"
            );
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn they_survive_a_switchover() -> Result<()> {
    let mut cluster = start::<Client>(3).await;
    let relay = cluster.start_relay(&[]).await?;
    let waiters = Waiters::start(&cluster, relay.address()).await?;
    cluster.step_down(0).await?;
    take_over(&mut cluster, 1, 0).await;
    await_watchers(&cluster, &[1]).await?;
    waiters.release(cluster.client(1).await).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn they_survive_the_termination_of_the_primary() -> Result<()> {
    let mut cluster = start::<Client>(3).await;
    let relay = cluster.start_relay(&[]).await?;
    let waiters = Waiters::start(&cluster, relay.address()).await?;
    cluster.node(0).signal("TERM")?;
    cluster.step_down(0).await?;
    cluster.promote(1, true).await?;
    cluster.wait_for_exit(0)?;
    cluster.pair_with(2).await?;
    await_watchers(&cluster, &[1]).await?;
    waiters.release(cluster.client(1).await).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn they_survive_the_termination_of_a_node_behind_a_member_port() -> Result<()> {
    let mut cluster = start::<Client>(3).await;
    cluster.ha_client(2).await?;
    let waiters = Waiters::start(&cluster, &cluster.node(2).member_address()).await?;
    cluster.terminate(2)?;
    cluster.wait_for_exit(2)?;
    cluster.start_node(2).await?;
    await_watchers(&cluster, &[2]).await?;
    waiters.release(cluster.client(0).await).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn they_survive_the_replacement_of_their_relay() -> Result<()> {
    let cluster = start::<Client>(3).await;
    let (mut relay, addresses) = cluster
        .start_member_relay(&["--shutdown-timeout-ms=2000"])
        .await?;
    let addresses = addresses.join(",");
    let waiters = Waiters::start(&cluster, &addresses).await?;
    relay.terminate().await?;
    relay.wait_for_exit().await?;
    let _successor = cluster
        .start_relay(&["--member-listen", &addresses])
        .await?;
    await_watchers(&cluster, &[0, 1, 2]).await?;
    waiters.release(cluster.client(0).await).await
}
