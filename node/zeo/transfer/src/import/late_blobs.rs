//! Adds blobs that have arrived after their import.
//!
//! A committed revision never changes, so each blob becomes a new revision of its object, with the
//! same record. That also invalidates what clients have cached. An object that was changed or removed
//! since the import is left alone, and so are old revisions.

use std::fs::File;
use std::path::Path;

use standby_core::texts::zeo::CONFLICT_ERROR;
use standby_zeo_protocol::{Oid, Tid};

use super::source::{Blob, Source};
use crate::client::Store;
use crate::error::AtPath as _;
use crate::remote::{BlobState, Remote};
use crate::summary::Findings;
use crate::{Client, ClientError, Summary, TransferError, blobs};

pub(super) async fn add(
    source: &mut Source,
    client: &mut Client,
    remote: &Remote,
) -> Result<Summary, TransferError> {
    // A commit of its own would keep the import from continuing.
    if remote.import_warning().is_some() {
        return Err(TransferError::BlobsBeforeEnd);
    }
    let mut summary = Summary::default();
    let mut longer = Findings::default();
    source.restart()?;
    while let Some(transaction) = source.next_transaction()? {
        while let Some(record) = source.next_record()? {
            let Blob::File(path, size) = source.blob(&record)? else {
                continue;
            };
            let (oid, tid) = (record.oid, transaction.tid);
            let current = client.load(oid).await?;
            let Some(current) = current.filter(|current| current.start == tid) else {
                continue;
            };
            match inspect(client, remote, (oid, tid)).await? {
                (BlobState::Removed, _) => continue,
                (state @ BlobState::Present(stored), _) if stored > size => {
                    longer.add(state.describe(oid, tid));
                    continue;
                }
                (BlobState::Present(stored), checksum)
                    if stored == size && checksum == Some(blobs::checksum(&path).at(&path)?) =>
                {
                    continue;
                }
                _ => {}
            }
            if commit(client, (oid, tid, &current.data), &path).await? {
                summary.transactions += 1;
                summary.add_record(&record);
                summary.add_blob(size);
            }
        }
    }
    summary.last = client.last_transaction().await?;
    summary
        .warnings
        .extend(longer.summary("blobs that stay, because their files are shorter"));
    Ok(summary)
}

async fn inspect(
    client: &mut Client,
    remote: &Remote,
    revision: (Oid, Tid),
) -> Result<(BlobState, Option<u32>), ClientError> {
    match remote
        .blobs_with_checksums(client, vec![revision], false)
        .await?
        .pop()
    {
        None | Some((BlobState::Present(_), None)) => remote.probe(client, revision).await,
        Some(found) => Ok(found),
    }
}

/// Returns `false` if an application has changed the object meanwhile.
async fn commit(client: &mut Client, store: Store<'_>, path: &Path) -> Result<bool, TransferError> {
    let content = File::open(path).at(path)?;
    let id = client.begin_with("Add a blob that the import lacked");
    match client.store_blob(id, store, content).await {
        Err(ClientError::Blob(cause)) => return Err(cause).at(path),
        stored => stored?,
    };
    match client.vote(id).await {
        Err(ClientError::Conflict(_)) => return Ok(false),
        Err(error) if error.is(CONFLICT_ERROR) => return Ok(false),
        voted => voted?,
    }
    client.finish(id).await?;
    Ok(true)
}
