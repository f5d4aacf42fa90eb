//! Typed forms of the common storage calls.

use std::collections::BTreeMap;
use std::io::{Read, Write};

use bytes::Bytes;
use standby_core::texts::zeo::POS_KEY_ERROR;
use standby_zeo_protocol::{Dict, Oid, Tid, Value};

use super::{Client, ClientError, Pending, as_oids, parse};
use crate::limits::BLOB_CHUNK_BYTES;

/// The `before` with which ZODB loads the current revision.
const CURRENT: Tid = Tid(u64::MAX >> 1);

/// A revision of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Revision {
    /// The record.
    pub data: Bytes,
    /// The transaction that wrote it.
    pub start: Tid,
    /// The transaction that replaced it.
    pub end: Option<Tid>,
}

impl Revision {
    /// Converts the result of `loadBefore`.
    pub fn from_reply(reply: &Value) -> Result<Option<Self>, ClientError> {
        if reply.is_none() {
            return Ok(None);
        }
        parse(reply, |reply| match reply.as_slice()? {
            [data, start, end] => Some(Some(Self {
                data: data.as_bytes()?.clone(),
                start: start.as_tid()?,
                end: end.as_tid(),
            })),
            _ => None,
        })
    }
}

/// A write: the object, the revision that was read (zero for a new object), and the new record.
pub type Store<'a> = (Oid, Tid, &'a [u8]);

/// The number by which the calls of a transaction refer to it.
pub type TransactionId = i64;

impl Client {
    /// The newest transaction.
    pub async fn last_transaction(&mut self) -> Result<Tid, ClientError> {
        parse(&self.call("lastTransaction", ()).await?, Value::as_tid)
    }

    /// Allocates object IDs; servers return at most 100.
    pub async fn new_oids(&mut self, count: u32) -> Result<Vec<Oid>, ClientError> {
        parse(&self.call("new_oids", (count,)).await?, as_oids)
    }

    /// The newest revision older than `before`, or `None` if all are newer.
    pub async fn load_before(
        &mut self,
        oid: Oid,
        before: Tid,
    ) -> Result<Option<Revision>, ClientError> {
        Revision::from_reply(&self.call("loadBefore", (oid, before)).await?)
    }

    /// The current revision, or `None` if the object does not exist.
    pub async fn load(&mut self, oid: Oid) -> Result<Option<Revision>, ClientError> {
        match self.load_before(oid, CURRENT).await {
            Err(error) if error.is(POS_KEY_ERROR) => Ok(None),
            result => result,
        }
    }

    /// The transactions of the newest `size` revisions, newest first.
    pub async fn history(&mut self, oid: Oid, size: u32) -> Result<Vec<Tid>, ClientError> {
        parse(&self.call("history", (oid, size)).await?, |entries| {
            entries
                .as_slice()?
                .iter()
                .map(|entry| entry.get("tid")?.as_tid())
                .collect()
        })
    }

    /// Buffers the start of a transaction without metadata.
    pub fn begin(&mut self) -> TransactionId {
        self.begin_with("")
    }

    /// Buffers the start of a transaction with a description.
    pub fn begin_with(&mut self, description: &str) -> TransactionId {
        self.last_id += 1;
        let (user, description): (&[u8], _) = (b"", description.as_bytes());
        self.one_way(
            "tpc_begin",
            (self.last_id, user, description, Dict(&[]), Value::None, " "),
        );
        self.last_id
    }

    /// Buffers a write.
    pub fn store(&mut self, id: TransactionId, (oid, serial, data): Store<'_>) {
        self.one_way("storea", (oid, serial, data, id));
    }

    /// Uploads the content of a blob, whose record must have been stored or restored.
    pub async fn store_blob(
        &mut self,
        id: TransactionId,
        (oid, serial, data): Store<'_>,
        mut content: impl Read,
    ) -> Result<u64, ClientError> {
        self.one_way("storeBlobStart", ());
        let mut chunk = Vec::with_capacity(BLOB_CHUNK_BYTES);
        let mut size = 0;
        loop {
            chunk.clear();
            let mut part = content.by_ref().take(BLOB_CHUNK_BYTES as u64);
            if part.read_to_end(&mut chunk).map_err(ClientError::Blob)? == 0 {
                break;
            }
            size += chunk.len() as u64;
            self.one_way("storeBlobChunk", (&chunk,));
            self.flush_if_full().await?;
        }
        self.one_way("storeBlobEnd", (oid, serial, data, id));
        Ok(size)
    }

    /// Downloads the content of a blob and returns its size.
    pub async fn load_blob(
        &mut self,
        oid: Oid,
        tid: Tid,
        content: impl Write,
    ) -> Result<u64, ClientError> {
        let mut blobs = BTreeMap::from([((oid, tid), content)]);
        self.download(&mut blobs, false).await?.remove(0)
    }

    /// Downloads blobs in one round trip, and returns the size of each or the server's error. With
    /// `inspect`, damage does not stop a Standby node.
    pub(crate) async fn download(
        &mut self,
        blobs: &mut BTreeMap<(Oid, Tid), impl Write>,
        inspect: bool,
    ) -> Result<Vec<Result<u64, ClientError>>, ClientError> {
        let request = |&(oid, tid): &(Oid, Tid)| {
            if inspect {
                self.request("sendBlob", (oid, tid, true))
            } else {
                self.request("sendBlob", (oid, tid))
            }
        };
        let requests: Vec<_> = blobs.keys().map(request).collect();
        self.blob_chunks = Some(Vec::new());
        let sizes = self.receive_blobs(&requests, blobs).await;
        self.blob_chunks = None;
        let mut results = Vec::new();
        for (request, size) in requests.into_iter().zip(sizes?.into_values()) {
            results.push(self.reply(request).await.map(|_| size));
        }
        Ok(results)
    }

    /// The server may alternate between the chunks of several blobs.
    async fn receive_blobs(
        &mut self,
        requests: &[Pending],
        blobs: &mut BTreeMap<(Oid, Tid), impl Write>,
    ) -> Result<BTreeMap<(Oid, Tid), u64>, ClientError> {
        let mut sizes: BTreeMap<_, _> = blobs.keys().map(|revision| (*revision, 0)).collect();
        for request in requests {
            while !self.has_reply(request) {
                self.exchange().await?;
                for (revision, chunk) in self.blob_chunks.get_or_insert_default().drain(..) {
                    if let Some(content) = blobs.get_mut(&revision) {
                        content.write_all(&chunk).map_err(ClientError::Blob)?;
                        *sizes.entry(revision).or_default() += chunk.len() as u64;
                    }
                }
            }
        }
        Ok(sizes)
    }

    /// Takes the commit lock and checks for conflicts. If either fails, the transaction is aborted.
    pub async fn vote(&mut self, id: TransactionId) -> Result<(), ClientError> {
        let error = match self.call("vote", (id,)).await {
            Ok(items) => {
                let items = items.as_slice().unwrap_or_default().iter();
                let oids: Vec<_> = items.filter_map(|item| item.get("oid")?.as_oid()).collect();
                if oids.is_empty() {
                    return Ok(());
                }
                ClientError::Conflict(oids)
            }
            Err(error @ ClientError::Server(_)) => error,
            Err(error) => return Err(error),
        };
        self.abort(id).await?;
        Err(error)
    }

    /// Commits a transaction after its vote.
    pub async fn finish(&mut self, id: TransactionId) -> Result<Tid, ClientError> {
        parse(&self.call("tpc_finish", (id,)).await?, Value::as_tid)
    }

    /// Discards a transaction.
    pub async fn abort(&mut self, id: TransactionId) -> Result<(), ClientError> {
        self.call("tpc_abort", (id,)).await.map(drop)
    }

    /// Commits `stores` as one transaction. Conflicts are not resolved.
    pub async fn commit(&mut self, stores: &[Store<'_>]) -> Result<Tid, ClientError> {
        let id = self.begin();
        for &store in stores {
            self.store(id, store);
            self.flush_if_full().await?;
        }
        self.vote(id).await?;
        self.finish(id).await
    }
}
