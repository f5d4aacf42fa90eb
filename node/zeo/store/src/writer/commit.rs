//! Applies a commit in steps of bounded size. The first pass finds the last change of each object,
//! and the second copies those to the record file.

use std::collections::BTreeMap;

use standby_zeo_protocol::Oid;

use super::Writer;
use crate::command::{Change, Commit, StageId};
use crate::committed::Committed;
use crate::error::{Result, StoreError};
use crate::files::FileName;
use crate::frame::{Header, Record};
use crate::limits::{FILE_COST_BYTES, RECORD_COST_BYTES};
use crate::scanner::Scanner;

pub(super) struct PendingCommit {
    changes: Scanner,
    copying: bool,
    /// The number of changes that this pass has read.
    ordinal: u64,
    /// A hash table would be in memory twice while it grows.
    last_change: BTreeMap<Oid, u64>,
    blob_stages: Vec<StageId>,
    oids: Vec<Oid>,
}

impl Writer {
    /// Continues the commit within `budget`, and returns whether it is done.
    pub(super) fn commit(
        &mut self,
        commit: &Commit,
        budget: &mut u64,
        commits: &mut Vec<Committed>,
    ) -> Result<bool> {
        let mut pending = match self.pending.take() {
            Some(pending) => pending,
            None if self.is_applicable(commit) => PendingCommit {
                changes: self.changes_of(commit)?.with_checksum(),
                copying: false,
                ordinal: 0,
                last_change: BTreeMap::new(),
                blob_stages: Vec::new(),
                oids: Vec::new(),
            },
            None => return Ok(skip(commit)),
        };
        while *budget > 0 {
            let Some(change) = pending.changes.next_change()? else {
                if pending.copying {
                    commits.push(self.finish(commit, pending));
                    return Ok(true);
                }
                if !self.start_copying(commit, &mut pending)? {
                    return Ok(skip(commit));
                }
                continue;
            };
            *budget = budget.saturating_sub(cost(&change));
            pending.ordinal += 1;
            if !pending.copying {
                pending.last_change.insert(change.oid, pending.ordinal);
                pending.blob_stages.extend(change.blob);
            } else if pending.last_change.get(&change.oid) == Some(&pending.ordinal) {
                pending.last_change.remove(&change.oid);
                pending.oids.push(change.oid);
                self.copy(commit, change)?;
            }
        }
        self.pending = Some(pending);
        Ok(false)
    }

    fn is_applicable(&self, commit: &Commit) -> bool {
        commit.previous == self.meta.summary.last
            && commit.tid > commit.previous
            && commit
                .stage
                .is_none_or(|id| self.meta.stages.contains_key(&id))
    }

    fn changes_of(&self, commit: &Commit) -> Result<Scanner> {
        let inline = commit.changes.clone();
        let Some(stage) = commit.stage.and_then(|id| self.meta.stages.get(&id)) else {
            return Ok(Scanner::in_memory(inline));
        };
        let file = self.shared.files.open(FileName::Stage(stage.file))?;
        Ok(Scanner::new(file, 0..stage.contents.size).followed_by(inline))
    }

    /// Ends the first pass. Returns `false` if the commit names a stage that does not exist.
    fn start_copying(&mut self, commit: &Commit, pending: &mut PendingCommit) -> Result<bool> {
        let stages = &self.meta.stages;
        if let Some(stage) = commit.stage.and_then(|id| stages.get(&id))
            && pending.changes.checksum() != Some(stage.contents.checksum)
        {
            let error = StoreError::damaged("a stage file has a wrong checksum");
            return self.shared.checked(Err(error));
        }
        if !pending.blob_stages.iter().all(|id| stages.contains_key(id)) {
            return Ok(false);
        }
        (pending.changes, pending.copying, pending.ordinal) = (self.changes_of(commit)?, true, 0);
        let header = Header {
            tid: commit.tid,
            metadata: commit.metadata.clone(),
        };
        self.appender
            .begin(&header, None, self.meta.summary.pack.tid)?;
        Ok(true)
    }

    fn copy(&mut self, commit: &Commit, change: Change) -> Result<()> {
        let stage = change
            .blob
            .and_then(|id| self.meta.stages.get(&id).copied());
        if let Some(stage) = stage {
            self.link_blob(stage, FileName::Blob(change.oid, commit.tid))?;
        }
        let record = Record {
            oid: change.oid,
            tid: commit.tid,
            data: change.data,
            data_txn: change.data_txn,
            blob: stage.map(|stage| stage.contents),
        };
        self.appender.push(&record, None)
    }

    fn finish(&mut self, commit: &Commit, pending: PendingCommit) -> Committed {
        self.appender.finish();
        for stage in pending.blob_stages.into_iter().chain(commit.stage) {
            self.drop_stage(stage);
        }
        if let Some(highest) = pending.oids.iter().max() {
            self.raise_next_oid(highest.next());
        }
        let summary = &mut self.meta.summary;
        (summary.last, summary.new_history) = (commit.tid, false);
        summary.objects = summary.objects.saturating_add(commit.new_objects);
        let committed = Committed {
            tid: commit.tid,
            oids: pending.oids.into(),
        };
        self.shared
            .recent
            .lock()
            .add(commit.previous, committed.clone());
        committed
    }
}

fn cost(change: &Change) -> u64 {
    let data = change.data.as_ref().map_or(0, |data| data.len() as u64);
    RECORD_COST_BYTES + data + change.blob.map_or(0, |_| FILE_COST_BYTES)
}

/// Every node skips the same commits, so this cannot make states differ.
fn skip(commit: &Commit) -> bool {
    tracing::error!(tid = %commit.tid, previous = %commit.previous,
        "skipped a commit whose predecessor or stage is missing");
    true
}
