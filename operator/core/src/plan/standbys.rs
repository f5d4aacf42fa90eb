//! Chooses and records the synchronous standbys (V4, V7).

use std::collections::BTreeSet;

use standby_api::reasons::{EventReason, EventType};
use standby_core::{NodeId, View};

use super::planner::Planner;
use crate::assess::standby_targets;
use crate::health::degraded::is_damaged;
use crate::health::disk;
use crate::health::standby::{self, StandbyHealth};
use crate::limits;
use crate::model::{Event, NodeFacts, NodeReport, Precondition, join_names};
use crate::rules::sync_standby;

impl Planner<'_> {
    /// Records the best nodes that are in sync as the standbys (V4). Without any, lets the primary
    /// acknowledge alone if the spec allows that (V7).
    pub(super) fn establish_standbys(&mut self, view: &View) {
        let observation = self.ctx.observation;
        let situation = self.situation;
        let Some(primary) = observation.live(&view.primary) else {
            return;
        };
        let targets = standby_targets::targets(observation, situation, view, primary);
        let Some(chosen) = self.choose_standbys(view, primary, &targets) else {
            return;
        };
        if chosen.is_empty() || chosen == view.synchronous {
            return self.go_alone_if_allowed(view, primary, &targets);
        }
        if self.awaits_better_standbys(primary, &chosen, &targets) {
            return;
        }
        let (verb, plural) = if chosen.len() == 1 {
            ("is", "")
        } else {
            ("are", "s")
        };
        let subject = format!("{} {verb}", join_names(&chosen, " and "));
        let why = format!("{} reports that {subject} in sync", primary.node.name);
        let message = format!("{subject} the synchronous standby{plural}: {why}");
        self.plan.emit(EventReason::Synchronous, message);
        self.record(
            view.with_synchronous(chosen),
            Precondition::View(view.clone()),
            &why,
        );
    }

    /// The standbys of the next view. `None` while the node that must be one is not in sync.
    fn choose_standbys(
        &self,
        view: &View,
        primary: &NodeReport,
        targets: &[NodeId],
    ) -> Option<BTreeSet<NodeId>> {
        let observation = self.ctx.observation;
        let situation = self.situation;
        let mut chosen = Vec::from_iter(situation.next_standby.clone());
        if !chosen.iter().all(|node| self.is_in_sync(primary, node)) {
            return None;
        }
        // A standby stays complete while it reconnects.
        let is_complete = |node: &&NodeId| primary.peer(node).is_some_and(|peer| peer.complete);
        let (mut leaving, kept): (Vec<_>, Vec<_>) = view
            .synchronous
            .iter()
            .filter(is_complete)
            .partition(|node| situation.standbys_to_replace.contains(node));
        let new: Vec<_> = targets
            .iter()
            .filter(|node| self.is_in_sync(primary, node))
            .collect();
        let is_needed = !targets.is_empty() || (kept.is_empty() && new.is_empty());
        leaving.retain(|node| {
            standby::evaluate(observation, primary, node) == StandbyHealth::Healthy
                && (is_needed || self.can_await_replacement(view, node))
        });
        for mut nodes in [kept, new, leaving] {
            while chosen.len() < observation.cluster.synchronous_standbys {
                nodes.retain(|node| !chosen.contains(node));
                let Some(best) = self.best_to_join(view, primary, &nodes, &chosen) else {
                    break;
                };
                chosen.push(best);
            }
        }
        Some(chosen.into_iter().collect())
    }

    fn best_to_join(
        &self,
        view: &View,
        primary: &NodeReport,
        nodes: &[&NodeId],
        chosen: &[NodeId],
    ) -> Option<NodeId> {
        let observation = self.ctx.observation;
        let ranked = sync_standby::ranked_to_join(observation, view, Some(primary), chosen);
        let best = nodes.iter().copied().min_by_key(|node| {
            // A new primary has not measured its slow predecessor, which ranks high as complete.
            let is_shunned =
                view.complete.contains(node) && sync_standby::is_degraded(self.ctx, node);
            let rank = ranked.iter().position(|other| other == *node);
            (
                is_damaged(observation, node),
                is_shunned,
                rank.unwrap_or(usize::MAX),
            )
        });
        best.cloned()
    }

    fn is_in_sync(&self, primary: &NodeReport, node: &NodeId) -> bool {
        let stalled_at = self
            .situation
            .slow_move
            .as_ref()
            .and_then(|slow_move| slow_move.stalled_at);
        primary
            .peer(node)
            .is_some_and(|peer| peer.complete && peer.connected && Some(peer.durable) > stalled_at)
    }

    /// Whether a second standby that should leave keeps its role until a spare node has caught up.
    fn can_await_replacement(&self, view: &View, node: &NodeId) -> bool {
        let observation = self.ctx.observation;
        let pod = observation.node(&node.name).and_then(NodeFacts::active_pod);
        pod.is_some() && sync_standby::has_spare(observation, view)
    }

    /// Whether to wait a moment for a target that would otherwise need another epoch at once.
    fn awaits_better_standbys(
        &mut self,
        primary: &NodeReport,
        chosen: &BTreeSet<NodeId>,
        targets: &[NodeId],
    ) -> bool {
        let ctx = self.ctx;
        let is_degraded = |node: &NodeId| sync_standby::is_degraded(ctx, node);
        let is_short = chosen.len() < ctx.observation.cluster.synchronous_standbys;
        self.situation.standby_missing
            && (is_short || chosen.iter().any(is_degraded))
            && targets
                .iter()
                .any(|node| !self.is_in_sync(primary, node) && !is_degraded(node))
            && !self.wait_for_timer(
                ctx.tracker.timers.standby_missing,
                limits::BEST_STANDBYS_WAIT_MS,
            )
    }

    fn go_alone_if_allowed(&mut self, view: &View, primary: &NodeReport, targets: &[NodeId]) {
        let observation = self.ctx.observation;
        let situation = self.situation;
        let wants_single_copy =
            sync_standby::primary_suffices(observation, view) && targets.is_empty();
        let may_go_alone = observation.cluster.may_go_alone
            && !view.alone
            && (situation.standby_missing || wants_single_copy)
            && self.has_working_disk(primary);
        if !may_go_alone {
            return;
        }
        if targets.is_empty() {
            self.go_alone(view, "no other node is left");
        } else if self.wait_for_timer(
            self.ctx.tracker.timers.standby_missing,
            limits::ALONE_AFTER_MS,
        ) {
            self.go_alone(view, "no other node is in sync yet");
        }
    }

    /// With a hung disk the primary could acknowledge nothing alone, and the absent standby could no
    /// longer take over from it. A hang is reported only after a while, so a primary with waiting writes
    /// must have synced one that the standby has not acknowledged.
    fn has_working_disk(&mut self, primary: &NodeReport) -> bool {
        let has_synced = primary.durable > primary.commit || primary.durable >= primary.last.index;
        let missing = self.ctx.tracker.timers.standby_missing;
        !disk::is_hung(self.ctx.observation, primary)
            && primary.syncing == standby_core::Micros(0)
            && (has_synced
                || !self.situation.standby_missing
                || self.wait_for_timer(missing, limits::ALONE_AFTER_MS))
    }

    fn go_alone(&mut self, view: &View, cause: &str) {
        let why = format!(
            "durability is Available, and {cause} ({})",
            self.situation.why
        );
        let message = format!("{} acknowledges writes alone: {why}", view.primary.name);
        let kind = match self.ctx.observation.cluster.wanted.len() {
            1 => EventType::Normal,
            _ => EventType::Warning,
        };
        self.plan
            .events
            .push(Event::new(EventReason::Alone, message).with_kind(kind));
        self.record(view.go_alone(), Precondition::View(view.clone()), &why);
    }
}
