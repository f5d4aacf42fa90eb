//! Iterators over transactions and their records.
//!
//! Damage raises an error. An export passes an extra argument, and then gets an item whose extra
//! last field says what is wrong. It also asks for an iterator of batches, which returns
//! transactions and their records in one sequence, as many at a time as the output has room for.
//!
//! An export asks for many batches at once, and cannot know their sizes. So the first call of such a
//! *round* says how many bytes it may have, and once those are sent, the other calls get empty batches.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use standby_interface::Limit;
use standby_zeo_protocol::{Exception, Oid, Tid, Value, extension};
use standby_zeo_store::{Part, Reader, Record, Scan, Scanned, StoreError, Transaction};

use super::arguments::Arguments;
use super::draft::metadata_bytes;
use super::{Connection, NONE, Outcome, Reply};
use crate::errors::{Failure, key_error, storage_error, value_error};
use crate::limits::{
    ITERATOR_BYTES, ITERATOR_READ_AHEAD_BYTES, ITERATORS_MAX, MESSAGE_OVERHEAD_BYTES,
    UNRESERVED_BYTES,
};
use crate::pools::Share;
use crate::shared::Shared;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// It has the transaction returned last, whose records the client may ask for.
    Transactions(Option<Tid>),
    /// With `names_damage`, a damaged record becomes an item that describes the damage.
    Records {
        names_damage: bool,
    },
    Batches,
}

struct Cursor {
    kind: Kind,
    /// `None` once everything has been read.
    unread: Option<Scan>,
    ahead: VecDeque<Item>,
    /// The reservation for `ahead`.
    memory: Share,
    /// The bytes that are left of the current round of batches.
    round_bytes: usize,
}

enum Item {
    Transaction(Box<Transaction>),
    Record(Value),
    /// A record of this size that is read again when it is sent.
    Large(Oid, Tid, usize),
    /// The same for a transaction with metadata of this size.
    LargeTransaction(Tid, usize),
}

/// A connection's open iterators. All kinds share one sequence of IDs.
#[derive(Default)]
pub(super) struct Iterators {
    transactions: BTreeMap<i64, Cursor>,
    /// The iterators of records and of batches.
    records: BTreeMap<i64, Cursor>,
    next_id: i64,
    memory: Share,
}

impl Iterators {
    /// The iterator does not see commits after `seen`.
    pub(super) fn start(
        &mut self,
        args: Arguments<'_>,
        seen: Tid,
        shared: &Shared,
    ) -> Outcome<Reply> {
        let first = args.optional(0, Arguments::tid)?.unwrap_or(Tid::ZERO);
        let last = args.optional(1, Arguments::tid)?.unwrap_or(Tid::MAX);
        let id = self.new_id(shared)?;
        let (cursors, kind) = if args.value(2).is_true() {
            (&mut self.records, Kind::Batches)
        } else {
            (&mut self.transactions, Kind::Transactions(None))
        };
        let scan = shared
            .reader
            .scan(first..=last.min(seen), kind == Kind::Batches);
        cursors.insert(id, Cursor::new(kind, scan));
        Ok(Some(id.into()))
    }

    pub(super) fn start_records(&mut self, args: Arguments<'_>, shared: &Shared) -> Outcome<Reply> {
        let parent = iterator_id(args)?;
        let tid = args.tid(1)?;
        let cursor = self
            .transactions
            .get(&parent)
            .ok_or_else(|| key_error(parent))?;
        if cursor.kind != Kind::Transactions(Some(tid)) {
            return Err(value_error(format!("the iterator is not at transaction {tid}")).into());
        }
        let names_damage = args.value(2).is_true();
        let scan = shared.reader.scan(tid..=tid, true);
        let cursor = Cursor::new(Kind::Records { names_damage }, scan);
        let id = self.new_id(shared)?;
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
    fn new_id(&mut self, shared: &Shared) -> Outcome<i64> {
        let open = self.transactions.len() + self.records.len();
        let pool = &shared.memory.cursors;
        let full = open >= ITERATORS_MAX || !pool.try_grow(&mut self.memory, open * ITERATOR_BYTES);
        if full && self.records.pop_first().is_none() {
            Limit::ResponseMemory.record(None);
            let problem = format!("this connection may have at most {open} open iterators");
            return Err(storage_error(problem).into());
        }
        self.next_id += 1;
        Ok(self.next_id - 1)
    }
}

impl Connection {
    pub(super) async fn next_transaction(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let id = iterator_id(args)?;
        let cursor = self.iterators.transactions.remove(&id);
        let mut cursor = self.fill(cursor.ok_or_else(|| key_error(id))?).await?;
        // An export passes an extra argument, to get the stored pickle in either encoding.
        let is_raw = args.value(1).is_true();
        let (tid, reply) = match cursor.pop() {
            Some(Item::Transaction(transaction)) => {
                if let Some(damage) = &transaction.damage
                    && !args.value(2).is_true()
                {
                    return Err(storage_error(damage).into());
                }
                (
                    transaction.tid,
                    Some(transaction_item(*transaction, is_raw)),
                )
            }
            Some(Item::LargeTransaction(tid, size)) => {
                let item = move |transaction| transaction_item(transaction, is_raw);
                self.send_large_transaction(args.id(), (tid, size), item);
                (tid, None)
            }
            _ => return Ok(NONE),
        };
        cursor.kind = Kind::Transactions(Some(tid));
        self.iterators.transactions.insert(id, cursor);
        Ok(reply)
    }

    fn send_large_transaction(
        &mut self,
        id: &Value,
        (tid, size): (Tid, usize),
        to_reply: impl Fn(Transaction) -> Value + Send + Sync + 'static,
    ) {
        let reader = self.shared.reader.clone();
        self.link.reply_with_record(id, size, move |meter| {
            meter.add(size)?;
            let transaction = reader.transaction(tid)?.ok_or_else(|| packed(tid))?;
            match &transaction.damage {
                Some(damage) => Err(storage_error(damage).into()),
                None => Ok(to_reply(transaction)),
            }
        });
    }

    pub(super) async fn next_record(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let id = iterator_id(args)?;
        let cursor = self.iterators.records.remove(&id);
        let mut cursor = cursor.ok_or_else(|| key_error(id))?;
        let is_batch = cursor.kind == Kind::Batches;
        if is_batch {
            let given = args
                .value(1)
                .as_int()
                .and_then(|bytes| bytes.try_into().ok());
            cursor.round_bytes = given.unwrap_or(cursor.round_bytes);
            if cursor.round_bytes == 0 && cursor.ahead.is_empty() {
                self.iterators.records.insert(id, cursor);
                return Ok(Some(Value::List(Vec::new())));
            }
        }
        let mut cursor = self.fill(cursor).await?;
        let reply = match cursor.pop() {
            None => return Ok(NONE),
            Some(Item::Large(oid, tid, size)) => {
                let reader = self.shared.reader.clone();
                self.link.reply_with_record(args.id(), size, move |meter| {
                    meter.add_record(&reader, oid, tid)?;
                    let record = reader.record(oid, tid)?.ok_or_else(|| packed(tid))?;
                    let item = record_item(record, &reader)?;
                    Ok(if is_batch {
                        Value::List(vec![item])
                    } else {
                        item
                    })
                });
                None
            }
            Some(Item::LargeTransaction(tid, size)) => {
                let batch = |transaction| Value::List(vec![transaction_item(transaction, true)]);
                self.send_large_transaction(args.id(), (tid, size), batch);
                None
            }
            Some(Item::Record(item)) if !is_batch => Some(item),
            Some(first) => Some(cursor.batch(first)),
        };
        self.iterators.records.insert(id, cursor);
        Ok(reply)
    }

    /// Reads the next items, unless some are left.
    async fn fill(&mut self, mut cursor: Cursor) -> Outcome<Cursor> {
        if !cursor.ahead.is_empty() || cursor.unread.is_none() {
            return Ok(cursor);
        }
        let read = {
            let turn = self.link.turn().await?;
            let wanted_bytes = self.read_ahead_bytes(&mut cursor);
            let reader = self.shared.reader.clone();
            turn.spawn_blocking(move || cursor.read(wanted_bytes, &reader))
        };
        read.await
            .map_err(|panic| Failure::Closed(panic.to_string()))?
    }

    /// Reserves memory for the next items of `cursor`. The smallest amount yields a single item.
    fn read_ahead_bytes(&mut self, cursor: &mut Cursor) -> usize {
        let pool = &self.shared.memory.cursors;
        match cursor.kind {
            Kind::Batches => self.link.output.room(),
            // Many iterators are used for one transaction only, and are then abandoned.
            // Those that read ahead keep that memory, so a connection may have only two.
            Kind::Transactions(at) if at.is_none() || self.iterators.transactions.len() > 1 => 1,
            _ if pool.try_grow(&mut cursor.memory, ITERATOR_READ_AHEAD_BYTES) => {
                ITERATOR_READ_AHEAD_BYTES
            }
            _ => 1,
        }
    }
}

impl Cursor {
    fn new(kind: Kind, scan: Scan) -> Self {
        Self {
            kind,
            unread: Some(scan),
            ahead: VecDeque::new(),
            memory: Share::default(),
            round_bytes: usize::MAX,
        }
    }

    fn pop(&mut self) -> Option<Item> {
        let item = self.ahead.pop_front();
        if self.ahead.is_empty() {
            self.ahead = VecDeque::new();
            self.memory = Share::default();
        }
        item
    }

    /// Takes `first` and all that was read ahead, except for a large item, which can only be last.
    fn batch(&mut self, first: Item) -> Value {
        let mut batch = Vec::new();
        for item in std::iter::once(first).chain(std::mem::take(&mut self.ahead)) {
            match item {
                Item::Transaction(transaction) => batch.push(transaction_item(*transaction, true)),
                Item::Record(item) => batch.push(item),
                Item::Large(..) | Item::LargeTransaction(..) => self.ahead.push_back(item),
            }
        }
        Value::List(batch)
    }

    /// Reads items until they take `wanted` bytes.
    fn read(mut self, wanted: usize, reader: &Reader) -> Outcome<Self> {
        let mut bytes = 0;
        while bytes < wanted {
            let room = match self.kind {
                Kind::Batches => UNRESERVED_BYTES.max(wanted - bytes),
                _ => UNRESERVED_BYTES,
            };
            let item = match self.unread.as_mut().and_then(Iterator::next) {
                Some(Ok(Scanned::Transaction(_))) if matches!(self.kind, Kind::Records { .. }) => {
                    continue;
                }
                Some(Ok(Scanned::Transaction(transaction))) => {
                    let size = metadata_bytes(&transaction.metadata);
                    bytes += size;
                    if size > room {
                        let large = Item::LargeTransaction(transaction.tid, size);
                        self.ahead.push_back(large);
                        break;
                    }
                    Item::Transaction(Box::new(transaction))
                }
                Some(Ok(Scanned::Record(mut record))) => {
                    let size = record.data.as_ref().map_or(0, Bytes::len);
                    bytes += size;
                    if size > room {
                        self.ahead
                            .push_back(Item::Large(record.oid, record.tid, size));
                        break;
                    }
                    // A copy does not keep the read buffer alive.
                    record.data = record.data.as_deref().map(Bytes::copy_from_slice);
                    Item::Record(record_item(record, reader)?)
                }
                Some(Err(
                    error @ StoreError::Unreadable {
                        part: Part { tid, oid },
                        ..
                    },
                )) if matches!(
                    self.kind,
                    Kind::Batches | Kind::Records { names_damage: true }
                ) =>
                {
                    let damage = error.to_string().into();
                    let fields = vec![oid.into(), tid.into(), Value::None, Value::None, damage];
                    Item::Record(Value::Tuple(fields))
                }
                Some(Err(error)) => return Err(error.into()),
                None => {
                    self.unread = None;
                    break;
                }
            };
            bytes += 2 * MESSAGE_OVERHEAD_BYTES;
            self.ahead.push_back(item);
        }
        self.round_bytes = self.round_bytes.saturating_sub(bytes);
        self.unread.iter_mut().for_each(Scan::release_buffer);
        Ok(self)
    }
}

fn packed(tid: Tid) -> Exception {
    storage_error(format!("{tid} was packed during the iteration"))
}

fn transaction_item(transaction: Transaction, raw_extension: bool) -> Value {
    let metadata = transaction.metadata;
    let extension = if raw_extension {
        metadata.extension.into()
    } else {
        Value::Dict(extension::items(&metadata.extension))
    };
    let mut item = vec![
        transaction.tid.into(),
        char::from(metadata.status).to_string().into(),
        metadata.user.into(),
        metadata.description.into(),
        extension,
    ];
    item.extend(transaction.damage.map(Value::from));
    Value::Tuple(item)
}

fn record_item(record: Record, reader: &Reader) -> Result<Value, StoreError> {
    let Record {
        oid,
        tid,
        data,
        data_txn,
        ..
    } = record;
    // `FileStorage` refuses to restore a record that names a transaction which a pack has removed.
    let data_txn = match data_txn {
        Some(source) if reader.keeps(oid, source)? => Some(source),
        _ => None,
    };
    let fields = vec![oid.into(), tid.into(), data.into(), data_txn.into()];
    Ok(Value::Tuple(fields))
}

fn iterator_id(args: Arguments<'_>) -> Outcome<i64> {
    Ok(args.get(0, "an iterator ID", Value::as_int)?)
}
