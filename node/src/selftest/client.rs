//! Writes unique values with either protocol, and finds them again.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use standby_diagnosis::selftest::Target;
use standby_mirror::KeyClient;
use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_transfer::ClientOptions;
use standby_zeo_transfer::client::Tls;
use uuid::Uuid;

use crate::limits::SELFTEST_CALL_MS;

pub(super) enum Client {
    Etcd(Box<KeyClient>),
    Zeo(Box<standby_zeo_transfer::Client>),
}

/// An acknowledged write.
#[derive(Clone, Copy)]
pub(super) struct Written {
    id: Uuid,
    /// Its object, with ZEO.
    oid: Oid,
}

impl Written {
    fn key(self) -> Vec<u8> {
        format!("/selftest/{}", self.id).into_bytes()
    }

    /// The value has the form of a ZODB record: a pickled class, and a pickled state.
    fn value(self) -> Vec<u8> {
        format!("cselftest\nWrite\n.V{}\n.", self.id).into_bytes()
    }
}

impl Client {
    pub async fn connect(target: &Target) -> Result<Self> {
        let address = format!("{}:{}", target.host, target.port);
        let credentials = target.credentials.clone();
        if target.is_zeo {
            let tls = credentials
                .map(|directory| zeo_tls(&directory, &target.host))
                .transpose()?;
            let options = ClientOptions {
                tls,
                ..ClientOptions::default()
            };
            let client = standby_zeo_transfer::Client::connect(address, &options).await?;
            return Ok(Self::Zeo(Box::new(client)));
        }
        let scheme = if credentials.is_some() {
            "https"
        } else {
            "http"
        };
        let client = KeyClient::connect(format!("{scheme}://{address}"), credentials).await?;
        Ok(Self::Etcd(Box::new(client)))
    }

    pub async fn write(&mut self) -> Result<Written> {
        let mut written = Written {
            id: Uuid::new_v4(),
            oid: Oid(0),
        };
        match self {
            Self::Etcd(client) => client.put(written.key(), written.value()).await?,
            Self::Zeo(client) => {
                written.oid = client
                    .new_oids(1)
                    .await?
                    .pop()
                    .context("the server gave no object ID")?;
                client
                    .commit(&[(written.oid, Tid(0), &written.value())])
                    .await?;
            }
        }
        Ok(written)
    }

    pub async fn has(&mut self, written: Written) -> Result<bool> {
        let value = match self {
            Self::Etcd(client) => client.get(written.key()).await?,
            Self::Zeo(client) => client
                .load(written.oid)
                .await?
                .map(|found| found.data.to_vec()),
        };
        Ok(value == Some(written.value()))
    }
}

fn zeo_tls(directory: &Path, server_name: &str) -> Result<Tls> {
    let [ca, certificate, key] =
        ["ca.crt", "tls.crt", "tls.key"].map(|name| std::fs::read(directory.join(name)));
    let identity = certificate.as_deref().ok().zip(key.as_deref().ok());
    Ok(Tls::from_pem(
        &ca.context("cannot read ca.crt")?,
        identity,
        server_name,
    )?)
}

pub(super) async fn in_time<T>(call: impl Future<Output = Result<T>>) -> Result<T> {
    let limit = Duration::from_millis(SELFTEST_CALL_MS);
    let result = tokio::time::timeout(limit, Box::pin(call)).await;
    result.map_err(|_| anyhow!("no response within {limit:?}"))?
}
