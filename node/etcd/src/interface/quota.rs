//! Monitors the state's quota and memory. The request handlers enforce both.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use standby_interface::Host;

use super::Quota;
use crate::limits::{DEFAULT_QUOTA_BYTES, QUOTA_CHECK_MS};
use crate::memory::Memory;
use crate::services::node::Node;

/// Polls the quota. With `follows_disk`, the quota grows when the volume is expanded online.
pub(super) async fn watch_quota(node: Node, host: Arc<dyn Host>, follows_disk: bool) {
    // The first check is immediate. Otherwise the operator could see a full node as healthy, and
    // roll its pod spec out to the other nodes.
    let mut checks = tokio::time::interval(Duration::from_millis(QUOTA_CHECK_MS));
    checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let shared = host.shared();
    loop {
        checks.tick().await;
        if follows_disk {
            let quota_bytes = Quota::HalfDisk.bytes(host.disk_bytes());
            node.set_quota(quota_bytes);
            let percent = node.view().retained_bytes().saturating_mul(100) / quota_bytes.max(1);
            let can_grow = quota_bytes < DEFAULT_QUOTA_BYTES;
            let percent = if can_grow { percent } else { 0 };
            let percent = u32::try_from(percent).unwrap_or(u32::MAX);
            shared.quota_used_percent.store(percent, Ordering::Relaxed);
        }
        publish_memory(node.view().memory(), &*host);
        let is_full = node.has_full_tenant();
        shared.tenant_full.store(is_full, Ordering::Relaxed);
        let lacks = node.has_tenant_lacking_memory();
        shared.tenant_lacks_memory.store(lacks, Ordering::Relaxed);
        let reached = node.is_quota_reached();
        if shared.quota_reached.swap(reached, Ordering::Relaxed) != reached {
            let quota_bytes = node.quota_bytes();
            let state_bytes = node.view().retained_bytes();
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
