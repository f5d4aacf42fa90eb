//! Automatic history compaction on the primary: by age or by number of revisions, as in etcd, and
//! more aggressively near the quota. History younger than a tenth of the retention period is
//! compacted only if writes are being refused.

use std::collections::VecDeque;
use std::time::Duration;

use standby_interface::Role;
use tokio::time::MissedTickBehavior;

use super::retention::Retention;
use crate::limits::{
    COMPACTION_BACKOFF_CHECKS_MAX, COMPACTION_CHECK_MS, COMPACTION_REVISIONS_INTERVAL_MS,
    COMPACTION_SAMPLES,
};
use crate::services::node::Node;

/// Without a configured retention, history may fill this much of the quota. The quota's alert and
/// the automatic expansion of volumes both begin at 80 %, and history alone must cause neither.
const SPARE_HISTORY_QUOTA_PERCENT: u64 = 75;

/// Periodic samples of the current revision, oldest first.
#[derive(Default)]
struct RevisionSamples(VecDeque<i64>);

impl RevisionSamples {
    fn record(&mut self, newest: i64) {
        self.0.push_back(newest);
        if self.0.len() > COMPACTION_SAMPLES + 1 {
            self.0.pop_front();
        }
    }

    /// The revision [`COMPACTION_SAMPLES`] samples before the latest.
    fn oldest(&self) -> Option<i64> {
        let first = self.0.front().copied();
        first.filter(|_| self.0.len() > COMPACTION_SAMPLES)
    }

    /// The newest revision whose history `retention` does not keep.
    fn expired(&self, retention: Retention) -> Option<i64> {
        match retention {
            Retention::All | Retention::UntilNearQuota(_) => None,
            Retention::Milliseconds(_) => self.oldest(),
            Retention::Revisions(kept) => Some(self.0.back()? - kept).filter(|old| *old > 0),
        }
    }

    /// The newest sample that is at least one interval old.
    fn recent(&self) -> Option<i64> {
        self.0.iter().rev().nth(1).copied()
    }
}

/// Backoff for repeated compactions while large requests do not fit under the quota. Each one
/// merges the whole state, and gains nothing if all data is live.
#[derive(Default)]
struct CompactionBackoff {
    checks: u32,
    after_checks: u32,
}

impl CompactionBackoff {
    fn is_due(&mut self) -> bool {
        self.checks += 1;
        let is_due = self.checks > self.after_checks;
        if is_due {
            self.checks = 0;
            self.after_checks = (2 * self.after_checks + 1).min(COMPACTION_BACKOFF_CHECKS_MAX);
        }
        is_due
    }
}

/// Whether to compact all but the recent history. A configured retention is a promise to clients, so it
/// is cut only after the alert has warned that it does not fit.
fn is_short_of_space(node: &Node, retention: Retention) -> bool {
    let view = node.view();
    let is_reached =
        |quota: u64| view.retained_bytes() >= quota / 100 * SPARE_HISTORY_QUOTA_PERCENT;
    view.needs_compaction()
        || (matches!(retention, Retention::UntilNearQuota(_))
            && node.quota_bytes().is_some_and(is_reached))
}

/// Compacts according to `retention`. Every node samples revisions, so that a new primary can
/// continue where the old one stopped.
pub(crate) async fn compact(node: Node, retention: Retention) {
    let sample_interval_ms = match retention {
        Retention::All => return,
        Retention::UntilNearQuota(ms) | Retention::Milliseconds(ms) => {
            ms / COMPACTION_SAMPLES as u64
        }
        Retention::Revisions(_) => COMPACTION_REVISIONS_INTERVAL_MS,
    };
    let mut sample_ticks = tokio::time::interval(Duration::from_millis(sample_interval_ms));
    // Catching up after a stall would make new samples count as old.
    sample_ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    sample_ticks.reset();
    let mut pressure_checks = tokio::time::interval(Duration::from_millis(COMPACTION_CHECK_MS));
    pressure_checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut samples = RevisionSamples::default();
    samples.record(node.view().current_revision());
    let mut backoff = CompactionBackoff::default();
    let mut keys = node.view().key_count();
    loop {
        let old = tokio::select! {
            _ = sample_ticks.tick() => {
                samples.record(node.view().current_revision());
                samples.expired(retention)
            }
            _ = pressure_checks.tick() => {
                let view = node.view();
                let keys_before = std::mem::replace(&mut keys, view.key_count());
                // Canceling watches is better than refusing writes.
                if !node.is_near_quota() || node.role().role != Role::Primary {
                    backoff = CompactionBackoff::default();
                    samples.recent().filter(|_| is_short_of_space(&node, retention))
                } else if keys < keys_before {
                    // Someone is making room, and only a compaction that includes the deletions frees it.
                    backoff = CompactionBackoff::default();
                    Some(view.current_revision())
                } else if backoff.is_due() {
                    let recent = samples.recent().filter(|old| *old > view.compacted_revision());
                    recent.or(Some(view.current_revision()))
                } else {
                    None
                }
            }
        };
        let Some(revision) = old.filter(|old| *old > node.view().compacted_revision()) else {
            continue;
        };
        if node.role().role != Role::Primary || node.view().is_mirroring() {
            continue;
        }
        match node.compact(revision).await {
            Ok(()) => tracing::info!(revision, "compacted history"),
            // The next tick retries with a later revision.
            Err(error) => tracing::warn!(revision, %error, "cannot compact history"),
        }
    }
}

#[cfg(test)]
mod tests;
