//! etcd clients for the nodes of a loopback cluster.

use std::time::Duration;

use etcd_client::{Client, ConnectOptions};

use crate::LoopbackCluster;

/// Timeout for a client to connect.
const CONNECT_MS: u64 = 1_000;

/// An etcd client of the node at `url`; `None` when it cannot be reached in time.
pub async fn connect(url: &str) -> Option<Client> {
    connect_with(url, None).await
}

async fn connect_with(url: &str, options: Option<ConnectOptions>) -> Option<Client> {
    let connected = Client::connect([url], options);
    let limit = Duration::from_millis(CONNECT_MS);
    tokio::time::timeout(limit, connected).await.ok()?.ok()
}

impl LoopbackCluster {
    /// An etcd client connected to one node.
    ///
    /// # Panics
    /// If the node's client port is not open.
    pub async fn client(&self, at: usize) -> Client {
        self.client_at(at, &self.client_url(at)).await
    }

    /// An etcd client connected to one node's HA port, once that is open.
    pub async fn ha_client(&self, at: usize) -> anyhow::Result<Client> {
        self.wait(at, "an open HA port", |report| report.forwards)
            .await?;
        Ok(self.client_at(at, &self.node(at).ha_url()).await)
    }

    async fn client_at(&self, at: usize, url: &str) -> Client {
        let node = self.node(at);
        let tls = match (self.certificates(), node.client_tls()) {
            (Some(certificates), Some("mutual")) => {
                Some(certificates.mutual_client_config(node.name()))
            }
            (Some(certificates), Some("server-only")) => {
                Some(certificates.client_config(node.name()))
            }
            _ => None,
        };
        let options = tls.map(|tls| ConnectOptions::new().with_tls(tls));
        let connected = connect_with(url, options).await;
        connected.expect("a started node's client port is open")
    }
}
