//! Moves the clients of a follower that stands in for a relay, once it cannot serve them.
//!
//! No relay watches the node for these clients. The operator gives their host another node, but that
//! affects only new connections.

use std::sync::Arc;
use std::time::Duration;

use standby_interface::{Bypasses, Role};
use standby_relay::limits::STALLED_IN_CROWD;
use tokio::time::sleep;

use super::role_stream::ReportSources;
use crate::limits::{FALLBACK_CHECK_MS, FALLBACK_STALLED_MS};

/// Times the node's reads while it may have such clients. The future runs until it is dropped.
pub fn watch_fallback(
    sources: &ReportSources,
    bypasses: Bypasses,
) -> impl Future<Output = ()> + use<> {
    let forwards = sources.forwarding_port.is_some();
    let role = sources.role.clone();
    let reads = Arc::clone(&sources.read_delay);
    let crowd = Arc::clone(&sources.crowd);
    async move {
        loop {
            sleep(Duration::from_millis(FALLBACK_CHECK_MS)).await;
            if !forwards
                || !bypasses.followers_replace_relays()
                || role.borrow().role != Role::Follower
            {
                continue;
            }
            reads.request();
            let limit = if crowd.is_present() {
                STALLED_IN_CROWD
            } else {
                Duration::from_millis(FALLBACK_STALLED_MS)
            };
            if reads.waiting() >= limit {
                tracing::warn!(
                    "reads have stalled; asking the clients without a relay to reconnect"
                );
                bypasses.leave_stalled_node();
                sleep(limit).await;
            }
        }
    }
}
