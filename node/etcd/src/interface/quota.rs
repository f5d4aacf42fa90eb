//! Monitors the state's quota and memory, and repeats merges while the state is near the quota. The
//! request handlers enforce both.

use std::sync::Arc;
use std::time::Duration;

use standby_interface::Host;

use super::{Log, Quota};
use crate::limits::{DEFAULT_QUOTA_BYTES, MERGE_RETRY_MAX_MS, MERGE_RETRY_MIN_MS, QUOTA_CHECK_MS};
use crate::memory::Memory;
use crate::services::node::Node;

/// Backoff for repeated merges while large requests do not fit under the quota. The last merge may
/// have been blocked by something temporary, such as a large log or an open snapshot, and no
/// further compaction may come to trigger one. The delay grows because merging a state full of live
/// data gains nothing.
struct MergeBackoff {
    checks: u64,
    after_checks: u64,
    /// The compacted revision. A new compaction resets the backoff, since it may have freed a lot.
    compacted: i64,
}

impl Default for MergeBackoff {
    fn default() -> Self {
        Self {
            checks: 0,
            after_checks: MERGE_RETRY_MIN_MS / QUOTA_CHECK_MS,
            compacted: -1,
        }
    }
}

impl MergeBackoff {
    fn is_due(&mut self, is_near: bool, compacted: i64) -> bool {
        if !is_near || compacted != self.compacted {
            *self = Self {
                compacted,
                ..Self::default()
            };
        }
        if !is_near {
            return false;
        }
        self.checks += 1;
        let is_due = self.checks >= self.after_checks;
        if is_due {
            self.checks = 0;
            self.after_checks = (2 * self.after_checks).min(MERGE_RETRY_MAX_MS / QUOTA_CHECK_MS);
        }
        is_due
    }
}

/// Polls the quota. With `follows_disk`, the quota grows when the volume is expanded online.
pub(super) async fn watch_quota(node: Node<Log>, host: Arc<dyn Host>, follows_disk: bool) {
    let mut merges = MergeBackoff::default();
    // The first check is immediate. Otherwise the operator could see a full node as healthy, and
    // roll its pod spec out to the other nodes.
    let mut checks = tokio::time::interval(Duration::from_millis(QUOTA_CHECK_MS));
    checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        checks.tick().await;
        if follows_disk {
            let quota_bytes = Quota::HalfDisk.bytes(host.disk_bytes());
            node.set_quota(quota_bytes);
            let percent = node.view().counted_bytes().saturating_mul(100) / quota_bytes.max(1);
            let can_grow = quota_bytes < DEFAULT_QUOTA_BYTES;
            let percent = if can_grow { percent } else { 0 };
            host.set_quota_used(u32::try_from(percent).unwrap_or(u32::MAX));
        }
        publish_memory(node.view().memory(), &*host);
        host.set_tenant_full(node.has_full_tenant());
        let reached = node.is_quota_reached();
        if merges.is_due(node.is_near_quota(), node.view().compacted_revision()) {
            node.view().reclaim_if_due();
        }
        if host.set_quota_reached(reached) != reached {
            let quota_bytes = node.quota_bytes();
            let state_bytes = node.view().counted_bytes();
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

fn publish_memory(memory: &Memory, host: &dyn Host) {
    let state_bytes = memory.state_bytes();
    let limit_bytes = memory.limit();
    let full = memory.is_full();
    match (
        host.set_memory(state_bytes, memory.needed_limit(), full),
        full,
    ) {
        (false, true) => tracing::warn!(
            state_bytes,
            limit_bytes,
            "the key index fills its share of the memory limit; refusing writes until keys are \
             deleted and compacted, or the limit is raised"
        ),
        (true, false) => tracing::info!(
            state_bytes,
            limit_bytes,
            "the key index fits in memory again"
        ),
        _ => {}
    }
}

#[cfg(test)]
mod tests;
