//! Replica groups and replica sites: nodes that are never promoted, and their feed (V12).

use std::path::Path;

use anyhow::Context as _;
use standby_control::v1;
use standby_core::View;

use crate::{CLUSTER_ID, Certificates, ClusterSpec, LoopbackCluster, POLLING};

/// The subscription in a report; empty if the node is a candidate.
#[must_use]
pub fn subscription(report: &v1::Report) -> v1::Subscription {
    let feed = report.feed.clone().unwrap_or_default();
    feed.subscription.unwrap_or_default()
}

impl LoopbackCluster {
    /// Starts another site of the same cluster, with a CA of its own. Its nodes are never promoted,
    /// and have no sources yet.
    pub async fn start_replica_site(binary: &Path, spec: ClusterSpec<'_>) -> anyhow::Result<Self> {
        Self::launch_all(binary, CLUSTER_ID, spec, true).await
    }

    /// A source that leads directly to node `at`. Replace its address to route through a proxy.
    #[must_use]
    pub fn feed_source(&self, at: usize, kind: v1::FeedSourceKind) -> v1::FeedSource {
        v1::FeedSource {
            name: self.nodes[at].name().to_owned(),
            address: self.nodes[at].feed_address(),
            kind: kind.into(),
        }
    }

    /// Starts a node like node 0, but never promoted and fed from `sources`. Opens the feed port of
    /// every node. Returns the new node's index.
    pub async fn add_never_promoted(
        &mut self,
        sources: Vec<v1::FeedSource>,
    ) -> anyhow::Result<usize> {
        let at = self.nodes.len();
        let mut node = self.new_node(at)?.configured_like(&self.nodes[0]);
        node.set_never_promoted(true);
        if let Some((certificates, clients)) =
            self.certificates.as_ref().zip(self.nodes[0].client_tls())
        {
            let dir = certificates.for_node(node.name())?;
            node = node.with_tls(dir, clients);
        }
        self.nodes.push(node);
        self.sessions.push(None);
        for other in 0..=at {
            self.feeds.entry(other).or_default();
        }
        self.feeds.entry(at).or_default().sources = sources;
        self.start_node(at).await?;
        Ok(at)
    }

    /// Pushes a node's feed configuration, or removes it.
    pub async fn set_feed(
        &mut self,
        at: usize,
        config: Option<v1::FeedConfig>,
    ) -> anyhow::Result<()> {
        match config {
            Some(config) => self.feeds.insert(at, config),
            None => self.feeds.remove(&at),
        };
        self.push(&[]).await
    }

    /// Records a view that need not follow the recorded one, as a site's promotion does.
    pub async fn record_site_promotion(&mut self, view: View) -> anyhow::Result<()> {
        view.check()?;
        self.view = Some(view);
        self.push_with(&[], true).await
    }

    /// Forgets the recorded view, as a site does that is no longer the home.
    pub fn forget_view(&mut self) {
        self.view = None;
    }

    /// Waits until a node, which need not have a control session, has logged `text` `count` times.
    pub async fn wait_for_log_count(
        &self,
        at: usize,
        text: &str,
        count: usize,
    ) -> anyhow::Result<()> {
        let what = format!("{count} occurrences of {text:?} in its log");
        let logged = POLLING.until(&what, async || {
            self.nodes[at].log().matches(text).count() >= count
        });
        logged.await.map_err(|error| self.with_log(at, &error))
    }

    /// The certificates of a cluster that must have been started with TLS.
    pub fn require_certificates(&self) -> anyhow::Result<&Certificates> {
        self.certificates().context("the cluster uses no TLS")
    }
}
