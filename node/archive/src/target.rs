//! Chooses the objects that restore a target, or that verify the newest base backup.

use standby_control::archive::{
    ARCHIVE_CONFLICT, ARCHIVE_DAMAGED, ARCHIVE_NOT_FOUND, TARGET_OUT_OF_RANGE,
};
use standby_core::{Epoch, Index, NewHistory};
use standby_interface::Jump;

use crate::catalog::{Base, Catalog, Range};
use crate::error::{Error, Result};
use crate::format::names::{BaseId, LogId};
use crate::limits::{JUMP_ENTRIES, JUMP_ENTRIES_PER_MS, LISTED_MAX};

/// Where a restore stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// At the end of the archive.
    Latest,
    /// At this etcd revision or ZEO transaction ID.
    Mark(u64),
    /// At this index.
    Index(Index),
}

/// Narrows the base backups that a restore may start from.
#[derive(Clone, Copy, Debug, Default)]
pub struct Choice {
    /// Only those of this history.
    pub history: Option<Epoch>,
    /// Only this one.
    pub base: Option<BaseId>,
}

impl Choice {
    /// Whether a restore may start from `base`.
    pub fn admits(self, base: &Base) -> bool {
        self.history.is_none_or(|epoch| epoch == base.history)
            && self.base.is_none_or(|id| id == base.id)
    }
}

/// The objects that a restore reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The state to start from.
    pub base: Base,
    /// The log to replay, as far as the target needs it.
    pub logs: Vec<LogId>,
    /// Where to stop.
    pub target: Target,
}

impl Plan {
    fn new(catalog: &Catalog, base: Base, target: Target) -> Self {
        let history = catalog.histories.get(&base.history).into_iter();
        let logs = history.flat_map(|history| history.logs_after(base.id.index));
        Self {
            base,
            logs: logs.collect(),
            target,
        }
    }
}

/// The error for a target outside the archive. It lists the newest ranges.
pub fn out_of_range(catalog: &Catalog, what: &str) -> Error {
    with_ranges(TARGET_OUT_OF_RANGE, catalog, what)
}

fn with_ranges(reason: &'static str, catalog: &Catalog, what: &str) -> Error {
    let ranges = catalog.ranges();
    let omitted = ranges.len().saturating_sub(LISTED_MAX);
    let earlier = (omitted > 0).then(|| format!("{omitted} earlier ranges"));
    let listed = ranges[omitted..].iter().map(Range::to_string);
    let listed = earlier
        .into_iter()
        .chain(listed)
        .collect::<Vec<_>>()
        .join(", ");
    let damage = catalog.damage().last().map(|error| format!("; {error}"));
    let damage = damage.unwrap_or_default();
    Error::new(reason, format!("{what}; restorable: {listed}{damage}"))
}

/// Fails unless the archive has a base backup to choose.
pub fn check_choice(catalog: &Catalog, choice: Choice) -> Result<()> {
    if catalog.bases().any(|base| choice.admits(base)) {
        return Ok(());
    }
    // A base backup whose manifest is damaged has no parts.
    let damaged = catalog
        .damaged()
        .filter(|(base, _)| choice.admits(base) && base.manifest.parts > 0);
    Err(match damaged.last() {
        Some((_, error)) => error.clone(),
        None if catalog.bases().next().is_none() => {
            let message = "the archive has no complete base backup with an intact manifest";
            Error::new(ARCHIVE_NOT_FOUND, message)
        }
        None => out_of_range(
            catalog,
            "the chosen history or base backup is not in the archive",
        ),
    })
}

/// Plans a restore. Whether the log reaches a [`Target::Mark`] shows only in the replay.
pub fn plan(catalog: &Catalog, choice: Choice, target: Target) -> Result<Plan> {
    check_choice(catalog, choice)?;
    let ranges = catalog.ranges();
    let range_of = |base: &Base| ranges.iter().find(|range| range.contains(base));
    // After a rollback or a forced promotion, an earlier range may have the mark for other data.
    let has_mark =
        |base: &&Base| matches!(target, Target::Mark(mark) if base.manifest.mark <= mark);
    let damaged = catalog
        .damaged()
        .filter(|(base, _)| choice.admits(base) && base.manifest.parts > 0);
    let damaged = damaged.filter(|(base, _)| has_mark(&base)).last();
    let reaches = |base: &&Base| match target {
        Target::Latest => true,
        Target::Mark(_) => has_mark(base),
        Target::Index(index) => {
            range_of(base).is_some_and(|range| (base.id.index..=range.end.index).contains(&index))
        }
    };
    let Some(base) = catalog
        .bases()
        .filter(|base| choice.admits(base))
        .rfind(reaches)
    else {
        return Err(out_of_range(
            catalog,
            "the target is older than the oldest base backup",
        ));
    };
    if let Some((newer, error)) = damaged
        && newer.order() > base.order()
        && range_of(newer) != range_of(base)
    {
        return Err(error.clone());
    }
    if let Some(range) = range_of(base).filter(|_| target == Target::Latest) {
        check_is_latest(catalog, choice, range)?;
    }
    // If `base` has losses, prefer an earlier base backup without any. Replaying the log from there
    // reaches the same state with nothing missing (B10).
    let whole = catalog.bases().rfind(|earlier| {
        earlier.manifest.losses == 0
            && earlier.order() <= base.order()
            && choice.admits(earlier)
            && range_of(earlier) == range_of(base)
    });
    Ok(Plan::new(catalog, *whole.unwrap_or(base), target))
}

/// Refuses to pass an older state off as the latest.
fn check_is_latest(catalog: &Catalog, choice: Choice, range: &Range) -> Result<()> {
    let is_chosen = choice.history.is_some() || choice.base.is_some();
    let newest = catalog.histories.keys().next_back();
    if let Some(newest) = newest.filter(|epoch| **epoch > range.history && !is_chosen) {
        let what = format!(
            "the history {} has no complete base backup; choose a time or an earlier history",
            newest.0
        );
        return Err(out_of_range(catalog, &what));
    }
    if catalog.forks.contains(&range.history) && choice.base.is_none() {
        let what = "two copies of the cluster have written the archive, so its end may be that of \
                    either; choose an earlier time";
        return Err(with_ranges(ARCHIVE_CONFLICT, catalog, what));
    }
    let history = catalog.histories.get(&range.history);
    let highest = history.map_or(Index(0), crate::catalog::History::highest_index);
    if highest > range.end.index {
        let what = format!(
            "the log object after index {} is missing, although the archive reaches index \
             {highest}; choose a time",
            range.end.index
        );
        return Err(with_ranges(ARCHIVE_DAMAGED, catalog, &what));
    }
    Ok(())
}

/// Plans a verification: a restore of the latest state, and a replay from the base backup before
/// the newest up to the newest, if the log connects them.
pub fn verification(catalog: &Catalog) -> Result<(Plan, Option<Plan>)> {
    let latest = plan(catalog, Choice::default(), Target::Latest)?;
    if let Some(error) = catalog.newest_damage() {
        return Err(error.clone());
    }
    if let Some(error) = catalog.bases().next_back().and_then(Base::incompleteness) {
        return Err(error);
    }
    let range = catalog.ranges().pop();
    let previous = catalog
        .bases()
        .rev()
        .skip(1)
        .find(|base| base.manifest.losses == 0);
    let previous = previous.filter(|base| range.is_some_and(|range| range.contains(base)));
    let target = Target::Index(latest.base.id.index);
    let replay = previous.map(|base| Plan::new(catalog, *base, target));
    Ok((latest, replay))
}

/// Whether `mark` is from before a restored cluster began, so that it belongs to a predecessor.
///
/// A cluster that kept its source's revisions has used the later ones again for other data, also where
/// retention has removed them since. So only a jump proves that a revision was never its own. A
/// transaction ID is a time, which two clusters do not share.
pub fn precedes(catalog: &Catalog, mark: u64, is_revision: bool) -> bool {
    // A base backup whose manifest is damaged has the mark 0.
    let oldest = catalog.all_bases().min_by_key(|base| base.order());
    oldest.is_some_and(|base| {
        let distance = base.manifest.mark.saturating_sub(mark);
        // The jump of a forced promotion is the cluster's own.
        let has_jumped = distance >= JUMP_ENTRIES && base.history == Epoch(0);
        distance > 0 && (has_jumped || !is_revision)
    })
}

/// The jump for a restore at `now_ms` from a source that began at `created_ms`. It grows with time,
/// so that a second restore does not reuse the revisions of the first.
pub fn jump(catalog: &Catalog, created_ms: u64, now_ms: u64) -> Jump {
    let bases = catalog
        .bases()
        .chain(catalog.damaged().map(|(base, _)| base));
    let marks = bases.map(|base| base.manifest.mark);
    let indexes = catalog
        .histories
        .values()
        .map(|history| history.highest_index().0);
    let since = now_ms.saturating_sub(created_ms);
    let entries = indexes.max().unwrap_or(0).saturating_add(JUMP_ENTRIES);
    let entries = entries.saturating_add(since.saturating_mul(JUMP_ENTRIES_PER_MS));
    Jump {
        highest_mark: marks.max().unwrap_or(0),
        entries: entries.min(NewHistory::BEYOND_MAX),
    }
}

#[cfg(test)]
mod tests;
