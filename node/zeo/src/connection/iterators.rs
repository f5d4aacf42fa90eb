//! Iterators over transactions and their records.
//!
//! Damage raises an error. An export passes an extra argument, and then gets an item whose extra
//! last field says what is wrong.

use std::collections::{BTreeMap, VecDeque};

use standby_zeo_protocol::{Tid, Value, extension};
use standby_zeo_store::{Part, Reader, Record, Records, StoreError, Transaction};

use super::arguments::Arguments;
use super::{Connection, NONE, Outcome, Reply};
use crate::errors::{key_error, storage_error, value_error};
use crate::limits::{BATCH_ITEMS, ITERATOR_READ_AHEAD_BYTES, ITERATORS_MAX};

struct TransactionCursor {
    next: Tid,
    stop: Tid,
    /// The transaction returned last, whose records the client may ask for.
    current: Option<Transaction>,
}

struct RecordCursor {
    /// `None` once every record has been read.
    unread: Option<Records>,
    ahead: VecDeque<Value>,
    names_damage: bool,
}

/// A connection's open iterators. Both kinds share one sequence of IDs.
#[derive(Default)]
pub(super) struct Iterators {
    transactions: BTreeMap<i64, TransactionCursor>,
    records: BTreeMap<i64, RecordCursor>,
    next_id: i64,
}

impl Iterators {
    /// The iterator does not see commits after `seen`.
    pub(super) fn start(&mut self, args: Arguments<'_>, seen: Tid) -> Outcome<Reply> {
        let cursor = TransactionCursor {
            next: args.optional(0, Arguments::tid)?.unwrap_or(Tid::ZERO),
            stop: args
                .optional(1, Arguments::tid)?
                .unwrap_or(Tid::MAX)
                .min(seen),
            current: None,
        };
        let id = self.new_id()?;
        self.transactions.insert(id, cursor);
        Ok(Some(id.into()))
    }

    pub(super) fn start_records(&mut self, args: Arguments<'_>, reader: &Reader) -> Outcome<Reply> {
        let (parent, tid) = (iterator_id(args)?, args.tid(1)?);
        let cursor = self
            .transactions
            .get(&parent)
            .ok_or_else(|| key_error(parent))?;
        let transaction = cursor.current.as_ref().filter(|current| current.tid == tid);
        let transaction = transaction
            .ok_or_else(|| value_error(format!("the iterator is not at transaction {tid}")))?;
        let cursor = RecordCursor {
            unread: Some(reader.records(transaction)),
            ahead: VecDeque::new(),
            names_damage: args.value(2).is_true(),
        };
        let id = self.new_id()?;
        self.records.insert(id, cursor);
        Ok(Some(id.into()))
    }

    pub(super) fn close(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        for id in args
            .get(0, "a list", Value::as_slice)?
            .iter()
            .filter_map(Value::as_int)
        {
            self.transactions.remove(&id);
            self.records.remove(&id);
        }
        Ok(NONE)
    }

    /// Clients close abandoned iterators only when they commit, so a long scan that skips records
    /// accumulates them. The oldest one makes way.
    fn new_id(&mut self) -> Outcome<i64> {
        let full = self.transactions.len() + self.records.len() >= ITERATORS_MAX;
        if full && self.records.pop_first().is_none() {
            let problem = format!("a connection may have at most {ITERATORS_MAX} open iterators");
            return Err(storage_error(problem).into());
        }
        self.next_id += 1;
        Ok(self.next_id - 1)
    }
}

impl Connection {
    pub(super) async fn next_transaction(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let id = iterator_id(args)?;
        let mut cursor = self
            .iterators
            .transactions
            .remove(&id)
            .ok_or_else(|| key_error(id))?;
        let from = cursor.next;
        let found = self
            .shared
            .read(move |reader| Ok(reader.transaction_from(from)?))
            .await?;
        let Some(transaction) = found.filter(|found| found.tid <= cursor.stop) else {
            return Ok(NONE);
        };
        if let Some(damage) = &transaction.damage
            && !args.value(2).is_true()
        {
            return Err(storage_error(damage).into());
        }
        let metadata = &transaction.metadata;
        // An export passes an extra argument, to get the stored pickle in either encoding.
        let extension = if args.value(1).is_true() {
            metadata.extension.clone().into()
        } else {
            Value::Dict(extension::items(&metadata.extension))
        };
        let mut item = vec![
            transaction.tid.into(),
            char::from(metadata.status).to_string().into(),
            metadata.user.clone().into(),
            metadata.description.clone().into(),
            extension,
        ];
        item.extend(transaction.damage.clone().map(Value::from));
        cursor.next = transaction.tid.next();
        cursor.current = Some(transaction);
        self.iterators.transactions.insert(id, cursor);
        Ok(Some(Value::Tuple(item)))
    }

    pub(super) async fn next_record(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let id = iterator_id(args)?;
        let mut cursor = self
            .iterators
            .records
            .remove(&id)
            .ok_or_else(|| key_error(id))?;
        if cursor.ahead.is_empty() && cursor.unread.is_some() {
            cursor = self.shared.read(move |_| cursor.read_ahead()).await?;
        }
        let Some(item) = cursor.ahead.pop_front() else {
            return Ok(NONE);
        };
        self.iterators.records.insert(id, cursor);
        Ok(Some(item))
    }
}

impl RecordCursor {
    fn read_ahead(mut self) -> Outcome<Self> {
        let mut bytes = 0;
        while bytes < ITERATOR_READ_AHEAD_BYTES && self.ahead.len() < BATCH_ITEMS {
            let item = match self.unread.as_mut().and_then(Iterator::next) {
                Some(Ok(Record {
                    oid,
                    tid,
                    data,
                    data_txn,
                    ..
                })) => {
                    bytes += data.as_ref().map_or(0, bytes::Bytes::len);
                    vec![oid.into(), tid.into(), data.into(), data_txn.into()]
                }
                Some(Err(
                    error @ StoreError::Unreadable {
                        part: Part { tid, oid },
                        ..
                    },
                )) if self.names_damage => {
                    let damage = error.to_string().into();
                    vec![oid.into(), tid.into(), Value::None, Value::None, damage]
                }
                Some(Err(error)) => return Err(error.into()),
                None => {
                    self.unread = None;
                    break;
                }
            };
            self.ahead.push_back(Value::Tuple(item));
        }
        Ok(self)
    }
}

fn iterator_id(args: Arguments<'_>) -> Outcome<i64> {
    Ok(args.get(0, "an iterator ID", Value::as_int)?)
}
