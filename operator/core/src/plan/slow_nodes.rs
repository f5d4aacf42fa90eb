//! Lists the slow nodes, and what the operator does about each.

use super::planner::Planner;
use crate::health::black_hole;
use crate::limits;
use crate::model::SlowNode;
use crate::rules::slow_nodes;

impl Planner<'_> {
    /// A stall is listed only while it causes a swap. Otherwise it ends, or becomes a failure.
    pub(super) fn assess_slow_nodes(&mut self) {
        let ctx = self.ctx;
        let observation = self.ctx.observation;
        let Some((view, primary)) = observation.view().zip(observation.live_primary()) else {
            return;
        };
        let mut findings = slow_nodes::findings(observation, primary);
        // A node may be slow for several causes, but is listed once. A black hole explains the others.
        let mut black_holes = findings.clone();
        black_holes.retain(|finding| finding.is_black_hole());
        findings.retain(|finding| {
            finding.is_black_hole() || black_holes.iter().all(|other| other.node != finding.node)
        });
        // For the primary, a cause that leads to a switchover is preferred, and after that a shortage.
        let of_primary = findings.extract_if(.., |finding| *finding.node == primary.node);
        let main_cause = of_primary.min_by_key(|finding| {
            let stays = slow_nodes::move_from(ctx, view, primary, *finding).is_err();
            (stays, finding.shortage.is_none())
        });
        for finding in findings.into_iter().chain(main_cause) {
            let node = finding.node;
            let own = finding.latency;
            let shortage = finding.shortage;
            let running = self
                .situation
                .slow_move
                .as_ref()
                .filter(|slow_move| slow_move.old == *node);
            let outlook = match (running, slow_nodes::move_from(ctx, view, primary, finding)) {
                (Some(running), _) => format!("{} replaces it", running.new.name),
                _ if !finding.has_lasted(limits::SLOW_AFTER_MS) => continue,
                (None, Ok(_)) if ctx.tracker.slow_moves.api_responds(ctx.now) == Some(false) => {
                    "it keeps its role while the API server is slow".to_owned()
                }
                (None, Ok(due)) => format!("{} replaces it", due.new.name),
                (None, Err(obstacle)) => obstacle,
            };
            let stall = primary.stall.as_ref().filter(|_| own.stalled);
            let peers = primary
                .latencies()
                .filter(|(peer, _)| *peer != node && shortage.is_none());
            let other_ends = black_hole::reported_peers(observation, &node.name);
            self.plan.slow_nodes.push(SlowNode {
                name: node.name.clone(),
                shortage,
                black_hole_peers: other_ends.into_iter().map(str::to_owned).collect(),
                latency: stall.map_or(own.mean, |stall| stall.waiting),
                peers: peers
                    .map(|(peer, latency)| (peer.name.clone(), latency.mean))
                    .collect(),
                outlook,
            });
            if view.complete.contains(node) {
                self.plan.poll(limits::SLOW_POLL_MS);
            }
        }
    }
}
