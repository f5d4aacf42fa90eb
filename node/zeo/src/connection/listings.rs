//! Calls that list transactions: an object's history, and the undo log.

use std::ops::Range;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use standby_interface::Limit;
use standby_zeo_protocol::{Tid, Value, extension};
use standby_zeo_store::{Metadata, Transaction};
use tokio_util::sync::CancellationToken;

use super::arguments::Arguments;
use super::output::{Meter, Metered};
use super::{Answer, Connection, Outcome, Reply};
use crate::errors::{Failure, missing_object, value_error};
use crate::limits::SHORT_HISTORY_MAX;
use crate::pools::Share;
use crate::shared::Shared;

/// The approximate size of an entry without its metadata.
const ENTRY_BYTES: usize = 256;

/// A reply of bounded size.
struct Listing {
    entries: Vec<Value>,
    bytes_left: usize,
}

impl Listing {
    fn new(shared: &Shared) -> Self {
        Self {
            entries: Vec::new(),
            bytes_left: shared.memory.listing_bytes_max(),
        }
    }

    fn push(&mut self, entry: Value, metadata: &Metadata, meter: &mut Meter) -> Metered {
        let bytes = ENTRY_BYTES
            + metadata.user.len()
            + metadata.description.len()
            + metadata.extension.len();
        // An extension with many small values is far larger once it is decoded.
        let bytes = bytes.max(entry.weight() / 2);
        let left = self.bytes_left.checked_sub(bytes);
        self.bytes_left = left.ok_or_else(|| too_large(self.entries.len()))?;
        // As a value, an entry is larger than its encoding.
        meter.add(bytes + ENTRY_BYTES)?;
        self.entries.push(entry);
        Ok(())
    }
}

fn too_large(fits: usize) -> Failure {
    Limit::ResponseSize.record(None);
    value_error(format!(
        "the reply is too large: ask for at most {fits} entries"
    ))
    .into()
}

impl Connection {
    pub(super) fn history(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let oid = args
            .oid(0)
            .map_err(|_| missing_object(args.value(0).clone()))?;
        let size = args.number(1, 1);
        let seen = self.seen;
        let shared = Arc::clone(&self.shared);
        self.link.reply_with(args.id(), move |meter| {
            let reader = &shared.reader;
            let mut listing = Listing::new(&shared);
            reader
                .revision(oid, seen)?
                .ok_or_else(|| missing_object(oid))?;
            let size = usize::try_from(size.clone()?)
                .unwrap_or(0)
                .min(listing.bytes_left / ENTRY_BYTES + 1);
            if size > SHORT_HISTORY_MAX {
                meter.add_scan()?;
            }
            for revision in reader.history(oid, seen, size)?.into_iter().take(size) {
                // A pack may remove it meanwhile.
                let Some(transaction) = reader.transaction(revision.tid)? else {
                    break;
                };
                let own = [("tid", revision.tid.into()), ("size", revision.size.into())];
                let metadata = &transaction.metadata;
                let entry =
                    extension::history_entry(fields(&transaction, own), &metadata.extension);
                listing.push(entry, metadata, meter)?;
            }
            Ok(Value::List(listing.entries))
        });
        Ok(None)
    }

    /// Searches in the background, because a filter may have to read the whole history.
    pub(super) fn undo_log(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let first = args.number(0, 0)?;
        let last = args.number(1, -20)?;
        // A negative `last` is a count.
        let range = first..if last < 0 {
            first.saturating_sub(last)
        } else {
            last
        };
        let id = args.id().clone();
        let filter = args.value(2).clone();
        let seen = self.seen;
        let shared = Arc::clone(&self.shared);
        let abandoned = CancellationToken::new();
        self.in_background(async move {
            let _guard = abandoned.clone().drop_guard();
            let owned = Arc::clone(&shared);
            let found = shared.scan(move |_| search(&owned, seen, &range, &filter, &abandoned));
            let found = found.await;
            Box::new(move |connection: &mut Self| match found {
                Ok(found) => {
                    let entries = move |meter: &mut Meter| undo_entries(&shared, &found, meter);
                    connection.link.reply_with(&id, entries);
                    Ok(())
                }
                Err(failure) => connection.answer(&id, Err(failure)),
            }) as Answer
        });
        Ok(None)
    }
}

/// The tid that an ID from the undo log stands for.
pub(super) fn undo_id_to_tid(id: &[u8]) -> Option<Tid> {
    Tid::from_slice(&STANDARD.decode(id.trim_ascii()).ok()?)
}

/// The transactions of an undo log.
struct Found {
    tids: Vec<Tid>,
    /// The reservation for `tids`.
    _memory: Share,
}

fn search(
    shared: &Shared,
    mut until: Tid,
    range: &Range<i64>,
    filter: &Value,
    abandoned: &CancellationToken,
) -> Outcome<Found> {
    let mut tids: Vec<Tid> = Vec::new();
    let mut memory = Share::default();
    let mut matched = 0;
    let entries_max = shared.memory.listing_bytes_max() / ENTRY_BYTES;
    while matched < range.end && until > Tid::ZERO && !abandoned.is_cancelled() {
        let found = shared.reader.transaction_until(until)?;
        let Some(transaction) = found.filter(|found| found.metadata.status != b'p') else {
            break;
        };
        until = transaction.tid.previous();
        if !transaction.undoable
            || transaction.metadata.status != b' '
            || (filter.is_true() && !extension::matches(filter, &undo_entry(&transaction)))
        {
            continue;
        }
        if matched >= range.start {
            let pool = &shared.memory.cursors;
            if !pool.try_grow(&mut memory, 2 * size_of_val(&tids[..])) {
                return Err(too_large(tids.len()));
            }
            tids.push(transaction.tid);
        }
        matched += 1;
        // One entry too many is enough for the listing to fail and say how many entries fit.
        if tids.len() > entries_max {
            break;
        }
    }
    Ok(Found {
        tids,
        _memory: memory,
    })
}

fn undo_entries(shared: &Shared, found: &Found, meter: &mut Meter) -> Metered<Value> {
    meter.add_scan()?;
    let mut listing = Listing::new(shared);
    for &tid in &found.tids {
        // A pack may remove it meanwhile.
        if let Some(transaction) = shared.reader.transaction(tid)? {
            listing.push(undo_entry(&transaction), &transaction.metadata, meter)?;
        }
    }
    Ok(Value::List(listing.entries))
}

fn undo_entry(transaction: &Transaction) -> Value {
    let id = Bytes::from(STANDARD.encode(transaction.tid.to_bytes()));
    let own = [("id", id.into()), ("size", transaction.size.into())];
    extension::undo_entry(fields(transaction, own), &transaction.metadata.extension)
}

fn fields(transaction: &Transaction, own: [(&'static str, Value); 2]) -> Vec<(Value, Value)> {
    let common = [
        ("time", transaction.tid.to_unix().into()),
        ("user_name", transaction.metadata.user.clone().into()),
        (
            "description",
            transaction.metadata.description.clone().into(),
        ),
    ];
    (common.into_iter().chain(own))
        .map(|(name, value)| (name.into(), value))
        .collect()
}
