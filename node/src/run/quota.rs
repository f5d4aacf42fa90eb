//! Monitors the state's quota, and repeats merges while the state is near it. The request handlers
//! enforce the quota.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use standby_etcd::services::node::Node;
use standby_etcd::state::Outcome;

use crate::config::Quota;
use crate::limits::{MERGE_AGAIN_MAX_MS, MERGE_AGAIN_MS, QUOTA_LOOK_MS};
use crate::replication::{NodeReplication, Shared};

/// Backoff for repeated merges while large requests do not fit under the quota. The last merge may
/// have been blocked by something temporary, such as a large log or an open snapshot, and no
/// further compaction may come to trigger one. The delay grows because merging a state full of live
/// data gains nothing.
struct MergeAgain {
    looks: u64,
    after_looks: u64,
    /// The compacted revision. A new compaction resets the backoff, since it may have freed a lot.
    compacted: i64,
}

impl Default for MergeAgain {
    fn default() -> Self {
        Self {
            looks: 0,
            after_looks: MERGE_AGAIN_MS / QUOTA_LOOK_MS,
            compacted: -1,
        }
    }
}

impl MergeAgain {
    fn is_time(&mut self, is_near: bool, compacted: i64) -> bool {
        if !is_near || compacted != self.compacted {
            *self = Self {
                compacted,
                ..Self::default()
            };
        }
        if !is_near {
            return false;
        }
        self.looks += 1;
        let is_time = self.looks >= self.after_looks;
        if is_time {
            self.looks = 0;
            self.after_looks = (2 * self.after_looks).min(MERGE_AGAIN_MAX_MS / QUOTA_LOOK_MS);
        }
        is_time
    }
}

/// Polls the quota. With `follows_disk`, the quota grows when the volume is expanded online.
pub(super) async fn watch_quota(
    node: Node<Arc<NodeReplication<Outcome>>>,
    shared: Arc<Shared>,
    follows_disk: bool,
) {
    let mut merges = MergeAgain::default();
    loop {
        tokio::time::sleep(Duration::from_millis(QUOTA_LOOK_MS)).await;
        if follows_disk {
            let disk_bytes = shared.disk_total.load(Ordering::Relaxed);
            node.set_quota(Quota::HalfDisk.bytes(disk_bytes));
        }
        let reached = node.check_quota(1).is_err();
        if merges.is_time(node.is_near_quota(), node.view().compacted_revision()) {
            node.view().reclaim_if_due();
        }
        if shared.quota_reached.swap(reached, Ordering::Relaxed) != reached {
            let (quota_bytes, state_bytes) = (node.quota_bytes(), node.view().disk_bytes());
            if reached {
                tracing::warn!(
                    quota_bytes,
                    state_bytes,
                    "the quota is reached; refusing writes"
                );
            } else {
                tracing::info!(
                    quota_bytes,
                    state_bytes,
                    "below the quota again; accepting writes"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_that_stays_full_is_merged_again_ever_more_rarely() {
        let mut merges = MergeAgain::default();
        let mut after = |looks: u64| (1..=looks).filter(|_| merges.is_time(true, 7)).count();
        let first = MERGE_AGAIN_MS / QUOTA_LOOK_MS;
        assert_eq!((after(first - 1), after(1)), (0, 1));
        assert_eq!((after(2 * first - 1), after(1)), (0, 1));
        let day = 24 * 3_600_000 / QUOTA_LOOK_MS;
        let times = after(day);
        assert!((24..32).contains(&times), "{times}");
        let mut soon = |compacted| {
            (1..=first)
                .filter(|_| merges.is_time(true, compacted))
                .count()
        };
        assert_eq!(
            (soon(7), soon(9)),
            (0, 1),
            "a new compaction resets the backoff"
        );
        merges.is_time(false, 9);
        let soon = (1..=first).filter(|_| merges.is_time(true, 9)).count();
        assert_eq!(soon, 1, "dropping below the quota resets the backoff");
    }
}
