//! Calls that list transactions: an object's history, and the undo log.

use std::ops::Range;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use standby_zeo_protocol::{Tid, Value, extension};
use standby_zeo_store::{Metadata, Reader, Transaction};
use tokio_util::sync::CancellationToken;

use super::arguments::Arguments;
use super::{Connection, Outcome, Reply};
use crate::errors::{missing_object, value_error};
use crate::limits::LISTING_BYTES_MAX;

/// The approximate size of an entry without its metadata.
const ENTRY_BYTES: usize = 256;

/// A reply of bounded size.
#[derive(Default)]
struct Listing {
    entries: Vec<Value>,
    bytes: usize,
}

impl Listing {
    fn push(&mut self, entry: Value, metadata: &Metadata) -> Outcome {
        self.bytes += ENTRY_BYTES
            + metadata.user.len()
            + metadata.description.len()
            + metadata.extension.len();
        if self.bytes > LISTING_BYTES_MAX {
            let fits = self.entries.len();
            return Err(value_error(format!(
                "the reply is too large: ask for at most {fits} entries"
            ))
            .into());
        }
        self.entries.push(entry);
        Ok(())
    }
}

impl Connection {
    pub(super) async fn history(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let oid = args
            .oid(0)
            .map_err(|_| missing_object(args.value(0).clone()))?;
        let (size, seen) = (args.number(1, 1), self.seen);
        let read = self.shared.read(move |reader| {
            reader
                .revision(oid, seen)?
                .ok_or_else(|| missing_object(oid))?;
            let size = usize::try_from(size?)
                .unwrap_or(0)
                .min(LISTING_BYTES_MAX / ENTRY_BYTES + 1);
            let mut listing = Listing::default();
            for revision in reader.history(oid, seen, size)?.into_iter().take(size) {
                // A pack may remove it meanwhile.
                let Some(transaction) = reader.transaction(revision.tid)? else {
                    break;
                };
                let own = [("tid", revision.tid.into()), ("size", revision.size.into())];
                let metadata = &transaction.metadata;
                let entry =
                    extension::history_entry(fields(&transaction, own), &metadata.extension);
                listing.push(entry, metadata)?;
            }
            Ok(Some(Value::List(listing.entries)))
        });
        read.await
    }

    /// Runs in the background, because a filter may have to read the whole history.
    pub(super) fn undo_log(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let (first, last) = (args.number(0, 0)?, args.number(1, -20)?);
        // A negative `last` is a count.
        let range = first..if last < 0 {
            first.saturating_sub(last)
        } else {
            last
        };
        let (filter, seen) = (args.value(2).clone(), self.seen);
        let (shared, abandoned) = (Arc::clone(&self.shared), CancellationToken::new());
        self.answer_later(args, async move {
            let _guard = abandoned.clone().drop_guard();
            shared
                .read(move |reader| undo_entries(reader, seen, &range, &filter, &abandoned))
                .await
        });
        Ok(None)
    }
}

/// The tid that an ID from the undo log stands for.
pub(super) fn undo_id_to_tid(id: &[u8]) -> Option<Tid> {
    Tid::from_slice(&STANDARD.decode(id.trim_ascii()).ok()?)
}

fn undo_entries(
    reader: &Reader,
    mut until: Tid,
    range: &Range<i64>,
    filter: &Value,
    abandoned: &CancellationToken,
) -> Outcome<Value> {
    let (mut listing, mut matched) = (Listing::default(), 0);
    while matched < range.end && until > Tid::ZERO && !abandoned.is_cancelled() {
        let found = reader.transaction_until(until)?;
        let Some(transaction) = found.filter(|found| found.metadata.status != b'p') else {
            break;
        };
        until = transaction.tid.previous();
        if !transaction.undoable || transaction.metadata.status != b' ' {
            continue;
        }
        let id = Bytes::from(STANDARD.encode(transaction.tid.to_bytes()));
        let own = [("id", id.into()), ("size", transaction.size.into())];
        let entry =
            extension::undo_entry(fields(&transaction, own), &transaction.metadata.extension);
        if extension::matches(filter, &entry) {
            if matched >= range.start {
                listing.push(entry, &transaction.metadata)?;
            }
            matched += 1;
        }
    }
    Ok(Value::List(listing.entries))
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
