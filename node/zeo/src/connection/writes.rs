//! The calls of a transaction, except the vote.
//!
//! Changes are one-way calls. If one fails, the transaction's data is dropped, further changes are
//! ignored, and the vote reports the error.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use standby_interface::Limit;
use standby_zeo_protocol::{Exception, Oid, Tid, Value, extension};
use standby_zeo_store::{Change, Metadata, blob_path};
use tokio::time::Instant;

use super::arguments::Arguments;
use super::draft::Draft;
use super::pending_undo::PENDING_SERIAL;
use super::{Connection, NONE, Outcome, Reply};
use crate::diagnosis;
use crate::errors::{Failure, transaction_error};
use crate::event_log::Severity;
use crate::limits::{MESSAGE_BYTES_MAX, METADATA_BYTES_MAX};
use crate::shared::Shared;

pub(super) enum Phase {
    /// Takes changes.
    Collecting,
    /// The vote with this message ID is in the lock's queue.
    Waiting { id: Value, since: Instant },
    /// Holds the lock until the finish.
    Voted,
}

/// The transaction that a client has begun.
pub(super) struct Open {
    /// The client's ID for the transaction.
    id: Value,
    pub(super) phase: Phase,
    draft: Result<Draft, Exception>,
}

impl Open {
    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.phase, Phase::Waiting { .. })
    }

    pub(super) fn draft(&mut self) -> Option<&mut Draft> {
        self.draft.as_mut().ok()
    }
}

impl Connection {
    pub(super) fn begin(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let term = self.term()?;
        let id = args.value(0);
        match &self.open {
            Some(open) if open.id.equals(id) => return Ok(NONE),
            Some(_) => {
                return Err(
                    transaction_error("another transaction is open on this connection").into(),
                );
            }
            None => {}
        }
        let given =
            metadata(args).and_then(|metadata| Ok((metadata, args.optional(4, Arguments::tid)?)));
        if matches!(given, Ok((_, None))) {
            self.set_copying(false);
        }
        let memory = Arc::clone(&self.shared.memory);
        self.open = Some(Open {
            id: id.clone(),
            phase: Phase::Collecting,
            draft: given
                .and_then(|(metadata, tid)| Draft::new(term, self.id, memory, metadata, tid)),
        });
        self.shared.metrics.transactions.inc();
        Ok(NONE)
    }

    /// The open transaction, which must have the client's `id`.
    pub(super) fn open(&mut self, id: &Value) -> Outcome<&mut Open> {
        self.term()?;
        let open = self.open.as_mut().filter(|open| open.id.equals(id));
        Ok(open.ok_or_else(|| transaction_error(format!("transaction {id} is not open")))?)
    }

    /// The open transaction's data, or the error that dropped it.
    pub(super) fn draft(&mut self) -> Outcome<&mut Draft> {
        let open = self
            .open
            .as_mut()
            .ok_or_else(|| transaction_error("no transaction is open"))?;
        open.draft
            .as_mut()
            .map_err(|exception| exception.clone().into())
    }

    pub(super) async fn change(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let shared = Arc::clone(&self.shared);
        if args.name() == b"restorea" {
            self.set_copying(true);
        }
        let open = match args.name() {
            // These carry no transaction ID, and old clients go on sending them after an abort.
            b"storeBlobStart" | b"storeBlobChunk" => match &mut self.open {
                Some(open) => open,
                None => return Ok(NONE),
            },
            b"undoa" => self.open(args.value(1))?,
            b"deleteObject" | b"checkCurrentSerialInTransaction" => self.open(args.value(2))?,
            b"storea" | b"storeBlobEnd" => self.open(args.value(3))?,
            _ => self.open(args.value(4))?,
        };
        if !matches!(open.phase, Phase::Collecting) {
            return Err(Failure::Protocol(format!(
                "{} was called after the vote",
                args.method()
            )));
        }
        let Some(draft) = open.draft() else {
            return Ok(NONE);
        };
        match apply_change(&shared, draft, args).await {
            Err(Failure::Raise(exception)) => self.fail_at_vote(exception),
            Ok(()) if args.name() == b"storea" => {
                let (participant, draft) = self.voter()?;
                participant.stored(&draft.transaction);
            }
            result => result?,
        }
        Ok(NONE)
    }

    /// Discards a message that is valid but too large for the node's memory, and fails the transaction.
    /// Only a record can be so large. A closed connection would hide the cause, and make the client retry.
    /// Returns false while more of such a message must arrive first.
    pub(super) fn refuse_record_above(&mut self, bytes_max: usize) -> bool {
        let bytes = self.link.next_size();
        let takes_changes = |open: &Open| matches!(open.phase, Phase::Collecting);
        if bytes > bytes_max
            && bytes <= MESSAGE_BYTES_MAX
            && self.open.as_ref().is_some_and(takes_changes)
        {
            let Some(record) = self.link.name_next_record() else {
                return false;
            };
            Limit::RequestSize.record(None);
            self.link.discard_message();
            self.fail_at_vote(transaction_error(format!(
                "{record} has about {bytes} bytes, but the node's memory limit allows at most \
                 {bytes_max}; use a blob, or raise the memory limit"
            )));
        }
        true
    }

    fn fail_at_vote(&mut self, exception: Exception) {
        let message = format!(
            "the transaction will fail at its vote: {}",
            exception.message()
        );
        self.log(Severity::Warning, message);
        if let Some(open) = &mut self.open {
            open.draft = Err(exception);
        }
    }

    pub(super) fn finish(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        if self.writable && self.open.is_none() {
            // The client did not wait for its vote. Transactions that it sent after this one must
            // not commit either.
            let problem = "tpc_finish after a failed vote, or without a transaction";
            self.link.error(args.id(), &transaction_error(problem));
            return Err(Failure::Protocol(problem.to_owned()));
        }
        let voted = matches!(self.open(args.value(0))?.phase, Phase::Voted);
        let draft = self.open.as_mut().and_then(Open::draft).filter(|_| voted);
        let (Some(draft), Some(participant)) = (draft, &mut self.participant) else {
            self.abort();
            return Err(transaction_error("tpc_finish without a successful vote").into());
        };
        let queued = participant.finish(&mut draft.transaction)?;
        let tid = queued.ok_or_else(|| Failure::Closed("the commit lock was lost".to_owned()))?;
        if let Some(claim) = draft.claim.take() {
            claim.charge();
        }
        self.shared
            .metrics
            .conflicts_resolved
            .inc_by(draft.conflicts);
        self.shared.metrics.transactions.dec();
        self.open = None;
        self.finishing.push_back((tid, args.id().clone()));
        Ok(None)
    }

    pub(super) fn abort_call(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        self.term()?;
        if self.open(args.value(0)).is_ok() {
            self.abort();
        }
        Ok(NONE)
    }

    /// Aborts the open transaction, if there is one.
    pub(super) fn abort(&mut self) {
        let Some(mut open) = self.take_open() else {
            return;
        };
        self.shared.metrics.aborts.inc();
        if open.draft().is_some_and(|draft| draft.conflicts > 0) {
            self.shared.metrics.conflicts.inc();
        }
        if let Some((conflict, class)) = open.draft().and_then(|draft| draft.unmerged()) {
            diagnosis::conflict(&self.source, "write", *conflict, class.as_deref());
        }
        if let Phase::Waiting { id, .. } = &open.phase {
            self.link.error(
                id,
                &transaction_error("the transaction was aborted during its vote"),
            );
        }
    }

    /// Ends the open transaction without a commit.
    pub(super) fn take_open(&mut self) -> Option<Open> {
        let open = self.open.take()?;
        self.shared.metrics.transactions.dec();
        self.participant.as_ref()?.release();
        Some(open)
    }
}

async fn apply_change(shared: &Shared, draft: &mut Draft, args: Arguments<'_>) -> Outcome {
    if args.name().starts_with(b"storeBlob") {
        apply_blob_call(shared, draft, args).await?;
        return draft.stage_pieces().await;
    }
    let transaction = &mut draft.transaction;
    match args.name() {
        b"undoa" => return draft.undo.request(&args.bytes(0)?),
        b"checkCurrentSerialInTransaction" => {
            transaction.check_current(args.oid(0)?, args.serial(1)?)?;
            return draft.reserve_index();
        }
        b"deleteObject" => transaction.delete(args.oid(0)?, args.serial(1)?)?,
        b"restorea" => {
            let change = Change {
                oid: args.oid(0)?,
                data: args.optional(2, Arguments::bytes)?,
                data_txn: args.optional(3, Arguments::tid)?,
                blob: None,
            };
            transaction.write(&change, None)?;
        }
        _ => {
            let oid = args.oid(0)?;
            let serial = args.serial(1)?;
            let pending = (serial == PENDING_SERIAL).then(|| transaction.serial(oid));
            transaction.store(oid, pending.flatten().unwrap_or(serial), args.bytes(2)?)?;
            draft.undo.merged(oid);
        }
    }
    shared.metrics.stores.inc();
    draft.stage_pieces().await
}

async fn apply_blob_call(shared: &Shared, draft: &mut Draft, args: Arguments<'_>) -> Outcome {
    if !shared.options.blobs {
        return Err(
            transaction_error("this server does not store blobs (--zeo-blobs false)").into(),
        );
    }
    match args.name() {
        b"storeBlobStart" => return draft.start_blob(),
        b"storeBlobChunk" => return draft.append_blob(&args.bytes(0)?).await,
        _ => {}
    }
    let oid = args.oid(0)?;
    let serial = args.serial(1)?;
    let data = args.bytes(2)?;
    if args.name() == b"storeBlobShared" {
        let name = args.get(3, "a file name", Value::as_str)?;
        draft
            .take_blob_file(shared_blob_path(shared, oid, name)?)
            .await?;
    }
    draft
        .end_blob(|transaction, stage| transaction.store_blob(oid, serial, data, stage))
        .await
}

/// The path of an upload in the object's directory. The name cannot be that of a committed blob.
fn shared_blob_path(shared: &Shared, oid: Oid, name: &str) -> Result<PathBuf, Exception> {
    if !shared.options.shared_blob_dir {
        return Err(transaction_error(
            "this server does not share its blob directory; set shared-blob-dir to false on the client",
        ));
    }
    // Clients append one character to the name of their temporary file.
    let temporary = name
        .rsplit_once(".tmp")
        .is_some_and(|(_, rest)| rest.len() <= 1);
    if !temporary || Path::new(name).file_name() != Some(name.as_ref()) {
        return Err(transaction_error(
            "the name of a shared blob must be a file name that ends in .tmp",
        ));
    }
    Ok(shared
        .blob_dir
        .join(blob_path(oid, Tid::ZERO))
        .with_file_name(name))
}

fn metadata(args: Arguments<'_>) -> Result<Metadata, Exception> {
    let field = |name: &str, value: Bytes| match value.len() {
        // Copied, so that the input buffer can be reused.
        0..=METADATA_BYTES_MAX => Ok(Bytes::copy_from_slice(&value)),
        size => Err(transaction_error(format!(
            "the transaction's {name} has {size} bytes, but the limit is {METADATA_BYTES_MAX}"
        ))),
    };
    let text =
        |index| Ok::<_, Exception>(args.optional(index, Arguments::bytes)?.unwrap_or_default());
    let status = match text(5)?[..] {
        [] => b' ',
        [status @ (b' ' | b'p' | b'u')] => status,
        _ => {
            return Err(transaction_error(
                "the transaction's status must be ' ', 'p' or 'u'",
            ));
        }
    };
    Ok(Metadata {
        status,
        user: field("user", text(1)?)?,
        description: field("description", text(2)?)?,
        extension: field(
            "extension",
            extension::from_value(args.value(3)).map_err(transaction_error)?,
        )?,
    })
}
