//! Continues a compaction's deletions on the primary, so that they also finish on an idle store.

use standby_interface::Role;

use super::node::Node;
use crate::command;
use crate::limits::SWEEPS_PER_TICK;

impl Node {
    pub(super) async fn continue_compaction(&self) {
        let view = self.view();
        // A compaction keeps the deletions of its own revision, and with them their keys.
        if self.role().role == Role::Primary
            && view.memory().needs_tombstones_freed()
            && !view.is_sweeping()
            && !view.is_mirroring()
            && let Err(error) = self.compact(view.compacted_revision() + 1).await
        {
            tracing::debug!(%error, "cannot compact to free deleted keys; will retry");
        }
        for _ in 0..SWEEPS_PER_TICK {
            if self.role().role != Role::Primary || !view.can_sweep() {
                break;
            }
            if let Err(error) = self.write(command::sweep()).await {
                tracing::debug!(%error, "cannot continue the compaction; will retry");
                break;
            }
        }
    }
}
