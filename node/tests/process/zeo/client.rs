//! The ZEO workload. A key is an object ID, and a value is that object's record.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use standby_testkit::{Interface, NodeProcess, Polling};
use standby_zeo_protocol::{Oid, Tid, Value};
use standby_zeo_transfer::{Client, ClientOptions};

use crate::workload::Workload;

/// Timeout for anything that a node does without outside help.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// A connection to a ZEO port.
pub struct Zeo(pub Client);

impl Zeo {
    pub async fn open(address: &str, read_only: bool) -> Result<Self> {
        let options = ClientOptions {
            read_only,
            timeout: TIMEOUT,
            ..ClientOptions::default()
        };
        Ok(Self(Client::connect(address, &options).await?))
    }

    /// Connects to a node's read-only port.
    pub async fn read_only(node: &NodeProcess) -> Result<Self> {
        // A starting node can report on its control port before it opens this one.
        let address = node.read_only_address();
        let listens = async || tokio::net::TcpStream::connect(&address).await.is_ok();
        Polling::new(TIMEOUT, 20)
            .until("the read-only port", listens)
            .await?;
        Self::open(&address, true).await
    }

    /// Replaces the revision `read` of an object, or creates the object.
    pub async fn commit(&mut self, key: u64, read: Option<Tid>, value: Vec<u8>) -> Result<Tid> {
        let store = (Oid(key), read.unwrap_or(Tid::ZERO), value.as_slice());
        Ok(self.0.commit(&[store]).await?)
    }

    /// Waits for the next invalidation.
    pub async fn invalidation(&mut self) -> Result<(Tid, Vec<u64>)> {
        let next = self.0.next_invalidation().await?;
        Ok((next.tid, next.oids.iter().map(|oid| oid.0).collect()))
    }
}

impl Workload for Zeo {
    const INTERFACE: Interface = Interface::Zeo;
    const ENGINE_DIR: &'static str = "engine/index";

    async fn connect_to(address: &str) -> Result<Self> {
        Self::open(address, false).await
    }

    async fn create(&mut self, key: u64, value: Vec<u8>) -> Result<()> {
        self.commit(key, None, value).await.map(drop)
    }

    /// Reads as ZODB does: it finds the last transaction, and loads as of that one.
    async fn read(&mut self, key: u64) -> Result<Option<Vec<u8>>> {
        let last = self.0.last_transaction().await?;
        match self.0.load_before(Oid(key), last.next()).await {
            Err(error) if error.is("POSKeyError") => Ok(None),
            loaded => Ok(loaded?.map(|revision| revision.data.to_vec())),
        }
    }

    async fn contents(node: &NodeProcess) -> Result<BTreeMap<u64, Vec<u8>>> {
        let Self(mut client) = Self::read_only(node).await?;
        let mut found = BTreeMap::new();
        let mut next = Value::None;
        loop {
            let record = client.call("record_iternext", (next,)).await?;
            let Some([oid, _tid, data, after]) = record.as_slice() else {
                bail!("not a record: {record}");
            };
            let oid = oid.as_oid().context("not an oid")?;
            let revisions = client.history(oid, 2).await?;
            ensure!(revisions.len() == 1, "{oid} was written more than once");
            found.insert(oid.0, data.as_bytes().context("no data")?.to_vec());
            if after.is_none() {
                return Ok(found);
            }
            next = after.clone();
        }
    }
}
