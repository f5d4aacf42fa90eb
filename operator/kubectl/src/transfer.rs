//! `import`, `export` and the other verbs that speak ZEO to the primary through a port forward.

pub(crate) mod maintenance;

use std::path::Path;

use jiff::Timestamp;
use kube::ResourceExt;
use serde::Serialize;
use standby_api::{Client as ClientTls, Interface, StandbyCluster};
use standby_rewind::Socket;
use standby_zeo_transfer::client::Tls;
use standby_zeo_transfer::{
    Client, ClientOptions, Export, ExportOptions, Import, ImportOptions, Summary, TransferError,
    interruptible,
};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::cli::TransferArgs;
use crate::client::ApiClient;
use crate::client::forward::Forward;
use crate::cluster::{declined, full_name, no_primary, replica_status};
use crate::document::Header;
use crate::error::{Error, Result};
use crate::limits::{PORT_FORWARD_MS, ms};
use crate::render::Render;
use crate::text::one_line;

/// Output of these verbs.
#[derive(Serialize)]
pub(crate) struct Document<T> {
    #[serde(flatten)]
    header: Header,
    #[serde(flatten)]
    pub result: T,
    #[serde(skip)]
    text: String,
}

impl<T> Document<T> {
    fn new(kind: &'static str, target: &Target, text: &str, result: T) -> Self {
        Self {
            header: Header::of(kind, &target.cluster),
            result,
            text: format!("{}: {text}\n", full_name(&target.cluster)),
        }
    }
}

impl<T> Render for Document<T> {
    fn render(&self, _: Timestamp) -> String {
        self.text.clone()
    }
}

/// The result of `import` and `export`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Copied {
    file: String,
    transactions: u64,
    already_present: u64,
    records: u64,
    blobs: u64,
    bytes: u64,
    /// Damaged parts that an export left out.
    skipped: u64,
    last_transaction: String,
    warnings: Vec<String>,
}

fn copied(kind: &'static str, target: &Target, file: &Path, summary: Summary) -> Document<Copied> {
    let text = format!("{}ed {summary}", kind.to_lowercase());
    let result = Copied {
        file: file.display().to_string(),
        transactions: summary.transactions,
        already_present: summary.already_present,
        records: summary.records,
        blobs: summary.blobs,
        bytes: summary.bytes,
        skipped: summary.skipped,
        last_transaction: summary.last.to_string(),
        warnings: summary.warnings,
    };
    Document::new(kind, target, &text, result)
}

pub(crate) async fn import(
    api: &ApiClient,
    args: &TransferArgs<ImportOptions>,
) -> Result<Document<Copied>> {
    // Checking a large file takes minutes, so the cluster is checked before it and again after.
    Target::find(api, &args.cluster, false).await?;
    let import = Import::check(&args.options)?;
    let target = Target::find(api, &args.cluster, false).await?;
    // This keeps the port forward of the latest reconnection open.
    let mut forward = None;
    let reconnect = async || {
        let current = Target::find(api, &args.cluster, false).await?;
        if current.cluster.uid() != target.cluster.uid() {
            return Err(Error::Deleted(full_name(&target.cluster)));
        }
        let (opened, client) = current.connect(api).await?;
        forward.replace(opened);
        Ok(client)
    };
    let work = async |client: &mut Client| import.run_reconnecting(client, reconnect).await;
    let summary = Box::pin(interruptible(target.session(api, work))).await?;
    Ok(copied("Import", &target, &args.options.file, summary))
}

pub(crate) async fn export(
    api: &ApiClient,
    args: &TransferArgs<ExportOptions>,
) -> Result<Document<Copied>> {
    let target = Target::find(api, &args.cluster, true).await?;
    let export = Export::prepare(&args.options)?;
    let summary =
        interruptible(target.session(api, async |client| export.run(client).await)).await?;
    Ok(copied("Export", &target, &args.options.file, summary))
}

/// A cluster's node, and how to connect to it.
pub(crate) struct Target {
    cluster: StandbyCluster,
    pod: String,
    port: u16,
    options: ClientOptions,
}

impl Target {
    async fn find(api: &ApiClient, name: &str, read_only: bool) -> Result<Self> {
        let cluster = api.find(Some(name)).await?;
        let name = full_name(&cluster);
        if cluster.spec.interface != Interface::Zeo {
            return Err(declined(format!("{name} does not have interface: Zeo")));
        }
        let (pod, port) = endpoint(&cluster, read_only).ok_or_else(|| no_primary(&cluster))?;
        Self::at(api, cluster, pod, port, read_only).await
    }

    pub(crate) async fn at(
        api: &ApiClient,
        cluster: StandbyCluster,
        pod: String,
        port: u16,
        read_only: bool,
    ) -> Result<Self> {
        let options = ClientOptions {
            storage: cluster.spec.zeo.clone().unwrap_or_default().storage_name,
            tls: tls(api, &cluster, &pod).await?,
            read_only,
            ..ClientOptions::default()
        };
        Ok(Self {
            cluster,
            pod,
            port,
            options,
        })
    }

    pub(crate) async fn session<T>(
        &self,
        api: &ApiClient,
        work: impl AsyncFnOnce(&mut Client) -> std::result::Result<T, TransferError>,
    ) -> Result<T> {
        let (_forward, mut client) = self.connect(api).await?;
        Ok(work(&mut client).await?)
    }

    /// Connects to the node. The client works for as long as the port forward is kept.
    async fn connect(&self, api: &ApiClient) -> Result<(Forward, Client)> {
        let namespace = self.cluster.namespace().unwrap_or_default();
        let forward = api
            .kubectl
            .forward(&namespace, &self.pod, self.port)
            .await?;
        let client = Client::connect(forward.address, &self.options)
            .await
            .map_err(TransferError::from)?;
        Ok((forward, client))
    }
}

/// The primary and its port. A reader of a replica cluster gets the node with the most data, even a
/// diverged one, so that the writes which a forced promotion lost can be saved.
pub(crate) fn endpoint(cluster: &StandbyCluster, read_only: bool) -> Option<(String, u16)> {
    let status = cluster
        .status
        .as_ref()
        .filter(|_| !cluster.spec.hibernated)?;
    let profile = cluster.spec.interface.profile();
    let Some(site) = replica_status(cluster).filter(|_| read_only) else {
        return Some((status.primary.clone()?, profile.read_write_port));
    };
    let with_data = site
        .nodes
        .iter()
        .filter(|node| node.reachable && node.applied_index > Some(0));
    let node = with_data.max_by_key(|node| node.applied_index)?;
    Some((node.name.clone(), profile.read_only_port?))
}

/// Connects to a node's read-write port. The socket works for as long as the forward is kept.
pub(crate) async fn open(
    api: &ApiClient,
    cluster: &StandbyCluster,
    pod: &str,
) -> Result<(Forward, Box<dyn Socket>)> {
    let tls = tls(api, cluster, pod).await?;
    let namespace = cluster.namespace().unwrap_or_default();
    let port = cluster.spec.interface.profile().read_write_port;
    let forward = api.kubectl.forward(&namespace, pod, port).await?;
    let connect = Box::pin(async {
        let socket = TcpStream::connect(forward.address).await?;
        socket.set_nodelay(true)?;
        let socket: Box<dyn Socket> = match tls {
            Some(tls) => Box::new(
                TlsConnector::from(tls.config)
                    .connect(tls.server_name, socket)
                    .await?,
            ),
            None => Box::new(socket),
        };
        Ok(socket)
    });
    let connected = timeout(ms(PORT_FORWARD_MS), connect).await;
    let connected: std::io::Result<_> = connected.unwrap_or_else(|elapsed| Err(elapsed.into()));
    let socket = connected.map_err(|error| Error::Api {
        what: pod.to_owned(),
        message: one_line(&format!("cannot connect: {error}")),
    })?;
    Ok((forward, socket))
}

/// Reads the client Secret. Its key stays in memory.
async fn tls(api: &ApiClient, cluster: &StandbyCluster, pod: &str) -> Result<Option<Tls>> {
    if cluster.spec.tls.client == ClientTls::Disabled {
        return Ok(None);
    }
    let secret = api.client_secret(cluster).await?;
    let identity = if cluster.spec.tls.client == ClientTls::Mutual {
        Some((secret.get("tls.crt")?, secret.get("tls.key")?))
    } else {
        None
    };
    let tls = Tls::from_pem(secret.get("ca.crt")?, identity, pod);
    Ok(Some(
        tls.map_err(|error| secret.invalid(error.to_string()))?,
    ))
}
