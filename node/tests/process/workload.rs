//! What the fault tests need from a client, for each interface: values under numeric keys.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use etcd_client::{Compare, CompareOp, GetOptions, Txn, TxnOp};
use standby_testkit::{Interface, NodeProcess};

pub use crate::zeo::client::Zeo;

/// A connection to a read-write port.
pub trait Workload: Sized + Send + 'static {
    const INTERFACE: Interface;
    /// The directory of the key-value engine, relative to the volume.
    const ENGINE_DIR: &'static str;

    fn connect_to(address: &str) -> impl Future<Output = Result<Self>> + Send;

    /// Writes a key that does not exist yet. After an error, the write may still take effect.
    fn create(&mut self, key: u64, value: Vec<u8>) -> impl Future<Output = Result<()>> + Send;

    /// A linearizable read.
    fn read(&mut self, key: u64) -> impl Future<Output = Result<Option<Vec<u8>>>> + Send;

    /// Everything that a node of any role has applied. Fails if a key was written twice.
    async fn contents(node: &NodeProcess) -> Result<BTreeMap<u64, Vec<u8>>>;
}

const PREFIX: &str = "key-";

/// The etcd key that stands for `key`.
pub fn etcd_key(key: u64) -> String {
    format!("{PREFIX}{key:06}")
}

impl Workload for etcd_client::Client {
    const INTERFACE: Interface = Interface::Etcd;
    const ENGINE_DIR: &'static str = "engine";

    async fn connect_to(address: &str) -> Result<Self> {
        let client = standby_testkit::connect(&format!("http://{address}")).await;
        client.ok_or_else(|| anyhow::anyhow!("cannot connect to {address}"))
    }

    async fn create(&mut self, key: u64, value: Vec<u8>) -> Result<()> {
        let absent = Compare::version(etcd_key(key), CompareOp::Equal, 0);
        let put = TxnOp::put(etcd_key(key), value, None);
        let answer = self.txn(Txn::new().when([absent]).and_then([put])).await?;
        ensure!(answer.succeeded(), "key {key} exists");
        Ok(())
    }

    async fn read(&mut self, key: u64) -> Result<Option<Vec<u8>>> {
        let answer = self.get(etcd_key(key), None).await?;
        Ok(answer.kvs().first().map(|kv| kv.value().to_vec()))
    }

    async fn contents(node: &NodeProcess) -> Result<BTreeMap<u64, Vec<u8>>> {
        let client = Self::connect_to(&node.client_address()).await?;
        let mut client = client.kv_client().max_decoding_message_size(usize::MAX);
        let options = GetOptions::new().with_serializable().with_prefix();
        let mut found = BTreeMap::new();
        for kv in client.get(PREFIX, Some(options)).await?.kvs() {
            let key = kv.key_str()?[PREFIX.len()..].parse()?;
            ensure!(kv.version() == 1, "key {key} was written more than once");
            found.insert(key, kv.value().to_vec());
        }
        Ok(found)
    }
}
