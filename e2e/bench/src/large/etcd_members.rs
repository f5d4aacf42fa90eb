//! Three members of etcd on loopback, as a store of `bench large`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use etcd_client::ResponseHeader;
use standby_testkit::{EtcdMember, EtcdUrls};
use tokio::time::timeout;

use super::GIB;
use super::store::{Node, Replicated, Store};
use standby_e2e::command::poll_until;
use standby_e2e::limits::API_READY_TIMEOUT;

/// etcd maps a tenth more than its quota, which costs only address space.
const QUOTA_BYTES: u64 = 256 * GIB;

/// A member that is not ready accepts connections, but does not answer.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Members {
    urls: Vec<EtcdUrls>,
    processes: Vec<EtcdMember>,
    directory: PathBuf,
}

impl Members {
    pub fn start(program: &Path, directory: &Path) -> Result<Self> {
        let urls = (0..3).map(|index| EtcdUrls::on_loopback(index, "http", "http"));
        let urls = urls.collect::<Result<Vec<_>, _>>()?;
        let mut processes = Vec::new();
        for own in &urls {
            let mut member = EtcdMember::new(program, directory, own, &urls);
            member.add_flags(&[
                format!("--quota-backend-bytes={QUOTA_BYTES}"),
                "--log-level=error".to_owned(),
            ]);
            member.serve_http_at(EtcdUrls::free_url("http")?);
            member.start()?;
            processes.push(member);
        }
        Ok(Self {
            urls,
            processes,
            directory: directory.to_owned(),
        })
    }

    async fn leads(&self, at: usize) -> bool {
        let Ok(Ok(status)) = timeout(STATUS_TIMEOUT, self.node(at).status()).await else {
            return false;
        };
        status.header().map(ResponseHeader::member_id) == Some(status.leader())
    }
}

impl Store for Members {
    fn nodes(&self) -> Vec<Node> {
        let node = |(urls, process): (&EtcdUrls, &EtcdMember)| Node {
            name: urls.name.clone(),
            url: urls.client.clone(),
            forwarding_url: urls.client.clone(),
            pid: process.pid(),
            data_dir: self.directory.join(&urls.name),
        };
        self.urls.iter().zip(&self.processes).map(node).collect()
    }

    fn log(&self, at: usize) -> String {
        std::fs::read_to_string(self.node(at).data_dir.with_extension("log")).unwrap_or_default()
    }

    async fn primary(&self) -> Result<usize> {
        let leader = poll_until("a leader of etcd", API_READY_TIMEOUT, async || {
            for at in 0..self.urls.len() {
                if self.leads(at).await {
                    return Ok(at);
                }
            }
            Err("no member leads".to_owned())
        });
        Ok(leader.await?)
    }

    async fn kill(&mut self, at: usize) -> Result<()> {
        Ok(self.processes[at].kill().await?)
    }

    fn launch(&mut self, at: usize) -> Result<()> {
        Ok(self.processes[at].start()?)
    }
}

impl Replicated for Members {
    async fn spare(&self) -> Result<usize> {
        Ok((self.primary().await? + 1) % self.urls.len())
    }

    async fn fail_over(&mut self, at: usize) -> Result<()> {
        self.kill(at).await
    }

    async fn discard(&mut self, at: usize) -> Result<()> {
        self.kill(at).await?;
        std::fs::remove_dir_all(self.node(at).data_dir)?;
        let client = self.primary_client().await?;
        let peer = &self.urls[at].peer;
        let list = client.cluster_client().member_list().await?;
        let mut members = list.members().iter();
        let member = members.find(|member| member.peer_urls().contains(peer));
        let id = member.context("etcd does not list the member")?.id();
        // etcd refuses both changes until its members have been connected for five seconds.
        poll_until("etcd to remove a member", API_READY_TIMEOUT, async || {
            let removed = client.cluster_client().member_remove(id).await;
            removed.map_err(|error| error.to_string())
        })
        .await?;
        poll_until("etcd to add a member", API_READY_TIMEOUT, async || {
            let added = client
                .cluster_client()
                .member_add([peer.clone()], None)
                .await;
            added.map_err(|error| error.to_string())
        })
        .await?;
        self.processes[at].add_flags(&["--initial-cluster-state=existing".to_owned()]);
        Ok(())
    }
}
