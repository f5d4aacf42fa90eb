//! Undo: turns the undone transactions into ordinary changes, before the vote takes the lock.
//!
//! An object that still has the undone state gets its previous state back. If it changed later, the
//! client merges the previous state into the newest one, as it does for a write conflict.

use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use standby_zeo_protocol::{Oid, Tid, Value, record};
use standby_zeo_store::{Change, Reader, Record, Records, Revision};

use super::draft::Draft;
use super::pending_undo::{Deferred, PENDING_SERIAL, failure};
use super::vote::MergeRequests;
use super::{Connection, Outcome};
use crate::commit::{Conflict, Refusal};
use crate::limits::{BATCH_BYTES, BATCH_ITEMS, CONFLICT_BYTES_MAX, CONFLICTS_MAX};
use crate::shared::Shared;
use crate::shares::ZeoShares;

/// The revisions that decide how one record is undone.
struct Step {
    undone: Record,
    previous: Option<Record>,
    newest: Revision,
    /// Whether the newest revision has the undone state.
    is_unchanged: bool,
}

impl Step {
    /// Holds at most one record besides `undone`, and refuses one that does not fit beside it.
    fn load(reader: &Reader, shares: &ZeoShares, undone: Record) -> Outcome<Self> {
        let oid = undone.oid;
        let undone_bytes = undone.data.as_ref().map_or(0, Bytes::len) as u64;
        let left_bytes = shares.copied_record_max().saturating_sub(undone_bytes);
        let read = |revision: Revision| -> Outcome<Option<Record>> {
            revision.check_size(oid, left_bytes.min(shares.stored_record_max()))?;
            Ok(reader.record(oid, revision.tid)?)
        };
        let packed = || Refusal::Packed(undone.tid);
        let newest = reader.revision(oid, Tid::MAX)?.ok_or_else(packed)?;
        let is_unchanged = newest.tid == undone.tid
            || (u64::from(newest.size) == undone_bytes
                && read(newest)?.ok_or_else(packed)?.data == undone.data);
        let previous = reader.revision(oid, undone.tid.previous())?;
        let previous = previous.map(read).transpose()?.flatten();
        // After a pack, a missing previous revision would look like the object's creation.
        if reader.info().packed >= undone.tid {
            return Err(packed().into());
        }
        Ok(Self {
            undone,
            previous,
            newest,
            is_unchanged,
        })
    }

    fn bytes(&self) -> usize {
        let records = [Some(&self.undone), self.previous.as_ref()];
        records
            .into_iter()
            .filter_map(|record| record?.data.as_ref())
            .map(Bytes::len)
            .sum()
    }
}

/// The merges that one vote finds.
struct Merges {
    requests: MergeRequests,
    count: usize,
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
        // The vote's own message may hold a part of the pool that is taken below.
        self.link.release_input();
        let shared = Arc::clone(&self.shared);
        let limits = shared.memory.shares;
        let mut merges = Merges {
            requests: MergeRequests::new(&limits),
            count: 0,
            bytes: 0,
        };
        for (oid, deferred) in deferred {
            for tid in deferred.undone {
                let _memory = shared.memory.take_for_large_records().await;
                let step = shared.read(move |reader| {
                    Step::load(
                        reader,
                        &limits,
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
                let memory = shared.memory.take_for_large_records().await;
                let steps;
                (steps, records) = shared
                    .read(move |reader| load_steps(reader, &limits, unread))
                    .await?;
                for step in steps {
                    apply(&shared, self.draft()?, step, &mut merges).await?;
                }
                drop(memory);
                self.keep_alive().await?;
            }
        }
        if merges.count > 0 && !self.draft()?.transaction.count_vote() {
            return Err(failure(
                None,
                "too many merges; undo fewer transactions at once, or raise the memory limit if the objects are large",
            ));
        }
        Ok(merges.requests.values)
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
fn load_steps(
    reader: &Reader,
    shares: &ZeoShares,
    mut records: Records,
) -> Outcome<(Vec<Step>, Option<Records>)> {
    let mut steps = Vec::new();
    let mut bytes = 0;
    while bytes < BATCH_BYTES && steps.len() < BATCH_ITEMS {
        let Some(record) = records.next().transpose()? else {
            return Ok((steps, None));
        };
        let step = Step::load(reader, shares, record)?;
        bytes += step.bytes();
        steps.push(step);
    }
    // The buffer would keep the last record in memory.
    records.release_buffer();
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
    let had_data = step.undone.data.is_some();
    // This frees the undone record, before the previous one is copied.
    let (exists, is_unchanged) = if pending.is_some() {
        compare_pending(shared, draft, step.undone).await?
    } else {
        drop(step.undone);
        (!step.newest.deleted, step.is_unchanged)
    };
    let previous = step.previous.filter(|previous| previous.data.is_some());
    if is_unchanged {
        return revert(
            shared,
            draft,
            oid,
            pending.unwrap_or(step.newest.tid),
            previous,
        )
        .await;
    }
    let all_exist = exists && had_data;
    let data = previous
        .and_then(|previous| previous.data)
        .filter(|_| all_exist);
    let data = data.filter(|data| may_resolve(&shared.options.undo_unresolvable, data));
    let data = data.ok_or_else(|| failure(Some(oid), "a later transaction changed the object"))?;
    merges.bytes += data.len();
    let too_large = merges.bytes > CONFLICT_BYTES_MAX && merges.count > 0;
    if too_large || merges.count == CONFLICTS_MAX {
        return Err(failure(
            Some(oid),
            "later transactions changed too many of the objects",
        ));
    }
    merges.count += 1;
    let conflict = Conflict {
        oid,
        committed: pending.map_or(step.newest.tid, |_| PENDING_SERIAL),
        read: undone,
    };
    let asked = merges.requests.admits(data.len());
    if asked {
        merges.requests.push(&conflict, data);
    }
    draft.undo.deferred.insert(
        oid,
        Deferred {
            undone: [undone].into(),
            asked,
        },
    );
    Ok(())
}

/// Whether the transaction's own change leaves the object in existence, and in the state of `undone`.
async fn compare_pending(
    shared: &Shared,
    draft: &mut Draft,
    undone: Record,
) -> Outcome<(bool, bool)> {
    Ok(match (draft.locate(undone.oid).await?, undone.data) {
        (Some(new), Some(data)) => (
            true,
            shared.read(move |reader| new.equals(reader, &data)).await?,
        ),
        (new, data) => (new.is_some(), new.is_none() && data.is_none()),
    })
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
