//! Puts and gets on the mirror's kind of connection, for the self-test.

use std::path::PathBuf;

use standby_archive::Result;
use standby_etcd::pb::etcdserverpb::kv_client::KvClient;
use standby_etcd::pb::etcdserverpb::{PutRequest, RangeRequest};

use crate::connection::{Connection, call};
use crate::options::SourceOptions;

/// An etcd client that never reconnects.
pub struct KeyClient(KvClient<Connection>);

impl KeyClient {
    /// Connects to `url`, with the certificates in `credentials_dir`.
    pub async fn connect(url: String, credentials_dir: Option<PathBuf>) -> Result<Self> {
        let options = SourceOptions::single(url, credentials_dir);
        let connection =
            Connection::open(&options.endpoints()?[0], &options.credentials()?).await?;
        Ok(Self(KvClient::new(connection)))
    }

    /// Sets a key.
    pub async fn put(&mut self, key: Vec<u8>, value: Vec<u8>) -> Result<()> {
        let request = PutRequest {
            key: key.into(),
            value: value.into(),
            ..PutRequest::default()
        };
        call("write", self.0.put(request)).await.map(drop)
    }

    /// Reads a key linearizably.
    pub async fn get(&mut self, key: Vec<u8>) -> Result<Option<Vec<u8>>> {
        let request = RangeRequest {
            key: key.into(),
            ..RangeRequest::default()
        };
        let found = call("read", self.0.range(request)).await?;
        Ok(found.kvs.first().map(|found| found.value.to_vec()))
    }
}
