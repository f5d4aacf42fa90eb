//! Calls that read one object.

use std::sync::Arc;

use bytes::Bytes;
use standby_zeo_protocol::{Oid, Tid, Value};
use standby_zeo_store::{Load, Reader, Revision, StoreError};

use super::arguments::Arguments;
use super::undo::PENDING_SERIAL;
use super::{Connection, Outcome, Reply};
use crate::errors::{missing_object, value_error};
use crate::limits::{BATCH_BYTES, LARGE_MESSAGE_BYTES};
use crate::shared::Shared;

/// A load that waits for a blocking thread, together with those that follow it.
pub(super) struct QueuedLoad {
    id: Value,
    oid: Oid,
    before: Tid,
}

impl Connection {
    pub(super) fn load_before(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let (oid, before) = (args.oid(0)?, args.tid(1)?);
        self.shared.metrics.loads.inc();
        // Behind a queued load, so that the replies keep their order.
        let cached = (self.loads.is_empty())
            .then(|| self.shared.reader.try_load_before(oid, before, self.seen));
        match cached
            .flatten()
            .filter(|load| size(load) <= LARGE_MESSAGE_BYTES)
        {
            Some(load) => self.send_load(args.id(), oid, load),
            None => self.loads.push_back(QueuedLoad {
                id: args.id().clone(),
                oid,
                before,
            }),
        }
        Ok(None)
    }

    pub(super) async fn answer_loads(&mut self) -> Outcome {
        while !self.loads.is_empty() {
            let wanted: Vec<_> = self
                .loads
                .iter()
                .map(|load| (load.oid, load.before))
                .collect();
            let seen = self.seen;
            let loaded = self
                .shared
                .read(move |reader| Ok(load_batch(reader, &wanted, seen)))
                .await?;
            for result in loaded {
                let bytes = result.as_ref().map_or(0, size);
                if !self.link.try_reserve_output(&self.shared.replies, bytes) {
                    // The record is read again once there is memory for it.
                    drop(result);
                    self.flush().await?;
                    self.link.reserve_output(&self.shared.replies, bytes).await;
                    break;
                }
                let Some(QueuedLoad { id, oid, .. }) = self.loads.pop_front() else {
                    break;
                };
                match result {
                    Ok(load) => self.send_load(&id, oid, load),
                    Err(error) => self.answer(&id, Err(error.into()))?,
                }
            }
            if self.link.is_full() {
                self.flush().await?;
            }
        }
        Ok(())
    }

    fn send_load(&mut self, id: &Value, oid: Oid, load: Load) {
        if let Load::Found { data, .. } = &load {
            self.count_load(data);
        }
        match load {
            Load::Found { data, start, end } => self.link.reply(id, (&data, start, end)),
            Load::NoRevision => self.link.reply(id, Value::None),
            Load::NoObject => self.link.error(id, &missing_object(oid)),
        }
    }

    pub(super) async fn load_serial(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let (oid, tid) = (args.oid(0)?, args.tid(1)?);
        let data = if tid == PENDING_SERIAL {
            let shared = Arc::clone(&self.shared);
            self.draft()?.data(&shared, oid).await?
        } else {
            revision_data(&self.shared, oid, tid).await?
        };
        Ok(Some(data.ok_or_else(|| missing_object(oid))?.into()))
    }

    pub(super) async fn current_tid(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let (oid, seen) = (args.oid(0)?, self.seen);
        let revision = self
            .shared
            .read(move |reader| Ok(reader.revision(oid, seen)?))
            .await?;
        let revision = revision.filter(|revision| !revision.deleted);
        Ok(Some(
            revision.ok_or_else(|| missing_object(oid))?.tid.into(),
        ))
    }

    pub(super) async fn next_current_record(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let from = args.optional(0, Arguments::oid)?.unwrap_or(Oid::ROOT);
        let seen = self.seen;
        let read = self.shared.read(move |reader| {
            let found = next_live_object(reader, from, seen)?;
            let (oid, Revision { tid, .. }) =
                found.ok_or_else(|| value_error(format!("there is no object from {from} on")))?;
            let data = reader.record(oid, tid)?.and_then(|record| record.data);
            let data = data.ok_or_else(|| missing_object(oid))?;
            let next = next_live_object(reader, oid.next(), seen)?.map(|(next, _)| next);
            Ok(Some(Value::Tuple(vec![
                oid.into(),
                tid.into(),
                data.into(),
                next.into(),
            ])))
        });
        read.await
    }
}

/// The data of an exact revision; `None` if it does not exist or is a deletion.
pub(super) async fn revision_data(shared: &Shared, oid: Oid, tid: Tid) -> Outcome<Option<Bytes>> {
    if let Some(Load::Found { data, start, .. }) =
        shared.reader.try_load_before(oid, tid.next(), Tid::MAX)
        && start == tid
    {
        return Ok(Some(data));
    }
    let read = move |reader: &Reader| Ok(reader.record(oid, tid)?.and_then(|record| record.data));
    shared.read(read).await
}

fn size(load: &Load) -> usize {
    match load {
        Load::Found { data, .. } => data.len(),
        Load::NoRevision | Load::NoObject => 0,
    }
}

/// Loads a prefix of `wanted`, until a batch of output is full.
fn load_batch(reader: &Reader, wanted: &[(Oid, Tid)], seen: Tid) -> Vec<Result<Load, StoreError>> {
    let (mut loaded, mut bytes) = (Vec::new(), 0);
    for &(oid, before) in wanted {
        let load = reader.load_before(oid, before, seen);
        bytes += load.as_ref().map_or(0, size);
        loaded.push(load);
        if bytes >= BATCH_BYTES {
            break;
        }
    }
    loaded
}

fn next_live_object(
    reader: &Reader,
    mut from: Oid,
    seen: Tid,
) -> Result<Option<(Oid, Revision)>, StoreError> {
    loop {
        match reader.next_object(from, seen)? {
            Some((oid, revision)) if revision.deleted => from = oid.next(),
            found => return Ok(found),
        }
    }
}
