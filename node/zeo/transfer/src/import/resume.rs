//! Finds where an import continues. That follows from the target's last transaction.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use standby_zeo_protocol::Tid;
use standby_zeo_protocol::datafs::Transaction;

use super::manifest::Manifest;
use super::source::{Blob, Source};
use crate::history::{History, Item};
use crate::limits::{SETTLE_INTERVAL, SETTLE_POLLS_MAX};
use crate::{Client, TransferError};

/// The part of the file that the target has.
#[derive(Default)]
pub(super) struct Present {
    pub last: Tid,
    pub transactions: u64,
    pub blob_bytes: u64,
}

/// Moves `source` past the target's last transaction, which must be the same on both sides.
pub(super) async fn skip_present(
    source: &mut Source,
    manifest: &mut Manifest,
    client: &mut Client,
) -> Result<Present, TransferError> {
    let last = settled_last_transaction(client).await?;
    let mut present = Present {
        last,
        ..Present::default()
    };
    if last == Tid::ZERO {
        return Ok(present);
    }
    let hasher = RandomState::new();
    let mut records = HashMap::new();
    while let Some(transaction) = source.next_transaction()?.filter(|next| next.tid <= last) {
        present.transactions += 1;
        while let Some(record) = source.next_record()? {
            manifest.add_record(&record, transaction.tid);
            if let Blob::File(_, size) = source.blob(&record, transaction.tid)? {
                present.blob_bytes += size;
                manifest.add_blob(record.oid, transaction.tid, size);
            }
            if transaction.tid == last {
                records.insert(record.oid, hasher.hash_one(&record.data));
            }
        }
        if transaction.tid == last {
            let mut stored = HashMap::new();
            let (mut same_metadata, mut packed) = (false, false);
            let mut history = History::open(client, last, last).await?;
            while let Some(item) = history.next(client).await? {
                match item {
                    Item::Transaction(found) => {
                        (same_metadata, packed) = (same(&found, &transaction), found.packed);
                    }
                    Item::Record(found) => {
                        _ = stored.insert(found.oid, hasher.hash_one(&found.data));
                    }
                }
            }
            if packed {
                // The check at the end shows whether the removed records are needed.
                records.retain(|oid, _| stored.contains_key(oid));
            }
            if same_metadata && stored == records {
                return Ok(present);
            }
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

/// A pack changes the status, and equal extensions can be pickled differently.
fn same(a: &Transaction, b: &Transaction) -> bool {
    (a.tid, &a.user, &a.description) == (b.tid, &b.user, &b.description)
}
