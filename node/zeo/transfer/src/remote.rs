//! What a server says about its database and its blobs. `runzeo` has only ZEO's own calls.

use std::collections::BTreeMap;
use std::io::{self, Write};

use crc32c::Crc32cWriter;
use standby_core::texts::zeo::{POS_KEY_ERROR, STORAGE_ERROR, TYPE_ERROR};
use standby_zeo_protocol::{Oid, Tid, Value};

use crate::client::parse;
use crate::history::transaction_after;
use crate::{Client, ClientError};

/// A server's description of its database.
#[derive(Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct Remote {
    /// The size of the database in bytes.
    pub size: u64,
    pub(crate) importing: bool,
    /// The time of the last pack; `None` if the server has only ZEO's own calls.
    pub packed: Option<Tid>,
    pub(crate) has_blobs: bool,
    /// Whether it has iterators that return batches of transactions and records.
    pub(crate) has_batches: bool,
    /// Whether its blobs are known to be in its own data directory, and so not in an import's source.
    pub(crate) has_private_blobs: bool,
}

/// The blob of a revision on the server.
#[derive(Debug, PartialEq, Eq)]
pub enum BlobState {
    /// It has this size.
    Present(u64),
    /// The revision has none.
    Absent,
    /// The revision itself is gone.
    Removed,
    /// The server cannot read the file.
    Damaged(String),
}

impl BlobState {
    /// A sentence about the blob of this revision.
    pub fn describe(&self, oid: Oid, tid: Tid) -> String {
        let state = match self {
            Self::Present(size) => format!("has {size} bytes"),
            Self::Absent | Self::Removed => "is missing".to_owned(),
            Self::Damaged(cause) => format!("is unreadable: {cause}"),
        };
        format!("the blob of object {oid} in transaction {tid} {state}")
    }
}

/// The server's message if it failed to read its storage. Any other error is returned.
pub(crate) fn damage(error: ClientError) -> Result<String, ClientError> {
    match &error {
        ClientError::Server(raised) if error.is(STORAGE_ERROR) => Ok(raised.message()),
        _ => Err(error),
    }
}

impl Remote {
    /// Asks the server to describe its database.
    pub async fn describe(client: &mut Client) -> Result<Self, ClientError> {
        let info = match client.call("get_info", (true,)).await {
            Err(error) if error.is(TYPE_ERROR) => client.call("get_info", ()).await?,
            info => info?,
        };
        let interfaces = info.get("interfaces").and_then(Value::as_slice);
        let mut names = (interfaces.into_iter().flatten())
            .filter_map(|interface| interface.as_slice()?.get(1)?.as_str());
        Ok(Self {
            size: info.get("size").and_then(Value::as_u64).unwrap_or(0),
            importing: info.get("importing").is_some_and(Value::is_true),
            packed: info.get("packed").and_then(Value::as_tid),
            has_blobs: names.any(|name| name == "IBlobStorage"),
            has_batches: info.get("batches").is_some_and(Value::is_true),
            has_private_blobs: info.get("private_blobs").is_some_and(Value::is_true),
        })
    }

    /// Whether the server is a Standby node, which has more than ZEO's own calls.
    #[must_use]
    pub fn is_extended(&self) -> bool {
        self.packed.is_some()
    }

    pub(crate) fn import_warning(&self) -> Option<String> {
        let warning = "an import is in progress, so the database may be incomplete";
        self.importing.then(|| warning.to_owned())
    }

    /// Downloads a blob. It is `Absent` also if the revision is gone.
    pub async fn download(
        &self,
        client: &mut Client,
        revision: (Oid, Tid),
        content: impl Write,
    ) -> Result<BlobState, ClientError> {
        let mut blobs = BTreeMap::from([(revision, content)]);
        Ok(self.download_all(client, &mut blobs).await?.remove(0))
    }

    /// Like [`Remote::download`], for several blobs in one round trip.
    pub(crate) async fn download_all(
        &self,
        client: &mut Client,
        blobs: &mut BTreeMap<(Oid, Tid), impl Write>,
    ) -> Result<Vec<BlobState>, ClientError> {
        if !self.has_blobs {
            return Ok(blobs.keys().map(|_| BlobState::Absent).collect());
        }
        let results = client.download(blobs, self.is_extended()).await?;
        let state = |result: Result<u64, ClientError>| match result {
            Ok(size) => Ok(BlobState::Present(size)),
            Err(error) if error.is(POS_KEY_ERROR) => Ok(BlobState::Absent),
            Err(error) => damage(error).map(BlobState::Damaged),
        };
        results.into_iter().map(state).collect()
    }

    /// The state of each revision's blob. With `read`, the server also verifies the content.
    pub async fn blobs(
        &self,
        client: &mut Client,
        revisions: Vec<(Oid, Tid)>,
        read: bool,
    ) -> Result<Vec<BlobState>, ClientError> {
        let found = self.blobs_with_checksums(client, revisions, read).await?;
        Ok(found.into_iter().map(|(state, _)| state).collect())
    }

    /// Like [`Remote::blobs`], with the CRC-32C of each blob.
    pub(crate) async fn blobs_with_checksums(
        &self,
        client: &mut Client,
        revisions: Vec<(Oid, Tid)>,
        read: bool,
    ) -> Result<Vec<(BlobState, Option<u32>)>, ClientError> {
        let mut states = Vec::new();
        if !self.is_extended() {
            for revision in revisions {
                states.push(self.probe(client, revision).await?);
            }
            return Ok(states);
        }
        let request = |(oid, tid)| client.request("check_blob", (oid, tid, read, true));
        let requests: Vec<_> = revisions.into_iter().map(request).collect();
        for request in requests {
            states.push(match client.reply(request).await {
                Ok(Value::None) => (BlobState::Absent, None),
                Ok(reply) => parse(&reply, |reply| match reply.as_slice() {
                    Some([size, checksum]) => {
                        let checksum = u32::try_from(checksum.as_u64()?).ok();
                        Some((BlobState::Present(size.as_u64()?), checksum))
                    }
                    _ => None,
                })?,
                Err(error) if error.is(POS_KEY_ERROR) => (BlobState::Removed, None),
                Err(error) => (BlobState::Damaged(damage(error)?), None),
            });
        }
        Ok(states)
    }

    /// Downloads a blob to find its state and its checksum.
    async fn probe(
        &self,
        client: &mut Client,
        revision: (Oid, Tid),
    ) -> Result<(BlobState, Option<u32>), ClientError> {
        let mut content = Crc32cWriter::new(io::sink());
        match self.download(client, revision, &mut content).await? {
            BlobState::Absent => match client.call("loadSerial", revision).await {
                Err(error) if error.is(POS_KEY_ERROR) => Ok((BlobState::Removed, None)),
                loaded => loaded.map(|_| (BlobState::Absent, None)),
            },
            state => Ok((state, Some(content.crc32c()))),
        }
    }
}

/// Whether a pack may have removed revisions that were current at `tid`.
pub(crate) async fn is_packed_beyond(client: &mut Client, tid: Tid) -> Result<bool, ClientError> {
    Ok(client.last_transaction().await? > tid
        && transaction_after(client, tid)
            .await?
            .is_none_or(|next| next.packed))
}
