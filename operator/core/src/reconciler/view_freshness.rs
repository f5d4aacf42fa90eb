//! Decides when the recorded view must be read live again (V10).

use standby_core::{Epoch, Micros};

use super::limits::{VIEW_POLL_MS, VIEW_POLL_NODES_AHEAD_MS};
use crate::model::Recorded;

/// Cheap but possibly stale evidence about which view is recorded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ViewHints {
    /// The epoch of the view in the watch cache.
    pub cached_epoch: Option<i64>,
    /// The highest epoch that a node reports to have adopted.
    pub adopted_epoch: Option<Epoch>,
}

/// Whether `known`, which was last confirmed at `confirmed_at`, may no longer be the recorded view.
pub(super) fn needs_live_read(
    known: &Recorded,
    hints: ViewHints,
    confirmed_at: Option<Micros>,
    now: Micros,
) -> bool {
    let known = match known {
        Recorded::Unknown => return true,
        Recorded::Absent => return hints.cached_epoch.is_some(),
        Recorded::View(view) => view.epoch,
    };
    let poll_is_due = |interval_ms| {
        confirmed_at.is_none_or(|at| now.since(at) >= Micros::from_millis(interval_ms))
    };
    let cached = hints
        .cached_epoch
        .and_then(|epoch| u64::try_from(epoch).ok());

    if cached.is_some_and(|cached| cached > known.0) {
        // Another operator wrote the view, or an administrator approved a data loss in it.
        true
    } else if hints.adopted_epoch.is_some_and(|adopted| adopted > known) {
        // The cache may lag behind the nodes.
        poll_is_due(VIEW_POLL_NODES_AHEAD_MS)
    } else if hints.cached_epoch.is_none() || cached.is_some_and(|cached| cached < known.0) {
        // Either the cache lags behind our own write, or the view was deleted or restored from a backup.
        poll_is_due(VIEW_POLL_MS)
    } else {
        false
    }
}

#[cfg(test)]
mod tests;
