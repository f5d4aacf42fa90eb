//! Applies commands: changes the metadata, appends to files and publishes the result.

mod appender;
mod commit;
mod stages;

use std::collections::BTreeSet;
use std::sync::Arc;

use standby_core::{Entry, EntryKind, Epoch, NewHistory};
use standby_interface::Rebase;
use standby_zeo_protocol::Oid;

pub(crate) use appender::Appender;
use commit::PendingCommit;

use crate::command::Command;
use crate::committed::Committed;
use crate::error::{Result, StoreError};
use crate::files::FileName;
use crate::limits::CHECKPOINT_BYTES;
use crate::meta::{Meta, PackPoint};
use crate::view::Shared;

/// What the next checkpoint must make durable.
#[derive(Default)]
pub(crate) struct Unsynced {
    /// Whether anything changed.
    pub any: bool,
    pub files: BTreeSet<FileName>,
    pub bytes: u64,
    pub records: usize,
    pub garbage: Vec<(PackPoint, Vec<Oid>)>,
    /// Stage files to remove afterwards. Until then a replay may need them.
    pub released_stages: Vec<u64>,
}

/// The state that only one thread at a time may change.
pub(crate) struct Writer {
    pub shared: Arc<Shared>,
    pub meta: Meta,
    pub appender: Appender,
    pub unsynced: Unsynced,
    next_stage_file: u64,
    /// A large commit that is partly applied.
    pending: Option<PendingCommit>,
    /// Whether objects changed whose new revisions the cache of heads was not given.
    heads_stale: bool,
}

impl Writer {
    pub fn new(shared: &Arc<Shared>, meta: Meta) -> Self {
        let last_stage_file = meta.stage_files().map(|stage| stage.file).max();
        Self {
            shared: Arc::clone(shared),
            appender: Appender::new(shared),
            unsynced: Unsynced::default(),
            next_stage_file: last_stage_file.map_or(0, |file| file + 1),
            meta,
            pending: None,
            heads_stale: false,
        }
    }

    /// How many checkpoints' worth of changes are unsynced.
    pub fn backlog(&self) -> u64 {
        let records = self.unsynced.records / self.shared.options.checkpoint_records.max(1);
        (records as u64).max(self.unsynced.bytes / CHECKPOINT_BYTES)
    }

    /// Applies and publishes a prefix of `entries`, and returns its length.
    pub fn apply(&mut self, entries: &[Entry], commits: &mut Vec<Committed>) -> Result<usize> {
        let mut applied = 0;
        let mut budget = self.shared.options.step_bytes.max(1);
        for entry in entries {
            if budget == 0 || !self.apply_entry(entry, &mut budget, commits)? {
                break;
            }
            self.meta.applied = entry.position;
            applied += 1;
        }
        self.publish()?;
        Ok(applied)
    }

    /// Returns whether the entry is fully applied.
    fn apply_entry(
        &mut self,
        entry: &Entry,
        budget: &mut u64,
        commits: &mut Vec<Committed>,
    ) -> Result<bool> {
        match entry.kind {
            EntryKind::Open => return self.open_epoch(&entry.payload).map(|()| true),
            EntryKind::Clock => return Ok(true),
            EntryKind::Data => {}
        }
        match Command::decode(entry.payload.clone())? {
            Command::BeginTerm => self.drop_transactions(),
            Command::ReserveOids { end } => self.raise_next_oid(end),
            Command::Piece { stage, bytes } => {
                let extended = self.extend_stage(self.meta.stages.get(&stage).copied(), &bytes)?;
                self.meta.stages.insert(stage, extended);
            }
            Command::DropStage { stage } => self.drop_stage(stage),
            Command::Commit(commit) => return self.commit(&commit, budget, commits),
            Command::Pack { tid } => {
                let summary = &mut self.meta.summary;
                if (summary.pack.tid..=summary.last).contains(&tid) {
                    summary.pack.tid = tid;
                    summary.pack.sequence += 1;
                }
            }
            Command::Garbage { oids } => {
                self.meta.summary.pack.sequence += 1;
                self.unsynced.garbage.push((self.meta.summary.pack, oids));
            }
        }
        Ok(true)
    }

    /// After a forced promotion, skips the oids that the lost entries may have reserved.
    fn open_epoch(&mut self, payload: &[u8]) -> Result<()> {
        if payload.is_empty() {
            return Ok(());
        }
        let history = NewHistory::decode(payload)
            .ok_or_else(|| StoreError::damaged("an epoch entry has an unknown payload"))?;
        let summary = &mut self.meta.summary;
        if history.epoch > summary.history {
            summary.history = history.epoch;
            summary.begin_history(history.beyond);
        }
        Ok(())
    }

    /// Makes a restored state the start of a new cluster.
    pub fn rebase(&mut self, rebase: Rebase) -> Result<()> {
        (self.meta.applied, self.meta.summary.history) = (rebase.position, Epoch(0));
        self.drop_transactions();
        if let Some(jump) = rebase.jump {
            self.meta.summary.begin_history(jump.entries);
        }
        self.publish()
    }

    fn raise_next_oid(&mut self, at_least: Oid) {
        self.meta.summary.next_oid = self.meta.summary.next_oid.max(at_least);
    }

    /// Forgets a partly applied commit. Its records remain for the caller to discard.
    pub fn abandon_commit(&mut self) {
        self.pending = None;
    }

    /// Writes buffered frames, and shows readers their index entries and the metadata at once.
    pub fn publish(&mut self) -> Result<()> {
        self.unsynced.any = true;
        let appended = self.appender.flush(&mut self.unsynced)?;
        let heads = &self.shared.heads;
        let mut view = self.shared.view.write();
        let last = self.meta.summary.last;
        if self.heads_stale && last != view.summary.last {
            heads.clear();
            view.generation += 1;
            self.heads_stale = false;
        }
        for (id, file) in appended.files {
            view.set_file(id, file);
        }
        view.overlay.transactions.extend(appended.transactions);
        for (oid, revision) in appended.revisions {
            view.overlay.revisions.insert((oid, revision.tid), revision);
            if revision.tid <= last {
                heads.insert(oid, revision);
            } else {
                self.heads_stale = true;
            }
        }
        view.publish(&self.meta);
        Ok(())
    }

    /// Makes the next change of the last tid clear the cache of heads.
    pub fn expect_unseen_revisions(&mut self) {
        self.heads_stale = true;
    }
}
