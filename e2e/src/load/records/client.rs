//! One connection that stores numbered records: as keys in etcd, and as objects in ZEO.

use etcd_client::{GetOptions, GetResponse, ResponseHeader};
use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_transfer::ClientOptions;
use standby_zeo_transfer::client::Tls;
use tokio::time::timeout;

use crate::error::{Error, Result};
use crate::limits::RECORD_TIMEOUT;
use standby_workload::Target;

/// A client of the interface that its target's URL names. Its reads may be stale.
pub enum RecordClient {
    /// An etcd client.
    Etcd(Box<etcd_client::Client>),
    /// A ZEO client without a cache.
    Zeo(Box<standby_zeo_transfer::Client>),
}

impl RecordClient {
    /// Connects for reading and writing.
    pub async fn writer(target: &Target) -> Result<Self> {
        Self::connect(target, false).await
    }

    /// Connects for reading.
    pub async fn reader(target: &Target) -> Result<Self> {
        Self::connect(target, true).await
    }

    async fn connect(target: &Target, read_only: bool) -> Result<Self> {
        let url = target.endpoints.first();
        let Some(address) = url.and_then(|url| url.strip_prefix("zeo://")) else {
            return Ok(Self::Etcd(Box::new(target.long_timeout_client().await?)));
        };
        let options = ClientOptions {
            read_only,
            timeout: RECORD_TIMEOUT,
            ..zeo_options(target)?
        };
        let client = standby_zeo_transfer::Client::connect(address, &options).await?;
        Ok(Self::Zeo(Box::new(client)))
    }

    /// Creates a record. For ZEO, `data` must be a valid ZODB record.
    pub async fn put(&mut self, number: u64, data: &[u8]) -> Result<()> {
        match self {
            Self::Etcd(client) => drop(in_time(client.put(key(number), data, None)).await?),
            Self::Zeo(client) => drop(client.commit(&[(Oid(number), Tid::ZERO, data)]).await?),
        }
        Ok(())
    }

    /// Reads a record.
    pub async fn get(&mut self, number: u64) -> Result<Option<Vec<u8>>> {
        Ok(match self {
            Self::Etcd(client) => {
                let found = local_get(client, number).await?;
                found.kvs().first().map(|pair| pair.value().to_vec())
            }
            Self::Zeo(client) => {
                let found = client.load(Oid(number)).await?;
                found.map(|revision| revision.data.to_vec())
            }
        })
    }

    /// Reads from the store, and returns its revision or its last transaction ID.
    pub async fn position(&mut self) -> Result<u64> {
        Ok(match self {
            Self::Etcd(client) => {
                let found = local_get(client, 0).await?;
                let revision = found.header().map_or(0, ResponseHeader::revision);
                revision.unsigned_abs()
            }
            Self::Zeo(client) => {
                client.load(Oid(0)).await?;
                client.take_invalidations();
                client.last_transaction().await?.0
            }
        })
    }
}

/// The position that a new connection to `target` sees.
pub async fn position(target: &Target) -> Result<u64> {
    RecordClient::reader(target).await?.position().await
}

fn key(number: u64) -> String {
    format!("record/{number}")
}

async fn local_get(client: &mut etcd_client::Client, number: u64) -> Result<GetResponse> {
    let options = GetOptions::new().with_serializable();
    in_time(client.get(key(number), Some(options))).await
}

async fn in_time<T>(
    call: impl Future<Output = std::result::Result<T, etcd_client::Error>>,
) -> Result<T> {
    let response = timeout(RECORD_TIMEOUT, Box::pin(call)).await;
    Ok(response.map_err(|_| Error::Timeout {
        what: "etcd to respond".to_owned(),
        waited: RECORD_TIMEOUT,
        last: String::new(),
    })??)
}

/// The default options of a ZEO client, with the certificates of `target`.
pub fn zeo_options(target: &Target) -> Result<ClientOptions> {
    let tls = target.tls.as_ref().map(|tls| {
        let identity = (tls.certificate.as_bytes(), tls.key.as_bytes());
        Tls::from_pem(tls.authority.as_bytes(), Some(identity), &tls.server_name)
    });
    Ok(ClientOptions {
        tls: tls.transpose()?,
        ..ClientOptions::default()
    })
}
