//! Reads a server's transactions and records in few round trips.
//!
//! ZEO's iterators return one item per call, and opening a transaction's records needs its ID. So
//! one iterator runs a batch ahead to learn the IDs, a second follows to open the records, and
//! records are requested speculatively, because their number is unknown. A Standby node has an
//! iterator of batches instead, which is read like the records of a single transaction. It also ends a
//! round trip at a given size. With other servers, that size can only be judged by earlier replies.

use std::collections::VecDeque;

use bytes::Bytes;
use standby_core::texts::zeo::STORAGE_ERROR;
use standby_zeo_protocol::datafs::{Record, Transaction};
use standby_zeo_protocol::{Exception, Oid, Tid, Value, extension};

use crate::client::{Pending, parse};
use crate::limits::{EXPORT_BYTES, EXPORT_RECORDS, EXPORT_TRANSACTIONS};
use crate::remote::Remote;
use crate::{Client, ClientError, TransferError};

/// A transaction, or a record of the transaction before it.
pub enum Item {
    /// The metadata of a transaction.
    Transaction(Transaction),
    /// A revision or a deletion.
    Record(Record),
}

impl Item {
    /// The memory that it takes.
    pub(crate) fn size(&self) -> usize {
        let content = match self {
            Self::Transaction(found) => {
                found.user.len() + found.description.len() + found.extension.len()
            }
            Self::Record(record) => record.data.as_ref().map_or(0, Bytes::len),
        };
        size_of::<Self>() + content
    }
}

/// A record, or the metadata of a transaction, that the server cannot read.
pub(crate) struct Damage {
    pub tid: Tid,
    pub oid: Option<Oid>,
    /// The server's description.
    pub message: String,
}

impl Damage {
    /// The error that the other iterators raise for it.
    fn to_error(&self) -> ClientError {
        let arguments = Value::Tuple(vec![self.message.clone().into()]);
        ClientError::Server(Exception::new(STORAGE_ERROR, arguments))
    }
}

/// An item, the damage that takes its place, or a substitute with the damage that it stands for.
type Parsed = (Option<Item>, Option<Damage>);

/// A transaction of the current batch.
struct Open {
    /// The header and records that were received but not yet returned.
    items: VecDeque<Item>,
    /// The record iterator, until it is exhausted.
    iterator: Option<Value>,
    received: usize,
}

/// A cursor over a range of transactions.
pub struct History {
    /// The iterator that runs ahead, until it is exhausted.
    leader: Option<Value>,
    follower: Value,
    /// The server can return extensions as they are stored. The stock server cannot.
    raw_extensions: bool,
    /// Whether the replies of `iterator_record_next` are batches.
    has_batches: bool,
    batch: VecDeque<Open>,
    buffered_bytes: usize,
    /// The size of the largest recent reply.
    reply_bytes: usize,
    /// What was passed over since [`History::take_damage`]; `None` if damage is an error.
    damage: Option<Vec<Damage>>,
}

impl History {
    /// Starts at `first` and ends with `last`.
    pub async fn open(client: &mut Client, first: Tid, last: Tid) -> Result<Self, ClientError> {
        let remote = Remote::describe(client).await?;
        let mut history = Self {
            leader: None,
            follower: Value::None,
            raw_extensions: remote.is_extended(),
            has_batches: remote.has_batches,
            batch: VecDeque::new(),
            buffered_bytes: 0,
            reply_bytes: EXPORT_BYTES,
            damage: None,
        };
        if remote.has_batches {
            history.batch.push_back(Open {
                items: VecDeque::new(),
                iterator: Some(client.call("iterator_start", (first, last, true)).await?),
                received: 0,
            });
        } else {
            history.leader = Some(client.call("iterator_start", (first, last)).await?);
            history.follower = client.call("iterator_start", (first, last)).await?;
        }
        Ok(history)
    }

    /// Omits damaged records and takes substitutes for damaged metadata, if the server can name them.
    pub fn pass_over_damage(&mut self) {
        self.damage = self.raw_extensions.then(Vec::new);
    }

    /// The damage found since the last call. It may lie ahead of the returned items, but never behind
    /// their transaction.
    pub(crate) fn take_damage(&mut self) -> Vec<Damage> {
        self.damage.as_mut().map_or_default(std::mem::take)
    }

    /// The size of the items that were received, but not returned yet.
    pub const fn buffered_bytes(&self) -> usize {
        self.buffered_bytes
    }

    fn request_transaction(&self, client: &mut Client, iterator: Option<&Value>) -> Pending {
        let iterator = iterator.unwrap_or(&Value::None);
        if self.raw_extensions {
            client.request("iterator_next", (iterator, true, self.damage.is_some()))
        } else {
            client.request("iterator_next", (iterator,))
        }
    }

    /// The next item. No request is outstanding when this returns.
    pub async fn next(&mut self, client: &mut Client) -> Result<Option<Item>, TransferError> {
        loop {
            match self.batch.front_mut() {
                Some(open) if !open.items.is_empty() => {
                    let item = open.items.pop_front();
                    self.buffered_bytes -= item.as_ref().map_or(0, Item::size);
                    return Ok(item);
                }
                Some(open) if open.iterator.is_none() => _ = self.batch.pop_front(),
                Some(_) => self.fetch_records(client).await?,
                None if self.leader.is_none() => return Ok(None),
                None => self.open_batch(client).await?,
            }
        }
    }

    async fn open_batch(&mut self, client: &mut Client) -> Result<(), TransferError> {
        let requests = (0..EXPORT_TRANSACTIONS)
            .map(|_| self.request_transaction(client, self.leader.as_ref()))
            .collect();
        let (headers, exhausted) = collect(client, requests, parse_transaction).await?;
        if exhausted {
            self.leader = None;
        }
        let (headers, damage): (Vec<_>, Vec<_>) = headers.into_iter().unzip();
        let found = damage.into_iter().flatten();
        if let Some(damage) = &mut self.damage {
            damage.extend(found);
        }
        let requests = headers.into_iter().map(|header| {
            let next = self.request_transaction(client, Some(&self.follower));
            let records = if self.damage.is_some() {
                client.request("iterator_record_start", (&self.follower, header.tid, true))
            } else {
                client.request("iterator_record_start", (&self.follower, header.tid))
            };
            (next, records, header)
        });
        for (next, records, header) in requests.collect::<Vec<_>>() {
            if first_tid(&client.reply(next).await?) != Some(header.tid) {
                return Err(TransferError::Packed);
            }
            let iterator = Some(client.reply(records).await?);
            let items = VecDeque::from([Item::Transaction(header)]);
            self.buffered_bytes += items[0].size();
            self.batch.push_back(Open {
                items,
                iterator,
                received: 0,
            });
        }
        Ok(())
    }

    /// One round trip. Each transaction is asked for as many records as it has returned so far, so
    /// at most half of the requests are wasted.
    async fn fetch_records(&mut self, client: &mut Client) -> Result<(), ClientError> {
        let allowed = |bytes: usize| (bytes / self.reply_bytes.max(1)).min(EXPORT_RECORDS);
        // The first transaction is not held back by what is buffered behind it.
        let mut budget = allowed(EXPORT_BYTES).max(2);
        let mut budget_behind = allowed(EXPORT_BYTES.saturating_sub(self.buffered_bytes));
        let mut rounds = Vec::new();
        for open in self.batch.iter_mut().filter(|open| open.iterator.is_some()) {
            let count = open.received.max(2).min(budget);
            if count == 0 {
                break;
            }
            budget_behind = budget_behind.saturating_sub(count);
            budget = budget_behind;
            let requests = (0..count).map(|number| {
                if self.has_batches && number == 0 {
                    client.request("iterator_record_next", (&open.iterator, EXPORT_BYTES))
                } else {
                    client.request("iterator_record_next", (&open.iterator,))
                }
            });
            rounds.push((requests.collect(), open));
        }
        self.reply_bytes /= 4;
        let parse_items: fn(&Value) -> Option<Vec<Parsed>> = if self.has_batches {
            parse_batch
        } else {
            |reply| Some(vec![parse_record(reply)?])
        };
        for (requests, open) in rounds {
            let (replies, exhausted) = collect(client, requests, parse_items).await?;
            if exhausted {
                open.iterator = None;
            }
            open.received += replies.len();
            for reply in replies {
                let mut bytes = 0;
                for (item, damage) in reply {
                    if let Some(damage) = damage {
                        let passed = self.damage.as_mut().ok_or_else(|| damage.to_error())?;
                        passed.push(damage);
                    }
                    bytes += item.as_ref().map_or(0, Item::size);
                    open.items.extend(item);
                }
                self.buffered_bytes += bytes;
                self.reply_bytes = self.reply_bytes.max(bytes);
            }
        }
        Ok(())
    }
}

/// The first transaction after `tid`.
pub async fn transaction_after(
    client: &mut Client,
    tid: Tid,
) -> Result<Option<Transaction>, ClientError> {
    let iterator = client
        .call("iterator_start", (tid.next(), Value::None))
        .await?;
    let request = client.request("iterator_next", (iterator,));
    let (mut found, _) = collect(client, vec![request], parse_transaction).await?;
    Ok(found.pop().map(|(transaction, _damage)| transaction))
}

/// Takes the replies of one iterator, and reports whether it is exhausted.
async fn collect<T>(
    client: &mut Client,
    requests: Vec<Pending>,
    convert: fn(&Value) -> Option<T>,
) -> Result<(Vec<T>, bool), ClientError> {
    let mut items = Vec::new();
    let mut exhausted = false;
    for request in requests {
        match client.reply(request).await {
            // The server forgets an iterator after its last item.
            Ok(_) | Err(ClientError::Server(_)) if exhausted => {}
            Ok(Value::None) => exhausted = true,
            reply => items.push(parse(&reply?, convert)?),
        }
    }
    Ok((items, exhausted))
}

fn first_tid(item: &Value) -> Option<Tid> {
    item.as_slice()?.first()?.as_tid()
}

fn parse_damage(tid: &Value, oid: Option<Oid>, message: &Value) -> Option<Damage> {
    let tid = tid.as_tid()?;
    let message = message.as_str()?.to_owned();
    Some(Damage { tid, oid, message })
}

fn parse_transaction(item: &Value) -> Option<(Transaction, Option<Damage>)> {
    let [tid, status, user, description, extension, rest @ ..] = item.as_slice()? else {
        return None;
    };
    let damage = match rest {
        [] => None,
        [message] => Some(parse_damage(tid, None, message)?),
        _ => return None,
    };
    let transaction = Transaction {
        tid: tid.as_tid()?,
        packed: status.as_str()? == "p",
        user: user.as_bytes()?.clone(),
        description: description.as_bytes()?.clone(),
        extension: extension::to_pickle(extension).ok()?,
    };
    Some((transaction, damage))
}

/// The second field of a record is a tid, and that of a transaction is its status.
fn parse_batch(reply: &Value) -> Option<Vec<Parsed>> {
    let parse_item = |item: &Value| {
        if item.as_slice()?.get(1)?.as_tid().is_some() {
            return parse_record(item);
        }
        let (transaction, damage) = parse_transaction(item)?;
        Some((Some(Item::Transaction(transaction)), damage))
    };
    reply.as_slice()?.iter().map(parse_item).collect()
}

fn parse_record(item: &Value) -> Option<Parsed> {
    if let [oid, tid, _, _, message] = item.as_slice()? {
        return Some((None, Some(parse_damage(tid, Some(oid.as_oid()?), message)?)));
    }
    let [oid, _tid, data, data_txn] = item.as_slice()? else {
        return None;
    };
    let data = if data.is_none() {
        None
    } else {
        Some(data.as_bytes()?.clone())
    };
    let record = Record {
        oid: oid.as_oid()?,
        data,
        data_txn: data_txn.as_tid(),
    };
    Some((Some(Item::Record(record)), None))
}
