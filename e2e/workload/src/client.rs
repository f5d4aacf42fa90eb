//! Creates etcd clients. Each has its own connection.

use etcd_client::{Certificate, Client, ConnectOptions, GetOptions, Identity, TlsOptions};
use serde::{Deserialize, Serialize};

use crate::limits::{
    CONNECT_TIMEOUT, FAILOVER_TIMEOUT, LONG_PUT_TIMEOUT, PUT_TIMEOUT, WATCH_KEEP_ALIVE,
    WATCH_KEEP_ALIVE_TIMEOUT,
};
use standby_e2e_base::command::poll_until;
use standby_e2e_base::error::{Error, Result};

/// The endpoints and credentials of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// The client URLs: `https://` or `http://` for etcd, `zeo://` for ZEO.
    pub endpoints: Vec<String>,
    /// The TLS settings, or `None` for plain text.
    pub tls: Option<Tls>,
}

/// TLS credentials in PEM format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tls {
    /// The CA certificate that verifies the server.
    pub authority: String,
    /// The client certificate; empty for none.
    pub certificate: String,
    /// The client's private key.
    pub key: String,
    /// The name in the server's certificate.
    pub server_name: String,
}

impl Target {
    /// A plain-text target with one URL.
    pub fn plain(url: &str) -> Self {
        Self {
            endpoints: vec![url.to_owned()],
            tls: None,
        }
    }

    /// Creates a client, which connects lazily.
    pub async fn client(&self, options: ConnectOptions) -> Result<Client> {
        self.client_with(options.with_connect_timeout(CONNECT_TIMEOUT))
            .await
    }

    /// Creates a client with a connect timeout of several seconds and no request timeout.
    pub async fn long_timeout_client(&self) -> Result<Client> {
        self.client_with(ConnectOptions::new().with_connect_timeout(LONG_PUT_TIMEOUT))
            .await
    }

    async fn client_with(&self, mut options: ConnectOptions) -> Result<Client> {
        if let Some(tls) = &self.tls {
            let mut files = TlsOptions::new()
                .ca_certificate(Certificate::from_pem(&tls.authority))
                .domain_name(&tls.server_name);
            if !tls.certificate.is_empty() {
                files = files.identity(Identity::from_pem(&tls.certificate, &tls.key));
            }
            options = options.with_tls(files);
        }
        Client::connect(&self.endpoints, Some(options))
            .await
            .map_err(Error::from)
    }

    /// Creates a client for watches, which detects a dead server within a second.
    pub async fn watch_client(&self) -> Result<Client> {
        let options = ConnectOptions::new()
            .with_keep_alive(WATCH_KEEP_ALIVE, WATCH_KEEP_ALIVE_TIMEOUT)
            .with_keep_alive_while_idle(true);
        self.client(options).await
    }

    /// Creates a client whose requests time out after [`PUT_TIMEOUT`].
    pub async fn quick_client(&self) -> Result<Client> {
        self.client(ConnectOptions::new().with_timeout(PUT_TIMEOUT))
            .await
    }
}

/// Reads the store's current revision, retrying until the cluster responds.
pub async fn revision(target: &Target) -> Result<i64> {
    poll_until("a linearizable read", FAILOVER_TIMEOUT, async || {
        let mut client = target
            .quick_client()
            .await
            .map_err(|error| error.to_string())?;
        let answer = client
            .get("revision", None)
            .await
            .map_err(|error| error.to_string())?;
        Ok(answer
            .header()
            .map_or(0, etcd_client::ResponseHeader::revision))
    })
    .await
}

/// The revision that one serializable read on a new connection returns.
pub async fn local_revision(target: &Target) -> Result<i64> {
    let options = GetOptions::new().with_serializable();
    let mut client = target.quick_client().await?;
    let answer = client.get("any", Some(options)).await?;
    Ok(answer
        .header()
        .map_or(0, etcd_client::ResponseHeader::revision))
}
