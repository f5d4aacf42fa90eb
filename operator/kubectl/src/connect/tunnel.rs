//! Leads the clients of a local port to the primary. The cluster's status decides when they move,
//! because a port forward to a silent host reports no error.

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::pin;

use futures::FutureExt;
use kube::ResourceExt;
use standby_api::StandbyCluster;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::client::ApiClient;
use crate::client::forward::Forward;
use crate::cluster::{full_name, no_primary};
use crate::error::{Error, Result};
use crate::limits::{CONNECT_CLIENTS_MAX, CONNECT_DRAIN_MS, CONNECT_HOLD_MS, CONNECT_POLL_MS, ms};
use crate::output::note;

/// A single node keeps its name and role when it moves, so the host is a part of its identity.
#[derive(Clone, PartialEq, Eq)]
struct Primary {
    pod: String,
    host: Option<String>,
}

impl Primary {
    fn of(cluster: &StandbyCluster) -> Option<Self> {
        let status = cluster.status.as_ref()?;
        let pod = status.primary.clone()?;
        let node = status.nodes.iter().find(|node| node.name == pod);
        let host = node.and_then(|node| node.host.clone());
        (!cluster.spec.hibernated).then_some(Self { pod, host })
    }
}

pub(super) struct Tunnel<'a> {
    api: &'a ApiClient,
    cluster: &'a StandbyCluster,
    listener: TcpListener,
    pub address: SocketAddr,
    primary: Option<Primary>,
    /// The forward for the first client.
    first: Option<Forward>,
}

impl<'a> Tunnel<'a> {
    /// Opens the port and a first forward, so that a missing permission fails at once.
    pub async fn open(
        api: &'a ApiClient,
        cluster: &'a StandbyCluster,
        port: Option<u16>,
    ) -> Result<Self> {
        let port = port.unwrap_or(cluster.spec.interface.profile().read_write_port);
        let wanted = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let failed = |source| Error::Local {
            what: format!("listen on {wanted}"),
            flag: "--port",
            source,
        };
        let listener = TcpListener::bind(wanted).await.map_err(failed)?;
        let mut tunnel = Self {
            api,
            cluster,
            address: listener.local_addr().map_err(failed)?,
            listener,
            primary: Primary::of(cluster),
            first: None,
        };
        tunnel.first = Some(tunnel.forward().await?);
        Ok(tunnel)
    }

    /// The primary's name.
    pub fn pod(&self) -> &str {
        self.primary
            .as_ref()
            .map_or("no node", |primary| &primary.pod)
    }

    /// Serves clients until the cluster is deleted.
    pub async fn run(mut self) -> Error {
        loop {
            let mut clients = JoinSet::new();
            let first = self.first.take();
            let changed = tokio::select! {
                changed = self.next_primary() => changed,
                never = self.accept(first, &mut clients) => match never {},
            };
            match changed {
                Ok(primary) => self.primary = primary,
                Err(error) => return error,
            }
            tokio::spawn(timeout(ms(CONNECT_DRAIN_MS), clients.join_all()));
        }
    }

    /// Waits until the primary changes. Connections are kept while the API server is unavailable.
    async fn next_primary(&self) -> Result<Option<Primary>> {
        let namespace = self.cluster.namespace().unwrap_or_default();
        let name = self.cluster.name_any();
        let mut log = Log::default();
        loop {
            sleep(ms(CONNECT_POLL_MS)).await;
            match self.api.get(&namespace, &name).await {
                Ok(Some(cluster)) if cluster.uid() == self.cluster.uid() => {
                    let primary = Primary::of(&cluster);
                    if primary != self.primary {
                        return Ok(primary);
                    }
                }
                Ok(_) => return Err(Error::Deleted(full_name(self.cluster))),
                Err(error) => log.show(&format!("warning: {error}; retrying")),
            }
        }
    }

    /// Starts each forward before its client arrives, which then does not wait for kubectl.
    async fn accept(
        &self,
        mut ready: Option<Forward>,
        clients: &mut JoinSet<io::Result<()>>,
    ) -> Infallible {
        let mut log = Log::default();
        loop {
            let mut forward = match ready.take() {
                Some(forward) => forward,
                None => self.hold_clients(self.retry_forward(&mut log)).await,
            };
            log.show(&format!("{} leads to {}", self.address, self.pod()));
            let accepted = tokio::select! {
                biased;
                () = forward.closed() => None,
                accepted = self.listener.accept() => accepted.ok(),
            };
            while clients.try_join_next().is_some() {}
            match accepted {
                Some(_) if clients.len() >= CONNECT_CLIENTS_MAX => {
                    log.show(&format!(
                        "warning: closed a connection beyond the limit of {CONNECT_CLIENTS_MAX}"
                    ));
                    ready = Some(forward);
                }
                Some((client, _)) => drop(clients.spawn(forward.carry(client))),
                None => sleep(ms(CONNECT_POLL_MS)).await,
            }
        }
    }

    /// Leaves new clients in the accept queue until `opening` is done, but not for so long that a
    /// forgotten request is executed.
    async fn hold_clients(&self, opening: impl Future<Output = Forward>) -> Forward {
        let mut opening = pin!(opening);
        loop {
            if let Ok(forward) = timeout(ms(CONNECT_HOLD_MS), &mut opening).await {
                return forward;
            }
            while let Some(Ok(_)) = self.listener.accept().now_or_never() {}
        }
    }

    async fn retry_forward(&self, log: &mut Log) -> Forward {
        loop {
            match self.forward().await {
                Ok(forward) => return forward,
                Err(error) => log.show(&format!("warning: {error}; retrying")),
            }
            sleep(ms(CONNECT_POLL_MS)).await;
        }
    }

    async fn forward(&self) -> Result<Forward> {
        let cluster = self.cluster;
        let kubectl = &self.api.kubectl;
        let primary = self.primary.as_ref().ok_or_else(|| no_primary(cluster))?;
        let namespace = cluster.namespace().unwrap_or_default();
        let port = cluster.spec.interface.profile().read_write_port;
        kubectl.forward(&namespace, &primary.pod, port).await
    }
}

/// Prints lines to standard error, without repeating the last one.
#[derive(Default)]
struct Log(String);

impl Log {
    fn show(&mut self, text: &str) {
        if self.0 != text {
            text.clone_into(&mut self.0);
            note(text);
        }
    }
}
