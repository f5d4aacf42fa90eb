//! Standby as a store of `bench large`: three nodes with the benchmark as their operator, or a standalone one.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::Path;

use anyhow::Result;
use standby_testkit::{ClusterSpec, LoopbackCluster};

use super::store::{Node, Replicated, Store};
use crate::etcd::scale::server::Server;

/// Three nodes, and which has each role.
pub(super) struct Trio {
    pub cluster: LoopbackCluster,
    primary: usize,
    standby: usize,
    pub replica: usize,
}

impl Trio {
    pub async fn start(node: &Path, directory: &Path, flags: &[String]) -> Result<Self> {
        let flags: Vec<_> = flags.iter().map(String::as_str).collect();
        let spec = ClusterSpec {
            nodes: 3,
            parent: Some(directory),
            flags: &flags,
            ..ClusterSpec::default()
        };
        Ok(Self {
            cluster: LoopbackCluster::start_with(node, spec).await?,
            primary: 0,
            standby: 1,
            replica: 2,
        })
    }

    /// Promotes the standby. The replica becomes the standby, and the former primary the replica.
    async fn promote(&mut self, stepped_down: bool) -> Result<()> {
        (self.primary, self.standby, self.replica) = (self.standby, self.replica, self.primary);
        self.cluster.promote(self.primary, stepped_down).await?;
        self.cluster.pair_with(self.standby).await?;
        self.cluster.wait_serving(self.primary).await
    }

    pub async fn switch_over(&mut self) -> Result<()> {
        self.cluster.step_down(self.primary).await?;
        self.promote(true).await
    }

    pub async fn swap_followers(&mut self) -> Result<()> {
        std::mem::swap(&mut self.standby, &mut self.replica);
        self.cluster.pair_with(self.standby).await
    }

    /// The names of the replica's databases. A snapshot creates another.
    pub fn replica_databases(&self) -> Result<BTreeSet<OsString>> {
        let listing = self.node(self.replica).data_dir.join("engine").read_dir()?;
        listing.map(|entry| Ok(entry?.file_name())).collect()
    }

    /// A small state is still entirely in the log, and then fills a new node's first database.
    pub fn replica_got_a_snapshot(&self) -> Result<bool> {
        Ok(self.replica_databases()?.iter().any(|name| name != "1"))
    }
}

impl Store for Trio {
    fn nodes(&self) -> Vec<Node> {
        let nodes = (0..3).map(|at| self.cluster.node(at));
        let nodes = nodes.map(|node| Node {
            name: node.name().to_owned(),
            url: node.client_url(),
            forwarding_url: node.ha_url(),
            pid: node.pid(),
            data_dir: node.data_dir().to_owned(),
        });
        nodes.collect()
    }

    fn log(&self, at: usize) -> String {
        self.cluster.node(at).log()
    }

    async fn primary(&self) -> Result<usize> {
        Ok(self.primary)
    }

    async fn kill(&mut self, at: usize) -> Result<()> {
        self.cluster.kill(at)
    }

    fn launch(&mut self, at: usize) -> Result<()> {
        self.cluster.launch(at)
    }

    /// Repeats the cluster's wait, whose timeout suits small data, until that of the part.
    async fn attach(&mut self, at: usize) -> Result<()> {
        loop {
            match self.cluster.attach(at).await {
                Err(_) if self.cluster.is_running(at)? => {}
                outcome => return outcome,
            }
        }
    }
}

impl Replicated for Trio {
    async fn spare(&self) -> Result<usize> {
        Ok(self.replica)
    }

    async fn fail_over(&mut self, at: usize) -> Result<()> {
        self.cluster.kill(at)?;
        self.promote(false).await
    }

    async fn discard(&mut self, at: usize) -> Result<()> {
        self.cluster.kill(at)?;
        Ok(std::fs::remove_dir_all(self.node(at).data_dir)?)
    }
}

impl Store for Server {
    fn nodes(&self) -> Vec<Node> {
        vec![Node {
            name: "standalone".to_owned(),
            url: self.url.clone(),
            forwarding_url: self.url.clone(),
            pid: Some(self.pid()),
            data_dir: self.data_dir(),
        }]
    }

    fn log(&self, _at: usize) -> String {
        std::fs::read_to_string(self.data_dir().with_file_name("log")).unwrap_or_default()
    }

    async fn primary(&self) -> Result<usize> {
        Ok(0)
    }

    async fn kill(&mut self, _at: usize) -> Result<()> {
        Ok(Self::kill(self).await?)
    }

    fn launch(&mut self, _at: usize) -> Result<()> {
        Ok(Self::launch(self)?)
    }
}
