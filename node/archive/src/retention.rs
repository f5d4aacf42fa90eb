//! Decides what to delete (B5). A base backup is first retired, which hides it from new restores,
//! and is deleted with its log only after a delay, so that a running restore finds its objects.

use standby_core::Epoch;

use crate::catalog::Catalog;
use crate::format::names::{BaseId, LogId};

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

/// One step of a cleanup, in a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Hide a base backup.
    Retire(Epoch, BaseId),
    /// Delete a retired base backup.
    DeleteBase(Epoch, BaseId),
    /// Delete a log object.
    DeleteLog(Epoch, LogId),
    /// Delete the tip of a history that has nothing else.
    DeleteTip(Epoch),
}

/// The steps that are due, which are independent of each other. `running` is being uploaded.
pub fn plan(catalog: &Catalog, policy: Policy, running: Option<BaseId>, now_ms: u64) -> Vec<Step> {
    let bases: Vec<_> = catalog.bases().collect();
    let start_ms = now_ms.saturating_sub(policy.window_ms);
    let covering = bases.iter().rposition(|base| base.id.unix_ms <= start_ms);
    let verified = bases.iter().rposition(|base| base.verified_ms.is_some());
    let keep_from = covering.unwrap_or(0).min(bases.len().saturating_sub(2));
    let keep_from = keep_from.min(
        verified
            .filter(|_| policy.keep_verified)
            .unwrap_or(usize::MAX),
    );
    let expired = bases[..keep_from].iter();
    let mut steps: Vec<_> = expired
        .map(|base| Step::Retire(base.history, base.id))
        .collect();

    let is_old = |since_ms: u64| since_ms.saturating_add(policy.delay_ms) <= now_ms;
    let newest = bases.last().map(|base| base.history);
    for (&epoch, history) in &catalog.histories {
        let mut kept: Vec<_> = history.bases.keys().map(|id| id.index).collect();
        for (&id, retired_ms) in &history.unusable {
            match *retired_ms {
                Some(retired_ms) if is_old(retired_ms) => {
                    steps.push(Step::DeleteBase(epoch, id));
                    continue;
                }
                None if running != Some(id) && is_old(id.unix_ms) => {
                    steps.push(Step::Retire(epoch, id));
                }
                _ => {}
            }
            kept.push(id.index);
        }
        let floor = kept.into_iter().min();
        let is_over = floor.is_none() && Some(epoch) < newest;
        let is_unused = |log: &&LogId| is_over || Some(log.last.index) <= floor;
        let unused = history.logs.keys().filter(is_unused);
        steps.extend(unused.map(|log| Step::DeleteLog(epoch, *log)));
        if is_over && history.tip.is_some() {
            steps.push(Step::DeleteTip(epoch));
        }
    }
    steps
}

#[cfg(test)]
mod tests;
