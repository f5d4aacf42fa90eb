//! Calls about the session and the database as a whole.

use std::ops::Range;
use std::sync::Arc;

use standby_zeo_protocol::{Oid, Tid, Value};
use standby_zeo_store::{Reader, StoreError};

use super::arguments::Arguments;
use super::{Connection, Outcome, Reply};
use crate::clock::unix_now;
use crate::commit::NEW_HISTORY_DESCRIPTIONS;
use crate::errors::{read_only_error, value_error};
use crate::event_log::Severity;
use crate::limits::{LABEL_CHARS_MAX, MISSED_OID_BYTES, MISSED_OIDS_MAX, OIDS_PER_CALL_MAX};
use crate::term::Term;

const BLOB_INTERFACES: [&str; 2] = ["IBlobStorageRestoreable", "IBlobStorage"];
const STORAGE_INTERFACES: [&str; 6] = [
    "IStorageRestoreable",
    "IStorageIteration",
    "IStorageUndoable",
    "IStorageCurrentRecordIteration",
    "IExternalGC",
    "IStorage",
];

impl Connection {
    pub(super) async fn register(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let shared = Arc::clone(&self.shared);
        if self.subscription.is_some() {
            return Err(value_error("duplicate register() call").into());
        }
        let storage = args.value(0);
        let served = &shared.options.storage;
        if storage.as_str() != Some(served) {
            let problem = format!("unknown storage: {storage}; this server has {served:?}");
            self.log(Severity::Warning, &problem);
            return Err(value_error(problem).into());
        }
        self.writable = !args.value(1).is_true();
        if self.writable && (self.participant.is_none() || shared.options.read_only) {
            return Err(read_only_error().into());
        }
        self.catch_up().await?;
        // In this order, every commit after `seen` reaches the subscription.
        self.subscription = Some(shared.invalidations.subscribe(self.id, &self.mailbox));
        self.seen = shared.reader.last_tid();
        let mode = if self.writable {
            "read-write"
        } else {
            "read-only"
        };
        self.log(Severity::Info, format!("connected {mode}"));
        Ok(Some(self.seen.into()))
    }

    /// Sends the published commits. On the read-write port they include every acknowledged one (V5).
    pub(super) async fn catch_up(&mut self) -> Outcome {
        if self.participant.is_some() {
            self.shared.replication.read_barrier().await?;
        }
        self.deliver()
    }

    /// With `extended`, the reply also shows that this server has the calls of `admin`.
    pub(super) fn describe(&self, extended: bool) -> Value {
        let info = self.shared.reader.info();
        let options = &self.shared.options;
        let blob_interfaces = BLOB_INTERFACES.into_iter().filter(|_| options.blobs);
        let interfaces = (blob_interfaces.chain(STORAGE_INTERFACES))
            .map(|name| ("ZODB.interfaces", name))
            .chain([("zope.interface", "Interface")])
            .map(|(module, name)| Value::Tuple(vec![module.into(), name.into()]));
        let has_private_blobs = self.shared.blob_dir.starts_with(&self.shared.state_dir);
        let extras = [
            ("packed", info.packed.into()),
            ("importing", self.shared.is_importing().into()),
            ("batches", true.into()),
            ("private_blobs", has_private_blobs.into()),
        ];
        let fields = [
            ("length", info.objects.into()),
            ("size", info.bytes.into()),
            ("name", options.storage.clone().into()),
            ("supportsUndo", true.into()),
            ("supports_record_iternext", true.into()),
            ("interfaces", Value::Tuple(interfaces.collect())),
        ];
        let extras = extras.into_iter().filter(|_| extended);
        Value::dict(fields.into_iter().chain(extras))
    }

    pub(super) fn set_label(&mut self, args: Arguments<'_>) {
        let given = args.value(0);
        let text = given
            .as_str()
            .map_or_else(|| given.to_string(), str::to_owned);
        let printable = text.chars().filter(|char| !char.is_control());
        let label: String = printable.take(LABEL_CHARS_MAX).collect();
        self.label = format!("{label} {}", self.source.peer());
        self.source.set_user(&label);
    }

    /// The term, if this client may write.
    pub(super) fn term(&self) -> Outcome<Arc<Term>> {
        let participant = self.participant.as_ref().filter(|_| self.writable);
        Ok(Arc::clone(&participant.ok_or_else(read_only_error)?.term))
    }

    pub(super) async fn new_oids(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let count = u64::try_from(args.number(0, i64::MAX)?).unwrap_or(1);
        let oids = self.allocate(count.clamp(1, OIDS_PER_CALL_MAX)).await?;
        Ok(Some(Value::List(oids.map(|oid| Oid(oid).into()).collect())))
    }

    pub(super) async fn new_oid(&mut self) -> Outcome<Reply> {
        Ok(Some(Oid(self.allocate(1).await?.start).into()))
    }

    async fn allocate(&mut self, count: u64) -> Outcome<Range<u64>> {
        let term = self.term()?;
        term.check_open_to_applications()?;
        Ok(term.new_oids(count, &self.shared.reader).await?)
    }

    /// The objects changed since a reconnecting client's last tid. `None` makes it drop its cache.
    pub(super) fn missed_invalidations(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let tid = args.tid(0)?;
        let seen = self.seen;
        let options = &self.shared.options;
        let recent = |age: std::time::Duration| unix_now() - tid.to_unix() < age.as_secs_f64();
        let limit = if options.invalidation_age.is_some_and(recent) {
            usize::MAX
        } else {
            options.invalidation_queue_size
        };
        let fits = |records: usize| self.link.output.has_room(records * MISSED_OID_BYTES);
        if let Some(oids) = self.shared.reader.try_changed_since(tid, seen, limit, fits) {
            self.link.reply(args.id(), (seen, oids));
            return Ok(None);
        }
        let shared = Arc::clone(&self.shared);
        let label = self.label.clone();
        self.link.reply_with(args.id(), move |meter| {
            let reader = &shared.reader;
            let mut metered = Ok(());
            if tid != seen {
                meter.add_scan()?;
            }
            let since = position_in_history(reader, tid)?;
            let admit = |records: usize| {
                if records > MISSED_OIDS_MAX {
                    return false;
                }
                metered = meter.add(records * MISSED_OID_BYTES);
                metered.is_ok()
            };
            let changed = reader.changed_since(since, seen, limit, admit)?;
            metered?;
            if changed.is_none() {
                let message =
                    format!("cannot list the changes since {tid}; the client drops its cache");
                shared.log.write(Severity::Info, &label, message);
            }
            Ok(changed.map(|oids| (seen, oids)))
        });
        Ok(None)
    }
}

/// ZODB also names a state by the tid right after its transaction. That is accepted, unless a new
/// history follows: then the tid may be that of a lost transaction.
fn position_in_history(reader: &Reader, tid: Tid) -> Result<Tid, StoreError> {
    let names_previous = reader.transaction_from(tid)?.is_some_and(|next| {
        next.tid != tid && !NEW_HISTORY_DESCRIPTIONS.contains(&&*next.metadata.description)
    });
    Ok(if names_previous { tid.previous() } else { tid })
}
