//! Decides what to delete (B5). A base backup is first retired, which hides it from new restores,
//! and is deleted with its log only after a delay, so that a running restore finds its objects.

use standby_core::Epoch;

use crate::catalog::{Base, Catalog, Unusable};
use crate::clock::is_future;
use crate::format::names::{BaseId, LogId, TipId};
use crate::limits::RETENTION_STEADY_MS;

/// What to keep.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// Any time this far back stays restorable.
    pub window_ms: u64,
    /// The time between retiring and deleting.
    pub delay_ms: u64,
    /// Also keep the last verified base backup and everything after it.
    pub keep_verified: bool,
}

impl Policy {
    /// The time by which objects expire; `None` while the archiver's clock has not been steady (B7).
    pub(crate) fn now_ms(self, catalog: &Catalog, now: Now) -> Option<u64> {
        let needed_ms = RETENTION_STEADY_MS.min(self.window_ms).min(self.delay_ms);
        // Time has passed only if both the archiver's clock and the store's say so.
        (now.steady_ms >= needed_ms).then(|| now.unix_ms.min(catalog.stored_ms))
    }
}

/// One step of a cleanup, in a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Hide a base backup.
    Retire(Epoch, BaseId),
    /// Delete a retired base backup.
    DeleteBase(Epoch, BaseId),
    /// Delete a log object.
    DeleteLog(Epoch, LogId),
    /// Delete a tip.
    DeleteTip(Epoch, TipId),
}

/// A reading of the archiver's clock.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Milliseconds since 1970.
    pub unix_ms: u64,
    /// For how long the clock has not stepped.
    pub steady_ms: u64,
}

/// The oldest base backup to keep, if the window needs nothing before it. A base backup is as young
/// as any clock says (B7). One from the future has no age, and expires with its successor.
fn oldest_kept(catalog: &Catalog, policy: Policy, now_ms: u64) -> Option<&Base> {
    let bases: Vec<_> = catalog.bases().collect();
    let start_ms = now_ms.saturating_sub(policy.window_ms);
    let times = bases
        .iter()
        .map(|base| base.id.unix_ms.max(base.unix_ms()).max(base.stored_ms));
    let dated = times.enumerate().filter(|(_, ms)| !is_future(*ms, now_ms));
    let (covering, _) = dated.take_while(|(_, ms)| *ms <= start_ms).last()?;
    let verified = bases
        .iter()
        .rposition(|base| policy.keep_verified && base.verified_ms.is_some());
    let at = covering.min(bases.len().checked_sub(2)?);
    Some(bases[verified.map_or(at, |verified| verified.min(at))])
}

/// The steps that are due, which are independent of each other. `running` is being uploaded.
pub fn plan(catalog: &Catalog, policy: Policy, running: Option<BaseId>, now: Now) -> Vec<Step> {
    let Some(now_ms) = policy.now_ms(catalog, now) else {
        return Vec::new();
    };
    let oldest = oldest_kept(catalog, policy, now_ms);
    // A damaged base backup stays as long as an intact one, because its part or key may return.
    let all = catalog
        .bases()
        .chain(catalog.damaged().map(|(base, _)| base));
    // Keep the last base backup without losses. It and its log have what later ones lack (B10).
    let is_whole = |base: &&Base| base.manifest.losses == 0;
    let last_whole = catalog.bases().rfind(is_whole).map(Base::order);
    let all = all.filter(|base| !is_whole(base) || Some(base.order()) < last_whole);
    let expired = all.filter(|base| Some(base.order()) < oldest.map(Base::order));
    let mut steps: Vec<_> = expired
        .map(|base| Step::Retire(base.history, base.id))
        .collect();

    let is_old = |since_ms: u64| since_ms.saturating_add(policy.delay_ms) <= now_ms;
    for (&epoch, history) in &catalog.histories {
        let mut kept: Vec<_> = history.bases.keys().chain(history.damaged.keys()).collect();
        for (id, unusable) in &history.unusable {
            match *unusable {
                Unusable::Retired(ms) if is_old(ms) => {
                    steps.push(Step::DeleteBase(epoch, *id));
                    continue;
                }
                Unusable::Unfinished(ms) if running != Some(*id) && is_old(ms) => {
                    steps.push(Step::Retire(epoch, *id));
                }
                _ => {}
            }
            kept.push(id);
        }
        // A base backup that is absent from one listing releases no log within the window.
        let floor = kept.into_iter().map(|id| id.index).min();
        let is_unused = |index| {
            floor.is_none_or(|floor| index <= floor)
                && oldest.is_some_and(|base| (epoch, index) <= (base.history, base.id.index))
        };
        let logs = history.logs.keys().filter(|log| is_unused(log.last.index));
        steps.extend(logs.map(|log| Step::DeleteLog(epoch, *log)));
        // The last tip of an index dates the next entry, and stays as long as that one.
        let tips = history.tips.iter().copied();
        let tips = tips
            .filter(|tip| is_unused(tip.index.next()) || history.tip_at(tip.index) != Some(*tip));
        steps.extend(tips.map(|tip| Step::DeleteTip(epoch, tip)));
    }
    steps
}

#[cfg(test)]
mod tests;
