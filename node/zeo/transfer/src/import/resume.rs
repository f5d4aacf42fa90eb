//! Finds where an import continues. That follows from the target's last transaction.

use standby_zeo_protocol::Tid;

use super::manifest::Manifest;
use super::source::{Blob, Source};
use crate::blobs;
use crate::error::AtPath as _;
use crate::fingerprint::Fingerprint;
use crate::limits::{SETTLE_INTERVAL, SETTLE_POLLS_MAX};
use crate::{Client, Summary, TransferError};

/// The part of the file that the target has.
#[derive(Default)]
pub(super) struct Present {
    pub summary: Summary,
    pub blob_bytes: u64,
}

/// Moves `source` past the target's last transaction, which must be the same on both sides.
/// Transactions after `copied_after` count as copied: this run sent them on earlier connections.
pub(super) async fn skip_present(
    source: &mut Source,
    manifest: &mut Manifest,
    client: &mut Client,
    copied_after: Tid,
) -> Result<Present, TransferError> {
    let last = settled_last_transaction(client).await?;
    let mut present = Present::default();
    present.summary.last = last;
    if last == Tid::ZERO {
        return Ok(present);
    }
    while let Some(transaction) = source.next_transaction()?.filter(|next| next.tid <= last) {
        let tid = transaction.tid;
        let mut uncounted = Summary::default();
        let counts = if tid > copied_after {
            &mut present.summary
        } else {
            present.summary.already_present += 1;
            &mut uncounted
        };
        counts.transactions += 1;
        let mut fingerprint = (tid == last).then(|| Fingerprint::new(transaction, false));
        while let Some(record) = source.next_record()? {
            manifest.add_record(&record, tid);
            counts.add_record(&record);
            if let Blob::File(path, size) = source.blob(&record)? {
                present.blob_bytes += size;
                counts.add_blob(size);
                manifest.add_blob(record.oid, tid, size, blobs::checksum(&path).at(&path)?);
            }
            if let Some(fingerprint) = &mut fingerprint {
                fingerprint.add(record);
            }
        }
        // The comparison at the end shows whether records that a pack removed are needed.
        if let Some(fingerprint) = fingerprint
            && fingerprint.matches(client).await?
        {
            return Ok(present);
        }
    }
    Err(TransferError::OtherHistory(last))
}

/// A server goes on committing what it has received from an import that was just killed.
async fn settled_last_transaction(client: &mut Client) -> Result<Tid, TransferError> {
    let mut last = client.last_transaction().await?;
    for _ in 0..SETTLE_POLLS_MAX {
        if last == Tid::ZERO {
            break;
        }
        tokio::time::sleep(SETTLE_INTERVAL).await;
        if std::mem::replace(&mut last, client.last_transaction().await?) == last {
            break;
        }
    }
    Ok(last)
}
