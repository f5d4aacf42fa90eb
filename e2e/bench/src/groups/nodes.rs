//! A primary and a synchronous standby on loopback, optionally with a group behind a delay.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use standby_control::v1::FeedSourceKind;
use standby_testkit::{LoopbackCluster, subscription};

use super::proxy::DelayingProxy;
use standby_e2e::error::{Error, Result};
use standby_workload::Target;

const HOME_NODES: usize = 2;
const PRIMARY: usize = 0;
const STANDBY: usize = 1;
const MEMBERS: usize = 3;

/// The running nodes. Dropping it kills them.
pub struct Nodes {
    pub primary: Target,
    pub members: Vec<Target>,
    pub home_pids: Vec<i32>,
    /// Includes this process, which runs the proxy and the members' watches.
    pub group_pids: Vec<i32>,
    _cluster: LoopbackCluster,
    _proxy: Option<DelayingProxy>,
}

impl Nodes {
    /// Starts the home, and a group if there is a `delay` for it.
    pub async fn start(node: &Path, directory: &Path, delay: Option<Duration>) -> Result<Self> {
        let started = Box::pin(Self::try_start(node, directory, delay)).await;
        started.map_err(|error| Error::Unexpected(format!("cannot start the nodes: {error:#}")))
    }

    async fn try_start(
        node: &Path,
        directory: &Path,
        delay: Option<Duration>,
    ) -> anyhow::Result<Self> {
        let mut cluster = LoopbackCluster::start(node, HOME_NODES, Some(directory)).await?;
        let (proxy, members) = match delay {
            Some(delay) => (Some(add_group(&mut cluster, delay).await?), MEMBERS),
            None => (None, 0),
        };
        let members = HOME_NODES..HOME_NODES + members;
        let pids = |nodes: Range<usize>| -> anyhow::Result<Vec<i32>> {
            let pid = |at| cluster.node(at).pid().context("a node is not running");
            nodes.map(|at| Ok(pid(at)?.cast_signed())).collect()
        };
        let mut group_pids = pids(members.clone())?;
        group_pids.push(std::process::id().cast_signed());
        let target = |at| Target::plain(&cluster.client_url(at));
        Ok(Self {
            primary: target(PRIMARY),
            members: members.map(target).collect(),
            home_pids: pids(0..HOME_NODES)?,
            group_pids,
            _cluster: cluster,
            _proxy: proxy,
        })
    }
}

/// Adds the members with the sources that the operator would give them: the earlier members, then
/// the standby.
async fn add_group(
    cluster: &mut LoopbackCluster,
    delay: Duration,
) -> anyhow::Result<DelayingProxy> {
    let mut home = cluster.feed_source(STANDBY, FeedSourceKind::Home);
    let proxy = DelayingProxy::start(home.address, delay).await?;
    home.address = proxy.address.clone();
    let mut earlier = Vec::new();
    for _ in 0..MEMBERS {
        let sources = earlier.iter().chain([&home]).cloned().collect();
        let at = cluster.add_never_promoted(sources).await?;
        let attached = cluster.wait(at, "a source", |report| subscription(report).attached);
        attached.await?;
        earlier.push(cluster.feed_source(at, FeedSourceKind::Member));
    }
    Ok(proxy)
}
