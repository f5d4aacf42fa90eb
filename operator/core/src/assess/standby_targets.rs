//! Which nodes the primary should wait for in the current situation (V4).

use std::collections::BTreeSet;

use standby_api::reasons::Phase;
use standby_core::{NodeId, View};

use super::situation::Situation;
use crate::health::degraded::is_damaged;
use crate::health::{black_hole, disk};
use crate::limits;
use crate::model::{NodeReport, Observation};
use crate::rules::sync_standby::is_caught_up;
use crate::rules::{rollout, sync_standby};

/// The nodes that should become a standby and are none yet, best first.
pub(crate) fn targets(
    observation: &Observation,
    situation: &Situation,
    view: &View,
    primary: &NodeReport,
) -> Vec<NodeId> {
    if let Some(node) = &situation.next_standby {
        return vec![node.clone()];
    }
    // While writes are blocked, any node is better than none, even one that lags or is about to be
    // removed. With a second standby, they resume on that one.
    let is_kept = |node| !situation.standbys_to_replace.contains(node);
    let has_standby = view.synchronous.iter().any(is_kept);
    let writes_blocked = situation.standby_missing && !has_standby;
    // A damaged node is rebuilt only while it has no role.
    let shuns_damage = has_standby && sync_standby::has_undamaged_pair(observation, view);
    let accepts_surplus =
        !sync_standby::primary_suffices(observation, view) && (writes_blocked || view.alone);
    let mut targets = sync_standby::ranked_candidates(observation, view, Some(primary));
    targets.retain(|node| {
        let is_sound =
            is_caught_up(observation, primary, node) && observation.is_active(&node.name);
        // A primary that acknowledges alone would stop doing so to wait for a node that cannot append.
        let cannot_append = !primary.disk_full && disk::is_full_or_hung(observation, &node.name);
        let is_shunned = (view.alone && cannot_append)
            || (shuns_damage && is_damaged(observation, node))
            || (has_standby && disk::cannot_take_writes(observation, &node.name));
        !view.synchronous.contains(node)
            && !is_shunned
            && (writes_blocked || is_sound)
            && (accepts_surplus || observation.wanted(&node.name))
    });
    // Behind a black hole, a standby still acknowledges small writes, which is better than none.
    let would_stall = |node: &NodeId| black_hole::would_stall_writes(observation, &node.name);
    let is_better = |node: &NodeId| !would_stall(node) && is_caught_up(observation, primary, node);
    if has_standby || targets.iter().any(is_better) {
        targets.retain(|node| !would_stall(node));
    }
    // A node that is due for replacement is chosen only if there is no other. Otherwise two such
    // nodes would pass the role back and forth.
    let is_due = |node: &NodeId| rollout::is_due(observation, &node.name);
    if !writes_blocked && !targets.iter().all(is_due) {
        targets.retain(|node| !is_due(node));
    }
    targets
}

/// The pending standbys to push to the primary.
pub(crate) fn pending_standbys(
    observation: &Observation,
    situation: &Situation,
    view: &View,
) -> BTreeSet<NodeId> {
    let nodes = match (situation.phase, observation.live(&view.primary)) {
        (
            Phase::Establishing
            | Phase::ReplacingSynchronous
            | Phase::Alone
            | Phase::PreparingSwitchover,
            Some(primary),
        ) => {
            let mut nodes = targets(observation, situation, view, primary);
            // If writes could resume as soon as the standby returns, a lagging node must not block
            // them: dropping a pending standby takes a new epoch, and thus the API server (V9). The
            // node receives committed entries anyway.
            nodes
                .retain(|node| !view.can_acknowledge() || is_caught_up(observation, primary, node));
            nodes
        }
        // Pushing the pending standbys together with the promotion saves a round trip in a
        // failover.
        (Phase::Adopting, _) if !view.can_acknowledge() => {
            sync_standby::ranked_candidates(observation, view, None)
        }
        _ => Vec::new(),
    };
    nodes
        .into_iter()
        .take(limits::PENDING_STANDBYS_MAX)
        .collect()
}
