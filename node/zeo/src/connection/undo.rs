//! Undo: turns the undone transactions into ordinary changes, before the vote takes the lock.
//!
//! An object that still has the undone state gets its previous state back. If it changed later, the
//! client merges the previous state into the newest one, as it does for a write conflict.

use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use standby_zeo_protocol::{Oid, Tid, Value, record};
use standby_zeo_store::{Change, Reader, Record, Records};

use super::draft::Draft;
use super::pending_undo::{Deferred, PENDING_SERIAL, failure};
use super::vote::merge_request;
use super::{Connection, Outcome};
use crate::commit::{Conflict, Refusal};
use crate::limits::{BATCH_BYTES, BATCH_ITEMS, CONFLICT_BYTES_MAX, CONFLICTS_MAX};
use crate::shared::Shared;

/// The revisions that decide how one record is undone.
struct Step {
    undone: Record,
    previous: Option<Record>,
    newest: Record,
}

impl Step {
    fn load(reader: &Reader, undone: Record) -> Outcome<Self> {
        let oid = undone.oid;
        let as_of = |tid| -> Outcome<Option<Record>> {
            let revision = reader.revision(oid, tid)?;
            Ok(revision
                .map(|found| reader.record(oid, found.tid))
                .transpose()?
                .flatten())
        };
        let previous = as_of(undone.tid.previous())?;
        let newest = as_of(Tid::MAX)?;
        // After a pack, a missing previous revision would look like the object's creation.
        let newest = newest.filter(|_| reader.info().packed < undone.tid);
        let newest = newest.ok_or(Refusal::Packed(undone.tid))?;
        Ok(Self {
            undone,
            previous,
            newest,
        })
    }

    fn bytes(&self) -> usize {
        let records = [
            Some(&self.undone),
            self.previous.as_ref(),
            Some(&self.newest),
        ];
        records
            .into_iter()
            .filter_map(|record| record?.data.as_ref())
            .map(Bytes::len)
            .sum()
    }
}

/// The merges that one vote asks for.
#[derive(Default)]
struct Merges {
    requests: Vec<Value>,
    bytes: usize,
}

impl Connection {
    /// Applies the requested undos as far as possible. Returns the merges that the client must do
    /// before it votes again.
    pub(super) async fn apply_undos(&mut self) -> Outcome<Vec<Value>> {
        let undo = &mut self.draft()?.undo;
        if undo.requested.is_empty() && undo.deferred.is_empty() {
            return Ok(Vec::new());
        }
        let requested = mem::take(&mut undo.requested);
        let deferred = mem::take(&mut undo.deferred);
        let shared = Arc::clone(&self.shared);
        let mut merges = Merges::default();
        for (oid, deferred) in deferred {
            for tid in deferred.undone {
                let step = shared.read(move |reader| {
                    Step::load(
                        reader,
                        reader.record(oid, tid)?.ok_or(Refusal::Packed(tid))?,
                    )
                });
                apply(&shared, self.draft()?, step.await?, &mut merges).await?;
            }
        }
        for tid in requested {
            self.draft()?.transaction.note_undo(tid);
            let mut records = Some(
                shared
                    .read(move |reader| undoable_records(reader, tid))
                    .await?,
            );
            while let Some(unread) = records {
                let steps;
                (steps, records) = shared
                    .read(move |reader| load_steps(reader, unread))
                    .await?;
                for step in steps {
                    apply(&shared, self.draft()?, step, &mut merges).await?;
                }
                self.keep_alive().await?;
            }
        }
        if !merges.requests.is_empty() && !self.draft()?.transaction.count_vote() {
            return Err(failure(
                None,
                "too many merges of one object; undo fewer transactions at once",
            ));
        }
        Ok(merges.requests)
    }
}

fn undoable_records(reader: &Reader, tid: Tid) -> Outcome<Records> {
    match reader.transaction(tid)? {
        Some(found) if found.undoable && found.metadata.status == b' ' => {
            Ok(reader.records(&found))
        }
        Some(_) => Err(failure(
            None,
            format!("transaction {tid} is packed or its history is incomplete"),
        )),
        None => Err(failure(None, format!("there is no transaction {tid}"))),
    }
}

/// Loads a batch of steps, and returns the records unless they are exhausted.
fn load_steps(reader: &Reader, mut records: Records) -> Outcome<(Vec<Step>, Option<Records>)> {
    let mut steps = Vec::new();
    let mut bytes = 0;
    while bytes < BATCH_BYTES && steps.len() < BATCH_ITEMS {
        let Some(record) = records.next().transpose()? else {
            return Ok((steps, None));
        };
        let step = Step::load(reader, record)?;
        bytes += step.bytes();
        steps.push(step);
    }
    Ok((steps, Some(records)))
}

async fn apply(shared: &Shared, draft: &mut Draft, step: Step, merges: &mut Merges) -> Outcome {
    let oid = step.undone.oid;
    let undone = step.undone.tid;
    if let Some(deferred) = draft.undo.deferred.get_mut(&oid) {
        deferred.undone.push_back(undone);
        return Ok(());
    }
    draft.resolved.push(oid);
    let pending = draft.transaction.serial(oid);
    let current = match pending {
        Some(_) => draft.data(shared, oid).await?,
        None => step.newest.data,
    };
    let previous = step.previous.filter(|previous| previous.data.is_some());
    if current == step.undone.data {
        return revert(
            shared,
            draft,
            oid,
            pending.unwrap_or(step.newest.tid),
            previous,
        )
        .await;
    }
    let all_exist = current.is_some() && step.undone.data.is_some();
    let data = previous
        .and_then(|previous| previous.data)
        .filter(|_| all_exist);
    let data = data.filter(|data| may_resolve(&shared.options.undo_unresolvable, data));
    let data = data.ok_or_else(|| failure(Some(oid), "a later transaction changed the object"))?;
    merges.bytes += data.len();
    let too_large = merges.bytes > CONFLICT_BYTES_MAX && !merges.requests.is_empty();
    if too_large || merges.requests.len() == CONFLICTS_MAX {
        return Err(failure(
            Some(oid),
            "later transactions changed too many of the objects",
        ));
    }
    let committed = pending.map_or(step.newest.tid, |_| PENDING_SERIAL);
    merges.requests.push(merge_request(
        &Conflict {
            oid,
            committed,
            read: undone,
        },
        data,
    ));
    draft.undo.deferred.insert(
        oid,
        Deferred {
            undone: [undone].into(),
            asked: true,
        },
    );
    Ok(())
}

/// Writes the previous revision again, with its blob, or deletes an object that had none.
async fn revert(
    shared: &Shared,
    draft: &mut Draft,
    oid: Oid,
    serial: Tid,
    previous: Option<Record>,
) -> Outcome {
    let Some(Record {
        tid, data, blob, ..
    }) = previous
    else {
        draft.transaction.delete(oid, serial)?;
        return draft.stage_pieces().await;
    };
    let change = |blob| Change {
        oid,
        data,
        data_txn: Some(tid),
        blob,
    };
    if blob.is_some() {
        draft.copy_blob(shared, oid, tid).await?;
        draft
            .end_blob(|transaction, stage| transaction.write(&change(Some(stage)), Some(serial)))
            .await?;
    } else {
        draft.transaction.write(&change(None), Some(serial))?;
    }
    draft.stage_pieces().await
}

/// Whether the record's class may have a conflict resolver. Only the client knows for certain.
fn may_resolve(unresolvable: &[String], data: &[u8]) -> bool {
    let listed = |class: String| {
        unresolvable
            .iter()
            .map(|pattern| pattern.trim())
            .any(|pattern| match pattern.strip_suffix('*') {
                Some(prefix) => class.starts_with(prefix),
                None => class == pattern,
            })
    };
    !record::class_name(data).is_some_and(listed)
}
