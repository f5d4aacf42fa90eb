//! Runs real node processes on loopback, without Kubernetes, for integration tests and benchmarks.
//!
//! A stub operator keeps the recorded view in memory, validates changes with
//! [`View::check_successor`] and pushes them. The test decides which node to promote.

#![forbid(unsafe_code)]

mod archiver;
mod ca;
mod certificates;
mod cgroup;
mod director;
mod etcd;
mod etcd_member;
mod feed;
pub mod http;
mod mirror;
pub mod overload;
mod polling;
mod process;
pub mod programs;
mod real_etcd;
mod relay;
pub mod s3;
mod scrub;
mod session;
mod tmpfs;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use standby_control::v1;
use standby_core::{ClusterId, Index, NodeId, View};

pub use archiver::Archiver;
pub use ca::{Ca, Pair};
pub use certificates::{Certificates, Validity};
pub use cgroup::{Cgroup, peak_mib};
pub use director::direct;
pub use etcd::connect;
pub use etcd_member::{EtcdMember, EtcdUrls};
pub use feed::subscription;
pub use mirror::Mirror;
pub use polling::Polling;
pub use process::{Interface, NodeProcess, free_port};
pub use real_etcd::RealEtcd;
pub use relay::Relay;
pub use session::Session;
pub use tmpfs::Tmpfs;

const CLUSTER_ID: &str = "loopback";
/// How the testkit waits for a node or another server.
const POLLING: Polling = Polling::new(Duration::from_secs(40), 2);

/// The nodes that a cluster starts with.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClusterSpec<'a> {
    /// The client protocol.
    pub interface: Interface,
    /// The number of nodes.
    pub nodes: usize,
    /// The directory under which volumes are created; the system's temporary directory by default.
    pub parent: Option<&'a Path>,
    /// Extra flags for every node.
    pub flags: &'a [&'a str],
    /// Each node's `--client-tls` value. If empty, no port uses TLS.
    pub client_tls: &'a [&'static str],
    /// A restored data directory, which is moved to become the first node's volume.
    pub restored: Option<&'a Path>,
}

/// A set of nodes on loopback, and their recorded view.
pub struct LoopbackCluster {
    binary: PathBuf,
    dir: tempfile::TempDir,
    /// Process logs, kept outside the volumes because those may be full.
    logs: tempfile::TempDir,
    cluster_id: ClusterId,
    nodes: Vec<NodeProcess>,
    sessions: Vec<Option<Session>>,
    view: Option<View>,
    /// `None` if TLS is disabled.
    certificates: Option<Certificates>,
    /// Client URLs to advertise in place of the nodes' real ones.
    advertised_urls: BTreeMap<usize, String>,
    /// The address through which a node reaches its peers, if not directly.
    proxies: BTreeMap<usize, String>,
    /// The feed's configuration, for each node that has one.
    feeds: BTreeMap<usize, v1::FeedConfig>,
    scrub: Option<v1::ScrubConfig>,
    users: Option<v1::UserList>,
    refuses_clients: bool,
    followers_replace_relays: bool,
}

impl LoopbackCluster {
    /// Starts `nodes` etcd nodes, with their volumes under `parent`.
    pub async fn start(binary: &Path, nodes: usize, parent: Option<&Path>) -> anyhow::Result<Self> {
        let spec = ClusterSpec {
            nodes,
            parent,
            ..ClusterSpec::default()
        };
        Self::start_with(binary, spec).await
    }

    /// Starts one etcd node per `--client-tls` value, with TLS on the peer and control ports.
    pub async fn start_with_tls(
        binary: &Path,
        client_tls: &[&'static str],
    ) -> anyhow::Result<Self> {
        let spec = ClusterSpec {
            nodes: client_tls.len(),
            client_tls,
            ..ClusterSpec::default()
        };
        Self::start_with(binary, spec).await
    }

    /// Starts nodes of `binary`, with the first as primary and the second as synchronous standby.
    pub async fn start_with(binary: &Path, spec: ClusterSpec<'_>) -> anyhow::Result<Self> {
        Self::start_as(binary, CLUSTER_ID, spec).await
    }

    /// Like [`Self::start_with`], with the given cluster ID.
    pub async fn start_as(
        binary: &Path,
        cluster_id: &str,
        spec: ClusterSpec<'_>,
    ) -> anyhow::Result<Self> {
        let mut cluster = Self::launch_all(binary, cluster_id, spec, false).await?;
        cluster.begin().await?;
        Ok(cluster)
    }

    async fn launch_all(
        binary: &Path,
        cluster_id: &str,
        spec: ClusterSpec<'_>,
        never_promoted: bool,
    ) -> anyhow::Result<Self> {
        let mut cluster = Self::empty(binary, cluster_id, spec.parent)?;
        if !spec.client_tls.is_empty() {
            cluster.certificates = Some(Certificates::make()?);
        }
        for at in 0..spec.nodes {
            let mut node = cluster.new_node(at)?.with_flags(spec.flags);
            node.set_interface(spec.interface);
            node.set_never_promoted(never_promoted);
            if let Some(certificates) = &cluster.certificates {
                let dir = certificates.for_node(node.name())?;
                node = node.with_tls(dir, spec.client_tls[at]);
            }
            if let Some(restored) = spec.restored.filter(|_| at == 0) {
                std::fs::rename(restored, node.data_dir())?;
            }
            cluster.nodes.push(node);
            cluster.sessions.push(None);
            cluster.launch(at)?;
        }
        for at in 0..spec.nodes {
            cluster.sessions[at] = Some(cluster.connect(at).await?);
        }
        Ok(cluster)
    }

    fn empty(binary: &Path, cluster_id: &str, parent: Option<&Path>) -> anyhow::Result<Self> {
        let dir = match parent {
            Some(parent) => tempfile::tempdir_in(parent)?,
            None => tempfile::tempdir()?,
        };
        Ok(Self {
            binary: binary.to_owned(),
            dir,
            logs: tempfile::tempdir()?,
            cluster_id: ClusterId(cluster_id.into()),
            nodes: Vec::new(),
            sessions: Vec::new(),
            view: None,
            certificates: None,
            advertised_urls: BTreeMap::new(),
            proxies: BTreeMap::new(),
            feeds: BTreeMap::new(),
            scrub: None,
            users: None,
            refuses_clients: false,
            followers_replace_relays: false,
        })
    }

    fn new_node(&self, at: usize) -> anyhow::Result<NodeProcess> {
        let name = format!("node-{at}");
        NodeProcess::new(&name, self.dir.path(), self.logs.path(), &self.cluster_id)
    }

    async fn begin(&mut self) -> anyhow::Result<()> {
        let first = View::first(self.cluster_id.clone(), self.id(0).await?);
        first.check_first()?;
        self.view = Some(first);
        self.push(&[]).await?;
        if self.nodes.len() > 1 {
            self.pair_with(1).await?;
        } else {
            self.go_alone(0).await?;
        }
        self.wait_serving(0).await
    }

    /// Starts a node's process and opens a control session to it.
    pub async fn start_node(&mut self, at: usize) -> anyhow::Result<()> {
        self.nodes[at].start(&self.binary)?;
        self.sessions[at] = Some(self.connect(at).await?);
        if self.view.is_some() || self.feeds.contains_key(&at) {
            self.push(&[]).await?;
        }
        Ok(())
    }

    /// Starts a node that is expected to exit, perhaps before it accepts a control session.
    pub async fn run_until_exit(&mut self, at: usize) -> anyhow::Result<std::process::ExitStatus> {
        self.launch(at)?;
        let exited = POLLING.find("its exit", async || {
            if !self.is_running(at)? {
                return self.wait_for_exit(at).map(Some);
            }
            if self.sessions[at].is_none() {
                self.sessions[at] = self.session(at).await.ok();
                self.push(&[]).await?;
            }
            Ok(None)
        });
        exited.await.map_err(|error| self.with_log(at, &error))
    }

    /// Adds a node's name and the end of its log to an error.
    fn with_log(&self, at: usize, error: &anyhow::Error) -> anyhow::Error {
        let log = self.nodes[at].log_tail();
        anyhow!("node-{at}: {error:#}; its log: {log}")
    }

    async fn connect(&self, at: usize) -> anyhow::Result<Session> {
        let session = POLLING.find("its control port", async || Ok(self.session(at).await.ok()));
        session.await.map_err(|error| self.with_log(at, &error))
    }

    async fn session(&self, at: usize) -> anyhow::Result<Session> {
        let node = &self.nodes[at];
        let tls = self.certificates.as_ref();
        let tls = tls.map(Certificates::operator).transpose()?;
        Session::connect(&node.control_address(), node.name(), tls).await
    }

    /// Kills a node's process with SIGKILL.
    pub fn kill(&mut self, at: usize) -> anyhow::Result<()> {
        self.sessions[at] = None;
        self.nodes[at].kill()
    }

    /// Pauses a node's process with SIGSTOP, and waits until all its threads have stopped.
    pub fn pause(&mut self, at: usize) -> anyhow::Result<()> {
        self.nodes[at].stop()
    }

    /// Resumes a paused process with SIGCONT.
    pub fn resume(&mut self, at: usize) -> anyhow::Result<()> {
        self.nodes[at].signal("CONT")
    }

    /// A node's process.
    #[must_use]
    pub fn node(&self, at: usize) -> &NodeProcess {
        &self.nodes[at]
    }

    /// A node's process, to change how it starts next.
    pub fn node_mut(&mut self, at: usize) -> &mut NodeProcess {
        &mut self.nodes[at]
    }

    /// The CA of a cluster that was started with TLS.
    #[must_use]
    pub fn certificates(&self) -> Option<&Certificates> {
        self.certificates.as_ref()
    }

    /// Waits until a launched process logs `text` or opens its control port.
    pub async fn wait_for_log_or_control_port(
        &mut self,
        at: usize,
        text: &str,
    ) -> anyhow::Result<()> {
        let what = format!("{text:?} in its log, or its control port");
        let started = POLLING.find(&what, async || {
            if self.nodes[at].log().contains(text) || self.session(at).await.is_ok() {
                return Ok(Some(()));
            }
            ensure!(self.is_running(at)?, "it exited");
            Ok(None)
        });
        started.await.map_err(|error| self.with_log(at, &error))
    }

    /// Starts a node's process without waiting for its ports.
    pub fn launch(&mut self, at: usize) -> anyhow::Result<()> {
        self.sessions[at] = None;
        self.nodes[at].start(&self.binary)
    }

    /// Opens a control session to a launched process and pushes the view.
    pub async fn attach(&mut self, at: usize) -> anyhow::Result<()> {
        self.sessions[at] = Some(self.connect(at).await?);
        self.push(&[]).await
    }

    /// Whether a node has a control session that is still open.
    #[must_use]
    pub fn is_attached(&self, at: usize) -> bool {
        self.sessions[at]
            .as_ref()
            .is_some_and(|session| !session.is_closed())
    }

    /// Whether a node's process is still running.
    pub fn is_running(&mut self, at: usize) -> anyhow::Result<bool> {
        self.nodes[at].is_running()
    }

    /// A node's client URL.
    #[must_use]
    pub fn client_url(&self, at: usize) -> String {
        self.nodes[at].client_url()
    }

    /// Pushes `url` to all nodes as a node's client URL, whether or not it is reachable. The push is
    /// immediate, because a node can learn the next view from a peer before the operator pushes it.
    pub async fn advertise_client_url(&mut self, at: usize, url: &str) -> anyhow::Result<()> {
        self.advertised_urls.insert(at, url.to_owned());
        self.push(&[]).await
    }

    /// Makes node `at` dial `proxy` in place of any other node's peer port, or directly again.
    pub async fn route_through(&mut self, at: usize, proxy: Option<&str>) -> anyhow::Result<()> {
        match proxy {
            Some(address) => self.proxies.insert(at, address.to_owned()),
            None => self.proxies.remove(&at),
        };
        self.push(&[]).await
    }

    /// The recorded view.
    pub fn view(&self) -> anyhow::Result<&View> {
        self.view.as_ref().context("no view was recorded yet")
    }

    /// The last report of a node.
    pub fn report(&self, at: usize) -> anyhow::Result<v1::Report> {
        let session = self.sessions[at]
            .as_ref()
            .context("the node is not running")?;
        Ok(session.report())
    }

    /// A report that the node builds after this call.
    pub async fn fresh_report(&self, at: usize) -> anyhow::Result<v1::Report> {
        let session = self.sessions[at].as_ref();
        let asked = session.context("the node is not running")?.ping().await;
        self.wait(at, "a report", |report| report.answers >= asked)
            .await
    }

    /// A node's ID, from its report.
    pub async fn id(&self, at: usize) -> anyhow::Result<NodeId> {
        let report = self
            .wait(at, "a node ID", |report| report.node.is_some())
            .await?;
        Ok(NodeId::try_from(
            report.node.context("the report has no node ID")?,
        )?)
    }

    /// Validates and records the next view, and pushes it to every running node.
    pub async fn record(&mut self, next: View, await_nodes: &[NodeId]) -> anyhow::Result<()> {
        self.view()?.check_successor(&next)?;
        self.view = Some(next);
        self.push(await_nodes).await
    }

    /// Sends SIGTERM to a node's process.
    pub fn terminate(&mut self, at: usize) -> anyhow::Result<()> {
        self.nodes[at].signal("TERM")
    }

    /// Waits for a node's process to exit.
    pub fn wait_for_exit(&mut self, at: usize) -> anyhow::Result<std::process::ExitStatus> {
        self.sessions[at] = None;
        self.nodes[at].wait()
    }

    /// Commands the primary to step down, and waits until its synchronous node has the whole log
    /// (V8).
    pub async fn step_down(&mut self, at: usize) -> anyhow::Result<()> {
        let epoch = self.view()?.epoch.0;
        let session = self.sessions[at]
            .as_ref()
            .context("the node is not running")?;
        session
            .send_command(v1::order::Order::StepDown(v1::StepDown { epoch }))
            .await;
        self.wait(at, "a drained log", |report| report.drained)
            .await?;
        Ok(())
    }

    /// Promotes a complete node, with no synchronous node yet. `stopped` asserts that the former
    /// primary can no longer serve.
    pub async fn promote(&mut self, at: usize, stopped: bool) -> anyhow::Result<()> {
        let next = self.view()?.promote(self.id(at).await?);
        self.view()?.check_successor(&next)?;
        self.view = Some(next);
        self.push_with(&[], stopped).await
    }

    /// Force-promotes a node, as if the loss of writes up to `loses_up_to` had been approved.
    pub async fn promote_with_loss(&mut self, at: usize, loses_up_to: u64) -> anyhow::Result<()> {
        let node = self.id(at).await?;
        let next = self.view()?.promote_with_loss(node, Index(loses_up_to));
        next.check()?;
        self.view = Some(next);
        self.push_with(&[], true).await
    }

    /// Records an `alone` view, once the node is primary of the recorded view.
    pub async fn go_alone(&mut self, at: usize) -> anyhow::Result<()> {
        let epoch = self.view()?.epoch.0;
        self.wait(at, "primary of the recorded view", |report| {
            let leads = report.role == i32::from(v1::Role::Primary);
            leads && report.view.as_ref().is_some_and(|view| view.epoch == epoch)
        })
        .await?;
        let next = self.view()?.go_alone();
        self.record(next, &[]).await
    }

    /// Makes a node a pending standby, and records it as synchronous once it is in sync.
    pub async fn pair_with(&mut self, at: usize) -> anyhow::Result<()> {
        let standby = self.id(at).await?;
        self.push(std::slice::from_ref(&standby)).await?;
        let primary = self.primary().await?;
        let epoch = self.view()?.epoch.0;
        let wire = v1::NodeId::from(&standby);
        let session = self.sessions[at].as_ref();
        let is_gone = || session.is_none_or(Session::is_closed);
        self.wait(primary, "a complete standby", |report| {
            is_gone()
                || report.view.as_ref().is_some_and(|view| view.epoch == epoch)
                    && report
                        .peers
                        .iter()
                        .any(|peer| peer.complete && peer.node.as_ref() == Some(&wire))
        })
        .await?;
        ensure!(
            !is_gone(),
            "node-{at} exited; its log: {}",
            self.nodes[at].log_tail()
        );
        let next = self.view()?.with_synchronous(BTreeSet::from([standby]));
        self.record(next, &[]).await
    }

    /// The index of the recorded view's primary.
    pub async fn primary(&self) -> anyhow::Result<usize> {
        let view = self.view()?;
        for at in 0..self.nodes.len() {
            if self.sessions[at].is_some() && self.id(at).await? == view.primary {
                return Ok(at);
            }
        }
        bail!("the primary of {view} is not running")
    }

    /// Waits until the node serves in the recorded view.
    pub async fn wait_serving(&self, at: usize) -> anyhow::Result<()> {
        let epoch = self.view()?.epoch.0;
        self.wait(at, "serving", |report| {
            report.serving && report.view.as_ref().is_some_and(|view| view.epoch == epoch)
        })
        .await?;
        Ok(())
    }

    /// Waits until a node's report satisfies `wanted`.
    pub async fn wait(
        &self,
        at: usize,
        what: &str,
        wanted: impl Fn(&v1::Report) -> bool,
    ) -> anyhow::Result<v1::Report> {
        let session = self.sessions[at]
            .as_ref()
            .context("the node is not running")?;
        let found = POLLING.find(what, async || {
            let report = session.report();
            if wanted(&report) {
                return Ok(Some(report));
            }
            session.ping().await;
            Ok(None)
        });
        found.await.map_err(|error| {
            let error = anyhow!("{error}; its report: {:?}", session.report());
            self.with_log(at, &error)
        })
    }

    async fn push(&self, await_nodes: &[NodeId]) -> anyhow::Result<()> {
        self.push_with(await_nodes, false).await
    }

    /// Tells the nodes whether the relay's Service leads to followers.
    pub async fn set_followers_replace_relays(&mut self, replace: bool) -> anyhow::Result<()> {
        self.followers_replace_relays = replace;
        self.push(&[]).await
    }

    /// Tells the nodes whether their clients lack the restriction of a `NetworkPolicy`.
    pub async fn set_refuses_clients(&mut self, refuses: bool) -> anyhow::Result<()> {
        self.refuses_clients = refuses;
        self.push(&[]).await
    }

    /// Declares etcd's users, as `spec.etcd.users` does.
    pub async fn set_users(&mut self, users: v1::UserList) -> anyhow::Result<()> {
        self.users = Some(users);
        self.push(&[]).await
    }

    async fn push_with(&self, await_nodes: &[NodeId], stopped: bool) -> anyhow::Result<()> {
        let peers: Vec<_> = self
            .nodes
            .iter()
            .enumerate()
            .filter(|(_, node)| !node.is_never_promoted())
            .map(|(at, node)| v1::PeerAddress {
                name: node.name().to_owned(),
                peer: node.peer_address(),
                ha_url: node.ha_url(),
                client_url: match self.advertised_urls.get(&at) {
                    Some(url) => url.clone(),
                    None => self.client_url(at),
                },
            })
            .collect();
        let push = v1::PushView {
            view: self.view.as_ref().map(Into::into),
            await_nodes: await_nodes.iter().map(Into::into).collect(),
            previous_primary_stopped: stopped,
            client_url: peers.first().map_or_default(|peer| peer.client_url.clone()),
            peers,
            level: 0,
            hosts_without_relay: Vec::new(),
            relays_with_fallback: Vec::new(),
            followers_replace_relays: self.followers_replace_relays,
            feed: None,
            scrub: self.scrub.clone(),
            users: self.users.clone(),
            refuses_clients: Some(self.refuses_clients),
            ..v1::PushView::default()
        };
        for (at, session) in self.sessions.iter().enumerate() {
            let Some(session) = session else { continue };
            let mut push = push.clone();
            push.feed = self.feeds.get(&at).cloned();
            push.view.take_if(|_| self.nodes[at].is_never_promoted());
            if let Some(proxy) = self.proxies.get(&at) {
                for peer in &mut push.peers {
                    peer.peer.clone_from(proxy);
                }
            }
            session.send_command(v1::order::Order::PushView(push)).await;
        }
        Ok(())
    }
}
