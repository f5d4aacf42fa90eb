//! Pack, and the calls beyond ZEO's protocol that import, export, check, pack and rewind use.

use std::sync::Arc;

use standby_zeo_protocol::Value;
use tokio_util::sync::CancellationToken;

use super::arguments::Arguments;
use super::{Connection, NONE, Outcome, Reply};
use crate::errors::{Failure, missing_object, read_only_error};
use crate::event_log::Severity;
use crate::limits::BATCH_BYTES;
use crate::pack::{self, Request};

impl Connection {
    pub(super) fn pack(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let finite = |value: &Value| value.as_float().filter(|time| time.is_finite());
        let outcome = self.start_pack(Request {
            time: args.get(0, "a time in seconds", finite)?,
            client: Some(self.id),
            ..Request::default()
        })?;
        if args.is_given(1) && !args.value(1).is_true() {
            return Ok(NONE);
        }
        self.answer_later(args, async { outcome.await.map(|_| Value::None) });
        Ok(None)
    }

    /// `pack_days(days, dry_run, allow_dangling)` packs by the server's clock, and returns counts.
    pub(super) fn pack_days(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let count = |value: &Value| u32::try_from(value.as_int()?).ok();
        let days = args.optional(0, |args, at| args.get(at, "a number of days", count))?;
        let outcome = self.start_pack(Request {
            time: self.shared.pack_time(days),
            client: Some(self.id),
            count: true,
            dry_run: args.value(1).is_true(),
            allow_dangling: args.value(2).is_true(),
        })?;
        self.answer_later(args, outcome);
        Ok(None)
    }

    /// Read-only clients of the read-write port may pack: `zeopack` is one.
    fn start_pack(
        &self,
        request: Request,
    ) -> Outcome<impl Future<Output = Outcome<Value>> + use<>> {
        let term = Arc::clone(&self.participant.as_ref().ok_or_else(read_only_error)?.term);
        let task = pack::start(&self.shared, term, request, self.label.clone())?;
        Ok(async {
            let outcome = task
                .await
                .map_err(|error| Failure::Closed(error.to_string()))?;
            outcome.map(Value::from)
        })
    }

    /// `set_importing(flag)` returns the previous value.
    pub(super) async fn set_importing(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let flag = |value: &Value| matches!(value, Value::Bool(_)).then(|| value.is_true());
        let importing = args.get(0, "True or False", flag)?;
        let term = self.term()?;
        let previous = term.set_importing(importing).await?;
        self.set_copying(importing);
        if importing != previous {
            let message = if importing {
                "an import began; commits and packs are refused until it ends"
            } else {
                "the import ended"
            };
            self.log(Severity::Info, message);
        }
        Ok(Some(previous.into()))
    }

    pub(super) fn set_copying(&mut self, copying: bool) {
        if let Some(participant) = self.participant.as_mut().filter(|_| self.writable) {
            participant.set_copying(copying);
        }
    }

    /// `history_status(tid)` waits for the queued commits and packs, which `lastTransaction` does not
    /// see. So for the holder of the commit lock, `last` and `packed` are final.
    pub(super) async fn history_status(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let tid = args.tid(0)?;
        let term = self.term()?;
        term.writer.flush().await?;
        self.catch_up().await?;
        let shared = &self.shared;
        let info = self.shared.reader.info();
        Ok(Some(Value::dict([
            ("last", info.last.into()),
            ("packed", info.packed.into()),
            ("packing", (shared.packing.available_permits() == 0).into()),
            ("compacting", info.compacting.into()),
            ("importing", shared.is_importing().into()),
            ("holes", shared.reader.has_holes_after(tid).into()),
        ])))
    }

    /// `check_blob(oid, tid, read)` returns the blob's size, or `None` if the revision has no blob.
    /// It raises `POSKeyError` if the revision is gone, and `StorageError` if the file is bad. With a
    /// fourth argument, it returns the size and the CRC-32C.
    pub(super) fn check_blob(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let oid = args.oid(0)?;
        let tid = args.tid(1)?;
        let read = args.value(2).is_true();
        let with_checksum = args.value(3).is_true();
        let shared = Arc::clone(&self.shared);
        let abandoned = CancellationToken::new();
        self.answer_later(args, async move {
            let _guard = abandoned.clone().drop_guard();
            let checked = shared.scan(move |reader| match reader.inspect_blob(oid, tid)? {
                Some(mut blob) => {
                    while read
                        && !abandoned.is_cancelled()
                        && blob.next_chunk(BATCH_BYTES)?.is_some()
                    {}
                    Ok(if with_checksum {
                        Value::Tuple(vec![blob.size().into(), u64::from(blob.checksum()).into()])
                    } else {
                        blob.size().into()
                    })
                }
                None if reader.keeps(oid, tid)? => Ok(Value::None),
                None => Err(missing_object(oid).into()),
            });
            checked.await
        });
        Ok(None)
    }
}
