//! Automatic history compaction on the primary: by age, as in etcd, and more aggressively near the
//! quota. History younger than a tenth of the retention period is compacted only if writes are
//! being refused.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use standby_etcd::services::node::Node;
use standby_etcd::state::Outcome;
use standby_interface::Role;

use crate::config::Retention;
use crate::limits::{COMPACTION_HURRY_LOOKS_MAX, COMPACTION_LOOKS, COMPACTION_NEED_MS};
use crate::replication::NodeReplication;

/// Periodic samples of the current revision, oldest first.
#[derive(Default)]
struct Past(VecDeque<i64>);

impl Past {
    fn look(&mut self, newest: i64) {
        self.0.push_back(newest);
        if self.0.len() > COMPACTION_LOOKS + 1 {
            self.0.pop_front();
        }
    }

    /// The revision [`COMPACTION_LOOKS`] samples before the latest.
    fn oldest(&self) -> Option<i64> {
        let first = self.0.front().copied();
        first.filter(|_| self.0.len() > COMPACTION_LOOKS)
    }

    /// The newest sample that is at least one interval old.
    fn recent(&self) -> Option<i64> {
        self.0.iter().rev().nth(1).copied()
    }
}

/// Backoff for repeated compactions while large requests do not fit under the quota. Each one
/// merges the whole state, and gains nothing if all data is live.
#[derive(Default)]
struct Hurry {
    looks: u32,
    after_looks: u32,
}

impl Hurry {
    fn is_time(&mut self) -> bool {
        self.looks += 1;
        let is_time = self.looks > self.after_looks;
        if is_time {
            self.looks = 0;
            self.after_looks = (2 * self.after_looks + 1).min(COMPACTION_HURRY_LOOKS_MAX);
        }
        is_time
    }
}

/// Compacts according to `retention`. Every node samples revisions, so that a new primary can
/// continue where the old one stopped.
pub(super) async fn compact(node: Node<Arc<NodeReplication<Outcome>>>, retention: Retention) {
    let (retention_ms, by_time) = match retention {
        Retention::All => return,
        Retention::WhileThereIsRoom(ms) => (ms, false),
        Retention::Milliseconds(ms) => (ms, true),
    };
    let mut looks = tokio::time::interval(Duration::from_millis(
        retention_ms / COMPACTION_LOOKS as u64,
    ));
    looks.reset();
    let mut needs = tokio::time::interval(Duration::from_millis(COMPACTION_NEED_MS));
    let mut past = Past::default();
    past.look(node.view().current_revision());
    let mut hurry = Hurry::default();
    loop {
        let old = tokio::select! {
            _ = looks.tick() => {
                past.look(node.view().current_revision());
                past.oldest().filter(|_| by_time)
            }
            _ = needs.tick() => {
                let view = node.view();
                // Canceling watches is better than refusing writes.
                if !node.is_near_quota() || node.role().role != Role::Primary {
                    hurry = Hurry::default();
                    past.recent().filter(|_| view.needs_compaction())
                } else if hurry.is_time() {
                    let recent = past.recent().filter(|old| *old > view.compacted_revision());
                    recent.or(Some(view.current_revision()))
                } else {
                    None
                }
            }
        };
        let Some(revision) = old.filter(|old| *old > node.view().compacted_revision()) else {
            continue;
        };
        if node.role().role != Role::Primary {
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
mod tests {
    use super::*;

    #[test]
    fn what_was_newest_so_many_looks_ago_is_old_enough() {
        let mut past = Past::default();
        let newest = |look: usize| i64::try_from(look * 100).expect("fits an i64");
        for look in 0..3 * COMPACTION_LOOKS {
            past.look(newest(look));
            let then = look.checked_sub(COMPACTION_LOOKS).map(newest);
            assert_eq!(past.oldest(), then);
            assert_eq!(past.recent(), look.checked_sub(1).map(newest));
        }
    }

    #[test]
    fn a_state_that_stays_full_is_compacted_ever_more_rarely() {
        let mut hurry = Hurry::default();
        let times: Vec<u32> = (0..40).filter(|_| hurry.is_time()).collect();
        assert_eq!(times, [0, 2, 6, 14, 30]);
        let day = 24 * 3_600_000 / COMPACTION_NEED_MS;
        let often = (0..day).filter(|_| hurry.is_time()).count();
        assert!((20..30).contains(&often), "{often}");
    }
}
