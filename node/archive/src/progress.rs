//! An archiver's decisions: where its log continues, and when it takes a base backup. Log and base
//! backups are uploaded concurrently, and the log starts at the position of the first base backup.

use standby_control::archive::{ARCHIVE_CONFLICT, SOURCE_UNREACHABLE};
use standby_core::feed::BaseInfo;
use standby_core::{Epoch, Index};

use crate::batch::Cursor;
use crate::catalog::{Base, Catalog, Range};
use crate::error::{Error, Result};
use crate::format::names::{BaseId, LogId};
use crate::format::record::Tip;
use crate::limits::LOG_PER_BASE_BYTES;

/// Why a base backup is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// No base backup leads to the log: it is the first, or follows a gap or a forced promotion.
    Unanchored,
    /// The source's log contradicts the archive's, which only a new history explains.
    Diverged,
    /// A schedule or a user asked for it.
    Requested,
    /// Replaying the log would take longer than reading a new base backup.
    LongLog,
}

/// What an archiver knows of its archive.
#[derive(Debug, Default)]
pub struct Progress {
    catalog: Catalog,
    ranges: Vec<Range>,
    is_listed: bool,
    /// What was uploaded since the current listing began, which may have missed it.
    recent: Catalog,
    /// The log is archived through here; `None` until a base backup begins.
    cursor: Option<Cursor>,
    /// The highest history that is known to exist.
    history: Epoch,
    is_diverged: bool,
    running: Option<Base>,
    /// The latest tip, which may not be uploaded yet.
    tip: Option<(Epoch, Tip)>,
}

impl Progress {
    /// The archive's objects.
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// The restorable ranges, oldest first.
    pub fn ranges(&self) -> &[Range] {
        &self.ranges
    }

    /// Whether the archive was listed.
    pub fn is_listed(&self) -> bool {
        self.is_listed
    }

    /// Where the log continues.
    pub fn cursor(&self) -> Option<Cursor> {
        self.cursor
    }

    /// The base backup that is being uploaded.
    pub fn running(&self) -> Option<&Base> {
        self.running.as_ref()
    }

    /// Call before each listing.
    pub fn begin_listing(&mut self) {
        self.recent = Catalog::default();
    }

    /// Takes a listing. After the first, the log continues at the earliest gap, which the source
    /// may still be able to fill.
    pub fn listed(&mut self, catalog: Catalog) {
        self.catalog = catalog;
        self.catalog.merge(self.recent.clone());
        self.ranges = self.catalog.ranges();
        let newest = self.catalog.histories.keys().next_back().copied();
        self.history = self.history.max(newest.unwrap_or_default());
        if !std::mem::replace(&mut self.is_listed, true) {
            self.cursor = self.next_start(None);
        }
    }

    /// The first place after `lost` from which the log would continue a base backup.
    fn next_start(&self, lost: Option<Index>) -> Option<Cursor> {
        let ends = self.ranges.iter().map(|range| (range.history, range.end));
        let running = self.running.map(|base| (base.history, base.id.position()));
        let starts = ends.chain(running);
        let mut starts = starts.map(|(history, position)| Cursor { history, position });
        starts.find(|it| it.history == self.history && Some(it.position.index) > lost)
    }

    fn add(&mut self, change: impl Fn(&mut Catalog)) {
        change(&mut self.catalog);
        change(&mut self.recent);
        self.ranges = self.catalog.ranges();
    }

    /// A source continues the log.
    pub fn accepted(&mut self) {
        self.is_diverged = false;
    }

    /// The log object `id`, which follows `start`, is uploaded.
    pub fn log_uploaded(&mut self, start: Cursor, id: LogId, bytes: u64) {
        self.add(|catalog| _ = catalog.history_mut(start.history).logs.insert(id, bytes));
        if let Some(cursor) = self.cursor.as_mut().filter(|cursor| **cursor == start) {
            cursor.position = id.last;
        }
    }

    /// Everything committed is archived.
    pub fn caught_up(&mut self, history: Epoch, tip: Tip) {
        self.tip = Some((history, tip));
    }

    /// A tip is uploaded.
    pub fn tip_uploaded(&mut self, history: Epoch, tip: Tip) {
        self.add(|catalog| catalog.history_mut(history).tip = Some(tip));
    }

    /// The source has released the entries after `at` (B1).
    pub fn released(&mut self, at: Cursor) {
        if self.cursor == Some(at) {
            (self.cursor, self.is_diverged) = (self.next_start(Some(at.position.index)), false);
        }
    }

    /// The source's log does not contain `at`.
    pub fn diverged(&mut self, at: Cursor) {
        self.is_diverged |= self.cursor == Some(at);
    }

    /// The log continues in a new history, which a listing may have shown already.
    pub fn history_began(&mut self, history: Epoch) {
        self.history = self.history.max(history);
        if self.cursor.is_some_and(|cursor| cursor.history < history) {
            self.cursor = self.next_start(None);
        }
    }

    /// Whether a complete base backup leads to the end of the archived log.
    fn is_anchored(&self) -> bool {
        let newest = self.ranges.last().zip(self.cursor);
        newest.is_some_and(|(range, cursor)| {
            range.history == cursor.history && range.end.index >= cursor.position.index
        })
    }

    /// Whether the newest range has ended, and the next one awaits its base backup.
    pub fn has_gap(&self) -> bool {
        !self.ranges.is_empty() && !self.is_anchored()
    }

    /// Everything that was committed at this time can be restored.
    pub fn complete_until_ms(&self) -> u64 {
        self.ranges.last().map_or(0, |range| {
            let applies = |(history, tip): &(Epoch, Tip)| {
                *history == range.history && tip.index <= range.end.index
            };
            let tip = self.tip.filter(applies);
            range.until_ms.max(tip.map_or(0, |(_, tip)| tip.unix_ms))
        })
    }

    /// The latest request that a complete base backup satisfies. A base backup records the request,
    /// because the source's clock may be behind the operator's.
    pub fn base_covers_ms(&self) -> u64 {
        let covers = |base: &Base| base.id.unix_ms.max(base.manifest.requested_unix_ms);
        self.catalog.bases().map(covers).max().unwrap_or(0)
    }

    /// Why a base backup is due, if one no older than `requested_ms` is wanted.
    pub fn base_due(&self, requested_ms: u64) -> Option<Cause> {
        if !self.is_listed {
            return None;
        }
        if self.is_diverged {
            return Some(Cause::Diverged);
        }
        let newest = self.catalog.bases().next_back();
        let Some(newest) = newest.filter(|_| self.is_anchored()) else {
            return Some(Cause::Unanchored);
        };
        if requested_ms > self.base_covers_ms() {
            return Some(Cause::Requested);
        }
        let logs = self.catalog.histories.get(&newest.history)?.logs.iter();
        let later = logs
            .rev()
            .take_while(|(log, _)| log.first > newest.id.index);
        let bytes: u64 = later.map(|(_, bytes)| bytes).sum();
        (bytes > newest.manifest.bytes.max(LOG_PER_BASE_BYTES)).then_some(Cause::LongLog)
    }

    /// Admits a snapshot as the running base backup, unless it would mix two histories (B3).
    /// `before` is the cursor from before the snapshot was requested.
    pub fn begin_base(
        &mut self,
        info: BaseInfo,
        before: Option<Cursor>,
        attempt: u32,
    ) -> Result<Base> {
        let (position, history) = (info.position, info.history);
        let before = before.filter(|cursor| cursor.history == history);
        if let Some(cursor) = before.filter(|_| self.is_diverged) {
            let message = format!(
                "the archive ends at {}, which is not in the cluster's log although no promotion \
                 was forced; the cluster was rolled back or cloned, so use another URL",
                cursor.position
            );
            return Err(Error::new(ARCHIVE_CONFLICT, message));
        }
        if history < self.history || before.is_some_and(|it| it.position.index > position.index) {
            let message = format!("the source is at {position}, which is behind the archive");
            return Err(Error::new(SOURCE_UNREACHABLE, message));
        }
        self.history = history;
        if self.cursor.is_none_or(|cursor| cursor.history < history) {
            (self.cursor, self.is_diverged) = (Some(Cursor { history, position }), false);
        }
        let id = BaseId {
            index: position.index,
            epoch: position.epoch,
            unix_ms: info.unix_ms,
            attempt,
        };
        let manifest = crate::format::record::Manifest {
            mark: info.mark,
            ..Default::default()
        };
        Ok(*self.running.insert(Base {
            history,
            id,
            manifest,
            verified_ms: None,
        }))
    }

    /// Records how much of the running base backup is uploaded.
    pub fn base_advanced(&mut self, bytes: u64) {
        if let Some(running) = &mut self.running {
            running.manifest.bytes = bytes;
        }
    }

    /// The running base backup is `complete`, or has failed.
    pub fn end_base(&mut self, complete: Option<Base>) {
        self.running = None;
        if let Some(base) = complete {
            self.add(|catalog| {
                let history = catalog.history_mut(base.history);
                history.unusable.remove(&base.id);
                history.bases.insert(base.id, base);
            });
        }
    }

    /// A listing shows that a base backup was verified.
    pub fn verified(&mut self, history: Epoch, id: BaseId, unix_ms: u64) {
        let history = self.catalog.histories.get_mut(&history);
        if let Some(base) = history.and_then(|history| history.bases.get_mut(&id)) {
            base.verified_ms = Some(unix_ms);
        }
    }
}

#[cfg(test)]
mod tests;
