//! An archiver's decisions: where its log continues, and when it takes a base backup. Log and base
//! backups are uploaded concurrently, and the log starts at the position of the first base backup.

use std::collections::BTreeSet;

use standby_control::archive::{ARCHIVE_CONFLICT, ARCHIVE_DAMAGED, SOURCE_UNREACHABLE};
use standby_core::feed::BaseInfo;
use standby_core::{Epoch, Index};

use crate::batch::Cursor;
use crate::catalog::{Base, Catalog, Range};
use crate::clock::is_future;
use crate::error::{Error, Result};
use crate::format::names::{BaseId, LogId, TipId};
use crate::format::record::{Manifest, Tip};
use crate::limits::{GAP_DELAY_MS, LOG_PER_BASE_BYTES};
use crate::stamp::{Likeness, Trail};

/// Why a base backup is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// No base backup leads to the log: it is the first, or follows a gap or a forced promotion.
    Unanchored,
    /// The source's log contradicts the archive's, which only a new history explains.
    Diverged,
    /// The newest base backup, or the log after it, is lost or unreadable (B8).
    Damaged,
    /// There are keys, but the latest state needs an unencrypted object.
    Unencrypted,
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
    /// The histories that two clusters have written, and that therefore take no more objects (B3).
    forks: BTreeSet<Epoch>,
    running: Option<Base>,
    /// The latest tip, which may not be uploaded yet.
    tip: Option<(Epoch, Tip)>,
    /// The sequence number of the last tip whose upload began.
    tip_sequence: u64,
    /// The cursor that a base backup has just set, so that there is no earlier log to mix with.
    fresh: Option<Cursor>,
    /// A cursor, since when sources could not continue the log there, and their names.
    lacking: Option<(Cursor, u64, Vec<String>)>,
    /// The last log object that has vanished although a base backup leads to it.
    lost: Option<(Epoch, LogId)>,
    /// What a listing has taken from the latest state, until that can be restored again.
    broken: Option<Error>,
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
        self.cursor.filter(|cursor| !self.is_forked(cursor.history))
    }

    /// Whether two clusters have written `history`.
    pub fn is_forked(&self, history: Epoch) -> bool {
        self.forks.contains(&history)
    }

    /// Another cluster has written `history` too.
    pub fn forked(&mut self, history: Epoch) {
        self.forks.insert(history);
    }

    /// The error of the newest history, if that is forked.
    pub fn fork(&self) -> Option<Error> {
        let message = "two clusters with one ID have written this archive, as after a volume was \
                       cloned; back up to another URL, and keep this archive";
        (self.is_forked(self.history)).then(|| Error::new(ARCHIVE_CONFLICT, message))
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
        let was_anchored = self.is_anchored();
        self.forks.extend(&catalog.forks);
        let before = std::mem::replace(&mut self.catalog, catalog);
        self.catalog.merge(self.recent.clone());
        self.ranges = self.catalog.ranges();
        let newest = self.catalog.histories.keys().next_back().copied();
        self.history = self.history.max(newest.unwrap_or_default());
        if !std::mem::replace(&mut self.is_listed, true) {
            self.cursor = self.next_start(None);
        }
        let known = before.histories.iter();
        let known =
            known.flat_map(|(epoch, history)| history.logs.keys().map(|log| (*epoch, *log)));
        self.lost = self.lost.into_iter().chain(known).rfind(|(epoch, log)| {
            let ends_range = |range: &Range| {
                range.history == *epoch
                    && (log.first..=log.last.index).contains(&range.end.index.next())
            };
            self.ranges.iter().any(ends_range)
                && !self.catalog.histories[epoch].logs.contains_key(log)
        });
        // Another archiver may have begun a new history.
        if self.is_anchored()
            || self
                .cursor
                .is_some_and(|cursor| cursor.history < self.history)
        {
            self.broken = None;
        } else if was_anchored {
            let vanished = || Error::new(ARCHIVE_DAMAGED, "the newest base backup is missing");
            self.broken = Some(self.damage().unwrap_or_else(vanished));
        }
    }

    /// An object within the retention that is lost or unreadable.
    pub fn damage(&self) -> Option<Error> {
        let lost = self
            .lost
            .map(|(_, log)| Error::missing(&format!("log/{log}")));
        lost.or_else(|| self.catalog.damage().last().cloned())
            .or_else(|| self.catalog.bases().next_back()?.incompleteness())
    }

    /// The damage that the next base backup fixes.
    pub fn unrepaired(&self) -> Option<&Error> {
        self.catalog.newest_damage().or(self.broken.as_ref())
    }

    /// The last position that the newest history holds, or is about to.
    pub fn head(&self) -> Option<Cursor> {
        let history = self.history;
        let running = self.running.map(|base| (base.history, base.id.position()));
        let cursors = self.catalog.head(history).into_iter().chain(self.cursor);
        let all = running
            .into_iter()
            .chain(cursors.map(|at| (at.history, at.position)));
        let all = all.filter_map(|(epoch, position)| (epoch == history).then_some(position));
        let position = all.max_by_key(|position| position.index)?;
        Some(Cursor { history, position })
    }

    fn all_bases(&self) -> impl Iterator<Item = &Base> {
        self.catalog.all_bases().chain(&self.running)
    }

    /// Where to find the stamp of the log that ends at `end`.
    pub fn trail(&self, end: Cursor) -> Trail {
        self.catalog.trail(end, self.running.as_ref())
    }

    /// Decides whether a source may continue the log at `at`, given how its log compares there and
    /// at the [head](Self::head). Without proof, it counts as [released](Self::released) (B3).
    pub fn compared(&mut self, at: Cursor, here: Likeness, head: Likeness) -> Likeness {
        match (here, head) {
            (_, Likeness::Different) => {
                self.diverged(at);
                Likeness::Different
            }
            (Likeness::Same, Likeness::Same) => Likeness::Same,
            (Likeness::Unknown, _) if self.fresh == Some(at) => Likeness::Same,
            _ => Likeness::Unknown,
        }
    }

    /// The first place after `lost` from which the log would continue a base backup.
    fn next_start(&self, lost: Option<Index>) -> Option<Cursor> {
        // Filling in for an unreadable object could overwrite it, and its key may still be found.
        let is_open = |range: &&Range| {
            let unreadable = &self.catalog.histories[&range.history].unreadable_logs;
            unreadable
                .last()
                .is_none_or(|log| log.last.index <= range.end.index)
        };
        let ends = self
            .ranges
            .iter()
            .filter(is_open)
            .map(|range| (range.history, range.end));
        let running = self.running.map(|base| (base.history, base.id.position()));
        let starts = ends.chain(running);
        let mut starts = starts.map(|(history, position)| Cursor { history, position });
        starts.find(|start| start.history == self.history && Some(start.position.index) > lost)
    }

    fn add(&mut self, change: impl Fn(&mut Catalog)) {
        change(&mut self.catalog);
        change(&mut self.recent);
        self.ranges = self.catalog.ranges();
    }

    /// A source continues the log.
    pub fn accepted(&mut self) {
        (self.is_diverged, self.fresh) = (false, None);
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
        (self.tip, self.lacking) = (Some((history, tip)), None);
    }

    /// Names the latest tip for its upload, unless the archive has it.
    pub fn next_tip(&mut self) -> Option<(Epoch, TipId)> {
        let (history, Tip { index, unix_ms }) =
            self.tip.filter(|(epoch, _)| !self.is_forked(*epoch))?;
        let stored = self
            .catalog
            .histories
            .get(&history)
            .and_then(|history| history.tip_at(index));
        if stored.is_some_and(|tip| tip.unix_ms == unix_ms) {
            return None;
        }
        // An upload that failed may have been stored.
        let sequence = self.tip_sequence.max(stored.map_or(0, |tip| tip.sequence)) + 1;
        self.tip_sequence = sequence;
        Some((
            history,
            TipId {
                index,
                sequence,
                unix_ms,
            },
        ))
    }

    /// A tip is uploaded.
    pub fn tip_uploaded(&mut self, history: Epoch, id: TipId) {
        self.add(|catalog| _ = catalog.history_mut(history).tips.insert(id));
    }

    /// `source` has released the entries after `at` (B1). Returns whether the archive gets a gap there,
    /// because all `sources` have answered so, or the others have had time to restart.
    pub fn released(&mut self, at: Cursor, source: &str, sources: usize, now_ms: u64) -> bool {
        let earlier = self.lacking.take().filter(|(cursor, ..)| *cursor == at);
        let (_, since_ms, mut names) = earlier.unwrap_or((at, now_ms, Vec::new()));
        if !names.iter().any(|name| name == source) {
            names.push(source.to_owned());
        }
        if names.len() < sources && now_ms.abs_diff(since_ms) < GAP_DELAY_MS {
            self.lacking = Some((at, since_ms, names));
            return false;
        }
        if self.cursor == Some(at) {
            (self.cursor, self.is_diverged) = (self.next_start(Some(at.position.index)), false);
        }
        true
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

    /// The latest request that the newest base backup satisfies, while `requested_ms` is wanted. It
    /// records its request, because the source's clock may be behind the operator's. A time from the
    /// future satisfies no other request (B7).
    pub fn base_covers_ms(&self, requested_ms: u64, now_ms: u64) -> u64 {
        self.catalog.bases().next_back().map_or(0, |base| {
            let began_ms = Some(base.id.unix_ms.min(base.unix_ms()));
            let began_ms = began_ms.filter(|ms| !is_future(*ms, now_ms)).unwrap_or(0);
            let recorded_ms = base.manifest.requested_unix_ms;
            let counts = recorded_ms == requested_ms || !is_future(recorded_ms, began_ms);
            began_ms.max(if counts { recorded_ms } else { 0 })
        })
    }

    /// Why a base backup is due, if one no older than `requested_ms` is wanted.
    pub fn base_due(&self, requested_ms: u64, now_ms: u64) -> Option<Cause> {
        if !self.is_listed {
            return None;
        }
        if self.is_diverged || self.is_forked(self.history) {
            return Some(Cause::Diverged);
        }
        if self.unrepaired().is_some() {
            return Some(Cause::Damaged);
        }
        let newest = self.catalog.bases().next_back();
        let Some(newest) = newest.filter(|_| self.is_anchored()) else {
            return Some(Cause::Unanchored);
        };
        if requested_ms > self.base_covers_ms(requested_ms, now_ms) {
            return Some(Cause::Requested);
        }
        let history = self.catalog.histories.get(&newest.history)?;
        if history.plain_bases.contains(&newest.id) || history.plain_through > newest.id.index {
            return Some(Cause::Unencrypted);
        }
        let later = history
            .logs
            .iter()
            .rev()
            .take_while(|(log, _)| log.first > newest.id.index);
        let bytes: u64 = later.map(|(_, bytes)| bytes).sum();
        (bytes > newest.manifest.bytes.max(LOG_PER_BASE_BYTES)).then_some(Cause::LongLog)
    }

    /// Admits a snapshot as the running base backup, unless it would mix two histories (B3).
    /// `before` is the head from before the snapshot was requested, and how the source compares there.
    pub fn begin_base(
        &mut self,
        info: BaseInfo,
        before: Option<(Cursor, Likeness)>,
        attempt: u32,
        manifest: Manifest,
    ) -> Result<Base> {
        let position = info.position;
        let history = info.history;
        if history < self.history {
            let message = format!(
                "the archive has the newer history {}, which the source lacks; if a copy of the \
                 cluster has begun it, back up to another URL, and keep this archive",
                self.history.0
            );
            return Err(Error::new(ARCHIVE_CONFLICT, message));
        }
        if let Some(error) = self.fork().filter(|_| history == self.history) {
            return Err(error);
        }
        let before = before.filter(|(head, _)| head.history == history);
        let differs = |(head, likeness): &(Cursor, Likeness)| {
            let same = self
                .all_bases()
                .filter(|base| base.history == history && base.id.position() == position);
            let mut marks = same
                .filter(|base| base.manifest.parts > 0)
                .map(|base| base.manifest.mark);
            self.is_diverged
                || *likeness == Likeness::Different
                || head.position.index == position.index && head.position != position
                || marks.any(|mark| mark != info.mark)
        };
        if let Some((cursor, _)) = before.filter(differs) {
            let message = format!(
                "the archive ends at {}, which is not in the cluster's log although no promotion \
                 was forced; the cluster was rolled back or cloned, so back up to another URL, and \
                 keep this archive, which may have writes that the cluster lacks",
                cursor.position
            );
            return Err(Error::new(ARCHIVE_CONFLICT, message));
        }
        if before.is_some_and(|(head, _)| head.position.index > position.index) {
            let message = format!("the source is at {position}, which is behind the archive");
            return Err(Error::new(SOURCE_UNREACHABLE, message));
        }
        self.history = history;
        if self.cursor.is_none_or(|cursor| cursor.history < history) {
            (self.cursor, self.is_diverged) = (Some(Cursor { history, position }), false);
            self.fresh = self.cursor;
        }
        let id = BaseId {
            index: position.index,
            epoch: position.epoch,
            unix_ms: info.unix_ms,
            attempt,
        };
        let sequence = self.all_bases().map(|base| base.manifest.sequence).max();
        let manifest = Manifest {
            mark: info.mark,
            sequence: sequence.unwrap_or(0).saturating_add(1),
            ..manifest
        };
        Ok(*self.running.insert(Base {
            history,
            id,
            manifest,
            verified_ms: None,
            stored_ms: 0,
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
            self.broken = None;
            self.add(|catalog| {
                let history = catalog.history_mut(base.history);
                history.unusable.remove(&base.id);
                history.damaged.remove(&base.id);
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
