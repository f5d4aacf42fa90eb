//! Calls that read one object.

use std::sync::Arc;

use standby_zeo_protocol::{Oid, Tid, Value};
use standby_zeo_store::{Load, Reader, Revision, StoreError};

use super::arguments::Arguments;
use super::pending_undo::PENDING_SERIAL;
use super::top::count_load;
use super::{Connection, Outcome, Reply};
use crate::errors::{missing_object, value_error};
use crate::limits::MESSAGE_OVERHEAD_BYTES;

/// A load that waits for a blocking thread, together with those that follow it.
pub(super) struct QueuedLoad {
    id: Value,
    oid: Oid,
    before: Tid,
}

impl Connection {
    pub(super) fn load_before(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let oid = args.oid(0)?;
        let before = args.tid(1)?;
        self.shared.metrics.loads.inc();
        match self.try_load(oid, before) {
            Some(load) => self.send_load(args.id(), oid, load),
            None => self.loads.push_back(QueuedLoad {
                id: args.id().clone(),
                oid,
                before,
            }),
        }
        Ok(None)
    }

    /// Loads a current revision from memory, if it can be sent at once.
    fn try_load(&mut self, oid: Oid, before: Tid) -> Option<Load> {
        let reader = &self.shared.reader;
        let fits = |head: Revision| self.link.output.has_room(head.size as usize);
        // A load waits behind any queued one, so that the replies keep their order.
        let is_next = self.loads.is_empty();
        let is_ready = is_next && reader.cached_revision(oid).flatten().is_some_and(fits);
        is_ready.then(|| reader.try_load_before(oid, before, self.seen))?
    }

    /// The newest revision up to `tid`, if it is current and in memory.
    fn cached_head(&self, oid: Oid, tid: Tid) -> Option<Revision> {
        let head = self.shared.reader.cached_revision(oid).flatten();
        head.filter(|head| head.tid <= tid)
    }

    pub(super) async fn answer_loads(&mut self) -> Outcome {
        while !self.loads.is_empty() {
            if self.link.is_full() {
                self.flush().await?;
            }
            let wanted = self.loads.iter().map(|load| (load.oid, load.before));
            let wanted = wanted.collect::<Vec<_>>();
            let seen = self.seen;
            let room = self.link.output.room();
            let batch = move |reader: &Reader| Ok(load_batch(reader, &wanted, seen, room));
            let loaded = self.shared.read(batch).await?;
            if loaded.is_empty()
                && let Some(large) = self.loads.pop_front()
            {
                self.send_large_load(large);
            }
            for result in loaded {
                let Some(QueuedLoad { id, oid, .. }) = self.loads.pop_front() else {
                    break;
                };
                match result {
                    Ok(load) => self.send_load(&id, oid, load),
                    Err(error) => self.answer(&id, Err(error.into()))?,
                }
            }
        }
        Ok(())
    }

    fn send_large_load(&mut self, QueuedLoad { id, oid, before }: QueuedLoad) {
        let reader = self.shared.reader.clone();
        let seen = self.seen;
        let source = Arc::clone(&self.source);
        let as_of = before.previous().min(seen);
        let size = self
            .cached_head(oid, as_of)
            .map_or(0, |head| head.size as usize);
        self.link.reply_with_record(&id, size, move |meter| {
            meter.add_record(&reader, oid, as_of)?;
            match reader.load_before(oid, before, seen)? {
                Load::Found { data, start, end } => {
                    count_load(&source, &data);
                    Ok(Some((data, start, end)))
                }
                Load::NoRevision => Ok(None),
                Load::NoObject => Err(missing_object(oid).into()),
            }
        });
    }

    fn send_load(&mut self, id: &Value, oid: Oid, load: Load) {
        if let Load::Found { data, .. } = &load {
            count_load(&self.source, data);
        }
        match load {
            Load::Found { data, start, end } => self.link.reply(id, (&data, start, end)),
            Load::NoRevision => self.link.reply(id, Value::None),
            Load::NoObject => self.link.error(id, &missing_object(oid)),
        }
    }

    pub(super) async fn load_serial(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let oid = args.oid(0)?;
        let tid = args.tid(1)?;
        if tid == PENDING_SERIAL {
            let data = self.draft()?.locate(oid).await?;
            let data = data.ok_or_else(|| missing_object(oid))?;
            let (reader, size) = (self.shared.reader.clone(), data.size());
            // The stage stays until the reply is written, because no other call is handled meanwhile.
            self.link.reply_with_record(args.id(), size, move |meter| {
                meter.add(size)?;
                Ok(data.read(&reader)?)
            });
            return Ok(None);
        }
        if let Some(Load::Found { data, start, .. }) = self.try_load(oid, tid.next())
            && start == tid
        {
            return Ok(Some(data.into()));
        }
        let reader = self.shared.reader.clone();
        let size = self
            .cached_head(oid, tid)
            .map_or(0, |head| head.size as usize);
        self.link.reply_with_record(args.id(), size, move |meter| {
            meter.add_record(&reader, oid, tid)?;
            let data = reader.record(oid, tid)?.and_then(|record| record.data);
            Ok(data.ok_or_else(|| missing_object(oid))?)
        });
        Ok(None)
    }

    pub(super) async fn current_tid(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let oid = args.oid(0)?;
        let seen = self.seen;
        let look_up = move |reader: &Reader| Ok(reader.revision(oid, seen)?);
        let revision = match self.cached_head(oid, seen) {
            None => self.shared.read(look_up).await?,
            cached => cached,
        };
        let revision = revision.filter(|revision| !revision.deleted);
        Ok(Some(
            revision.ok_or_else(|| missing_object(oid))?.tid.into(),
        ))
    }

    pub(super) fn next_current_record(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let from = args.optional(0, Arguments::oid)?.unwrap_or(Oid::ROOT);
        let reader = self.shared.reader.clone();
        let seen = self.seen;
        self.link.reply_with(args.id(), move |meter| {
            let found = next_live_object(&reader, from, seen)?;
            let (oid, Revision { tid, .. }) =
                found.ok_or_else(|| value_error(format!("there is no object from {from} on")))?;
            meter.add_record(&reader, oid, tid)?;
            let data = reader.record(oid, tid)?.and_then(|record| record.data);
            let data = data.ok_or_else(|| missing_object(oid))?;
            let next = next_live_object(&reader, oid.next(), seen)?.map(|(next, _)| next);
            Ok((oid, tid, data, next))
        });
        Ok(None)
    }
}

/// The size of the data that `oid` has at `tid`.
pub(super) fn size(reader: &Reader, oid: Oid, tid: Tid) -> Result<usize, StoreError> {
    Ok(reader
        .revision(oid, tid)?
        .map_or(0, |revision| revision.size as usize))
}

/// Loads the prefix of `wanted` whose replies fit in `room`.
fn load_batch(
    reader: &Reader,
    wanted: &[(Oid, Tid)],
    seen: Tid,
    room: usize,
) -> Vec<Result<Load, StoreError>> {
    let mut bytes = 0;
    let load = |&(oid, before): &(Oid, Tid)| {
        // If the size cannot be read, the load below reports the error.
        let size = size(reader, oid, before.previous().min(seen)).unwrap_or(0);
        bytes += size + MESSAGE_OVERHEAD_BYTES;
        (bytes <= room).then(|| reader.load_before(oid, before, seen))
    };
    wanted.iter().map_while(load).collect()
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
