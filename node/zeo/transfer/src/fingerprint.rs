//! Compares a transaction of a file with the server's, to show that both have the same history.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use standby_zeo_protocol::Oid;
use standby_zeo_protocol::datafs::{Record, Transaction};

use crate::history::{History, Item};
use crate::{Client, TransferError};

/// A transaction, with a hash of each of its records.
#[derive(Default)]
pub(crate) struct Fingerprint {
    transaction: Transaction,
    hasher: RandomState,
    records: HashMap<Oid, u64>,
    ignore_compression: bool,
}

impl Fingerprint {
    pub fn new(transaction: Transaction, ignore_compression: bool) -> Self {
        Self {
            transaction,
            hasher: RandomState::new(),
            records: HashMap::new(),
            ignore_compression,
        }
    }

    pub fn add(&mut self, record: Record) {
        self.records.insert(record.oid, self.hash(record));
    }

    fn hash(&self, mut record: Record) -> u64 {
        if self.ignore_compression {
            record.decompress();
        }
        self.hasher.hash_one(&record.data)
    }

    /// Whether the server has this transaction, but for records that a pack of either side removed.
    pub async fn matches(mut self, client: &mut Client) -> Result<bool, TransferError> {
        let own = &self.transaction;
        let mut history = History::open(client, own.tid, own.tid).await?;
        let Some(Item::Transaction(found)) = history.next(client).await? else {
            return Ok(false);
        };
        let mut stored = HashMap::new();
        while let Some(Item::Record(record)) = history.next(client).await? {
            stored.insert(record.oid, self.hash(record));
        }
        if found.packed {
            self.records.retain(|oid, _| stored.contains_key(oid));
        }
        if own.packed {
            stored.retain(|oid, _| self.records.contains_key(oid));
        }
        // Equal extensions can be pickled differently.
        Ok(
            (own.tid, &own.user, &own.description) == (found.tid, &found.user, &found.description)
                && stored == self.records,
        )
    }
}
