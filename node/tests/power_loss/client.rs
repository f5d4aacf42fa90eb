//! Transactions and reads of past revisions, for both interfaces. A ZEO revision is a tid.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use etcd_client::{CompactionOptions, GetOptions, Txn, TxnOp};
use standby_testkit::{Interface, NodeProcess};
use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_transfer::ClientOptions;

/// The keys are 1 to this. ZEO's root object refers to all of them.
pub const KEYS: u64 = 24;
/// A ZODB record up to its state.
const RECORD_START: &[u8] = b"\x80\x03cpower\nValue\n.\x80\x03";
const BLOB_RECORD: &[u8] = b"\x80\x03cZODB.blob\nBlob\n.\x80\x03N.";

pub struct Put {
    pub key: u64,
    /// The key's current revision; zero if it has none.
    pub replaces: u64,
    pub value: Vec<u8>,
}

pub enum Client {
    Etcd(Box<etcd_client::Client>),
    Zeo(Box<standby_zeo_transfer::Client>),
}

fn is_blob(key: u64) -> bool {
    key.is_multiple_of(2)
}

fn record(value: &[u8]) -> Result<Vec<u8>> {
    let length = u32::try_from(value.len())?.to_le_bytes();
    Ok([RECORD_START, b"B", &length, value, b"."].concat())
}

impl Client {
    pub async fn connect(node: &NodeProcess, read_only: bool) -> Result<Self> {
        if node.interface() == Interface::Etcd {
            let client = etcd_client::Client::connect([node.client_url()], None).await?;
            return Ok(Self::Etcd(Box::new(client)));
        }
        let address = if read_only {
            node.read_only_address()
        } else {
            node.client_address()
        };
        let options = ClientOptions {
            read_only,
            timeout: Duration::from_mins(1),
            ..ClientOptions::default()
        };
        let client = standby_zeo_transfer::Client::connect(&address, &options).await?;
        Ok(Self::Zeo(Box::new(client)))
    }

    /// Creates ZEO's root object, once all keys exist.
    pub async fn create_root(&mut self) -> Result<()> {
        if let Self::Zeo(client) = self {
            let mut root = [RECORD_START, b"]"].concat();
            for key in 1..=KEYS {
                root.extend([b"C\x08", &key.to_be_bytes()[..], b"Qa"].concat());
            }
            root.push(b'.');
            client.commit(&[(Oid::ROOT, Tid::ZERO, &root)]).await?;
        }
        Ok(())
    }

    /// Returns the transaction's revision.
    pub async fn commit(&mut self, puts: Vec<Put>) -> Result<u64> {
        match self {
            Self::Etcd(client) => {
                let put = |put: Put| TxnOp::put(put.key.to_string(), put.value, None);
                let puts: Vec<_> = puts.into_iter().map(put).collect();
                let answer = client.txn(Txn::new().and_then(puts)).await?;
                Ok(answer
                    .header()
                    .context("no header")?
                    .revision()
                    .try_into()?)
            }
            Self::Zeo(client) => {
                let id = client.begin();
                for put in puts {
                    let oid = Oid(put.key);
                    let serial = Tid(put.replaces);
                    if is_blob(put.key) {
                        client
                            .store_blob(id, (oid, serial, BLOB_RECORD), &put.value[..])
                            .await?;
                    } else {
                        client.store(id, (oid, serial, &record(&put.value)?));
                    }
                }
                client.vote(id).await?;
                Ok(client.finish(id).await?.0)
            }
        }
    }

    /// Writes something that no check reads: a lease,
    /// or an object for ZEO's next pack to collect.
    pub async fn write_unchecked(&mut self, unique: u64) -> Result<()> {
        match self {
            Self::Etcd(client) => drop(client.lease_grant(3_600, None).await?),
            Self::Zeo(client) => {
                client
                    .commit(&[(Oid(KEYS + unique), Tid::ZERO, &record(b"")?)])
                    .await?;
            }
        }
        Ok(())
    }

    /// A key's revision and value as of a revision, or else as of what the node has applied.
    pub async fn read(&mut self, key: u64, at: Option<u64>) -> Result<Option<(u64, Vec<u8>)>> {
        match self {
            Self::Etcd(client) => {
                let options = GetOptions::new().with_revision(at.unwrap_or(0).try_into()?);
                let answer = client
                    .get(key.to_string(), Some(options.with_serializable()))
                    .await?;
                let found = answer.kvs().first();
                Ok(found.map(|pair| (pair.mod_revision().unsigned_abs(), pair.value().to_vec())))
            }
            Self::Zeo(client) => {
                let found = match at {
                    Some(at) => client.load_before(Oid(key), Tid(at).next()).await?,
                    None => client.load(Oid(key)).await?,
                };
                let Some(found) = found else { return Ok(None) };
                let mut value = Vec::new();
                if is_blob(key) {
                    ensure!(found.data == BLOB_RECORD, "a wrong record");
                    client.load_blob(Oid(key), found.start, &mut value).await?;
                } else {
                    let inner = found.data.get(record(b"")?.len() - 1..found.data.len() - 1);
                    value.extend_from_slice(inner.unwrap_or_default());
                    ensure!(found.data == record(&value)?, "a wrong record");
                }
                Ok(Some((found.start.0, value)))
            }
        }
    }

    /// Removes the history before a revision, and returns when its disk space is reclaimed.
    pub async fn pack(&mut self, revision: u64) -> Result<()> {
        match self {
            Self::Etcd(client) => {
                let options = CompactionOptions::new().with_physical();
                client.compact(revision.try_into()?, Some(options)).await?;
                client.defragment().await?;
            }
            Self::Zeo(client) => {
                // Slightly earlier, because a float is less precise than a tid.
                client
                    .call("pack", (Tid(revision).to_unix() - 1e-5, true))
                    .await?;
            }
        }
        Ok(())
    }
}
