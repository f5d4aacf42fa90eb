//! Reads of whole transactions, for iterators, undo and cache verification.

use std::ops::RangeInclusive;
use std::sync::Arc;

use standby_zeo_protocol::{Oid, Tid};

use super::Reader;
use crate::command::Metadata;
use crate::committed::Committed;
use crate::error::{Result, StoreError};
use crate::frame::Record;
use crate::walk::Walk;

/// A committed transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// Its ID.
    pub tid: Tid,
    /// Its metadata. The status is `p` up to the last pack's tid.
    pub metadata: Metadata,
    /// Its size on disk, without blobs.
    pub size: u64,
    /// Whether it is neither packed nor in a hole.
    pub undoable: bool,
    /// Why its metadata cannot be read. `metadata` then only says that it is lost.
    pub damage: Option<String>,
}

/// The records of one transaction, in the order in which they were stored. The iteration continues
/// after [`StoreError::Unreadable`](crate::StoreError::Unreadable).
pub struct Records {
    walk: Walk,
    started: bool,
}

impl Records {
    /// Frees what was read ahead. The next record reads it again.
    pub fn release_buffer(&mut self) {
        self.walk.release_buffer();
    }
}

impl Iterator for Records {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        if !std::mem::replace(&mut self.started, true)
            && let Err(error) = self.walk.next_transaction()
        {
            return Some(Err(error));
        }
        next_record(&mut self.walk).transpose()
    }
}

fn next_record(walk: &mut Walk) -> Result<Option<Record>> {
    let record = walk.next_record().and_then(|framed| {
        let intact = framed.map(|framed| framed.damage.map_or(Ok(framed.value), Err));
        intact.transpose()
    });
    walk.shared.checked(record)
}

/// What a [`Scan`] returns.
pub enum Scanned {
    /// The next transaction.
    Transaction(Transaction),
    /// A record of the transaction before it.
    Record(Record),
}

/// A range of transactions, in order. It continues after damage, like [`Records`].
pub struct Scan {
    walk: Walk,
    with_records: bool,
}

impl Iterator for Scan {
    type Item = Result<Scanned>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(record) = next_record(&mut self.walk).transpose() {
            return Some(record.map(Scanned::Record));
        }
        let transaction = self.next_transaction().transpose()?;
        Some(transaction.map(Scanned::Transaction))
    }
}

impl Scan {
    /// Frees what was read ahead. The next item reads it again.
    pub fn release_buffer(&mut self) {
        self.walk.release_buffer();
    }

    fn next_transaction(&mut self) -> Result<Option<Transaction>> {
        let Some((header, extent)) = self.walk.next_transaction()? else {
            return Ok(None);
        };
        if !self.with_records {
            self.walk.skip_records();
        }
        let shared = &self.walk.shared;
        let tid = header.value.tid;
        let damage = header.damage.inspect(|error| shared.report(error));
        let stored = header.value.metadata;
        let view = shared.view.read();
        let is_packed = tid <= view.summary.pack.tid;
        let status = if is_packed { b'p' } else { stored.status };
        // Copied, so that the caller does not keep the read buffer alive.
        let metadata = Metadata {
            status,
            user: stored.user.to_vec().into(),
            description: stored.description.to_vec().into(),
            extension: stored.extension.to_vec().into(),
        };
        Ok(Some(Transaction {
            tid,
            metadata,
            size: extent.len,
            undoable: status != b'p' && view.holes.containing(tid).is_none() && damage.is_none(),
            damage: damage.map(|error| error.to_string()),
        }))
    }
}

impl Reader {
    /// Streams the committed transactions in a range, each followed by its records if `with_records`.
    pub fn scan(&self, tids: RangeInclusive<Tid>, with_records: bool) -> Scan {
        let (first, last) = tids.into_inner();
        let walk = Walk::new(self.shared(), first..=last.min(self.last_tid()));
        Scan { walk, with_records }
    }

    /// The transaction with this ID.
    pub fn transaction(&self, tid: Tid) -> Result<Option<Transaction>> {
        self.scan(tid..=tid, false).next_transaction()
    }

    /// The least transaction from `tid` on.
    pub fn transaction_from(&self, tid: Tid) -> Result<Option<Transaction>> {
        self.scan(tid..=Tid::MAX, false).next_transaction()
    }

    /// The greatest transaction up to `tid`.
    pub fn transaction_until(&self, mut tid: Tid) -> Result<Option<Transaction>> {
        while let Some(found) = self.shared().transaction_until(tid.min(self.last_tid()))? {
            if let Some(transaction) = self.transaction(found)? {
                return Ok(Some(transaction));
            }
            tid = found.previous();
        }
        Ok(None)
    }

    /// Streams a transaction's records.
    pub fn records(&self, transaction: &Transaction) -> Records {
        let tid = transaction.tid;
        Records {
            walk: Walk::new(self.shared(), tid..=tid),
            started: false,
        }
    }

    /// The objects that changed after transaction `tid`. `None` if there are too many transactions,
    /// if `admit` refuses the number of their records, if one is too large to read, if `tid` is not in
    /// this history, or if a pack may have removed some of the changes.
    pub fn changed_since(
        &self,
        tid: Tid,
        as_of: Tid,
        max_transactions: usize,
        mut admit: impl FnMut(usize) -> bool,
    ) -> Result<Option<Vec<Oid>>> {
        let as_of = as_of.min(self.last_tid());
        if tid == as_of {
            return Ok(Some(Vec::new()));
        }
        let mut was_asked = false;
        let listed = self.try_changed_since(tid, as_of, max_transactions, |records| {
            was_asked = true;
            admit(records)
        });
        if was_asked {
            return Ok(listed);
        }
        self.read_changes(tid, as_of, max_transactions, admit)
    }

    /// [`Reader::changed_since`] for changes in memory; otherwise `None`. Never waits for the disk.
    pub fn try_changed_since(
        &self,
        tid: Tid,
        as_of: Tid,
        max_transactions: usize,
        admit: impl FnOnce(usize) -> bool,
    ) -> Option<Vec<Oid>> {
        let changes = self.shared().recent.lock().between(tid, as_of)?;
        // The start of the history is not one of its transactions.
        let is_listed = tid > Tid::ZERO
            && tid >= self.info().packed
            && changes.len() <= max_transactions
            && admit(changes.iter().map(|oids| oids.len()).sum());
        is_listed.then(|| union(changes.iter()))
    }

    /// Reads the objects of each transaction after `tid`, and keeps them for the next client.
    fn read_changes(
        &self,
        tid: Tid,
        as_of: Tid,
        max_transactions: usize,
        admit: impl FnOnce(usize) -> bool,
    ) -> Result<Option<Vec<Oid>>> {
        let shared = self.shared();
        let view = shared.view.read();
        let (generation, is_published) = (view.generation, as_of <= view.summary.last);
        drop(view);
        let found = shared.transactions(tid..=as_of, max_transactions.saturating_add(2))?;
        let later = found.range(tid.next()..);
        let records: u64 = later.clone().map(|(_, extent)| extent.records).sum();
        if !is_published
            || !found.contains_key(&tid)
            || later.count() > max_transactions
            || !usize::try_from(records).is_ok_and(admit)
        {
            return Ok(None);
        }
        drop(found);
        let mut walk = Walk::new(shared, tid.next()..=as_of);
        let mut commits = Vec::new();
        while let Some((header, _)) = walk.next_transaction()? {
            let mut oids = Vec::new();
            while let Some(record) = walk.next_record().transpose() {
                if matches!(record, Err(StoreError::TooLarge { .. })) {
                    return Ok(None);
                }
                oids.push(record?.value.oid);
            }
            let (tid, oids) = (header.value.tid, oids.into());
            commits.push(Committed { tid, oids });
        }
        // A pack may have removed some of the records, and a resync may have replaced the history.
        if tid < self.info().packed {
            return Ok(None);
        }
        let mut recent = shared.recent.lock();
        if shared.view.read().generation == generation {
            let mut previous = tid;
            for commit in &commits {
                recent.add(previous, commit.clone());
                previous = commit.tid;
            }
        }
        drop(recent);
        Ok(Some(union(commits.iter().map(|commit| &commit.oids))))
    }
}

fn union<'a>(changes: impl Iterator<Item = &'a Arc<[Oid]>>) -> Vec<Oid> {
    let mut oids: Vec<_> = changes.flat_map(|oids| oids.iter().copied()).collect();
    oids.sort_unstable();
    oids.dedup();
    oids
}
