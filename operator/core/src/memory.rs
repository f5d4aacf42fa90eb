//! What the planner remembers between two looks. Everything in here may be lost when another
//! operator takes over: that costs time or detail in the status, never safety.

mod committed;
mod holders;
mod recall;

use std::collections::BTreeMap;

use standby_core::{Epoch, Index, Micros, NodeId, View};

pub use self::committed::Committed;
pub use self::holders::Holder;
use crate::judge::{self, FailureReason};
use crate::limits;
use crate::observe::{NodeFacts, NodeReport, NodeRole, Observation};
use crate::plan::Phase;

/// The most failovers on suspicion that are remembered: more than any limit counts.
const SUSPICIONS_MAX: usize = 32;

/// The steps of one failover, each at the operator's monotonic clock.
#[derive(Clone, Debug, PartialEq)]
pub struct Failover {
    /// The epoch that ended.
    pub from: Epoch,
    /// Why.
    pub reason: FailureReason,
    /// The reason in words.
    pub why: String,
    /// Whom it was taken from.
    pub old: String,
    /// Who was promoted.
    pub new: String,
    /// Something was first noticed to be wrong.
    pub noticed: Micros,
    /// The old primary counted as failed.
    pub detected: Micros,
    /// The view was recorded.
    pub recorded: Option<Micros>,
    /// The node reported itself primary.
    pub promoted: Option<Micros>,
    /// The read-write address was written.
    pub published: Option<Micros>,
    /// Writes go again: the node serves in a view that can acknowledge.
    pub synchronous: Option<Micros>,
}

/// Since when something that is timed has held, within one epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Since(Option<(Epoch, Micros)>);

impl Since {
    /// Notes whether it holds in `epoch` at `now`.
    pub fn note(&mut self, holds: bool, epoch: Epoch, now: Micros) {
        match self.0 {
            Some((in_epoch, _)) if holds && in_epoch == epoch => {}
            _ => self.0 = holds.then_some((epoch, now)),
        }
    }

    /// For how long it has held; zero when it does not.
    #[must_use]
    pub fn held(&self, now: Micros) -> Micros {
        self.0.map_or(Micros(0), |(_, since)| now.since(since))
    }

    /// Since when it has held.
    #[must_use]
    pub fn since(&self) -> Option<Micros> {
        self.0.map(|(_, since)| since)
    }
}

/// The planner's memory of one cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Tracker {
    /// The process last seen as primary.
    pub holder: Option<Holder>,
    /// Processes before it that may still hold a read lease.
    pub before: Vec<Holder>,
    /// There may be others before it that this operator never saw.
    pub before_unknown: bool,
    /// The epoch of the last view that was looked at.
    pub followed: Option<Epoch>,
    /// The view of the highest epoch that was ever seen recorded. Something older that is recorded now
    /// was put back (V10).
    pub highest_view: Option<View>,
    /// The last epoch that a node confirmed: it has adopted exactly the recorded view.
    pub confirmed_epoch: Option<Epoch>,
    /// The last epoch that this operator recorded itself: nothing later was recorded then.
    pub recorded_epoch: Option<Epoch>,
    /// Since when the current epoch has been looked at.
    pub in_epoch: Since,
    /// The highest index that may have been acknowledged, as reports have told.
    pub highest: Index,
    /// The most that nodes said to be committed.
    pub committed: Option<Committed>,
    /// The runs of complete nodes that were seen with all of that.
    pub intact_runs: BTreeMap<NodeId, String>,
    /// Nodes that know of committed entries which a primary lacks (V11): the claim of the volume that has them, and
    /// the epoch in which that was told. It outlives their pods.
    pub refusing: BTreeMap<String, (String, Epoch)>,
    /// Since when the primary has heard each node that its view does not name, and when it did last.
    pub catching_up: BTreeMap<String, (Micros, Micros)>,
    /// Since when the cluster has been healthy in the current epoch.
    pub healthy: Since,
    /// Since when a node has kept up that is farther from the primary than its standby.
    pub farther: Since,
    /// When failovers on suspicion were recorded, the oldest first.
    pub suspicion_failovers: Vec<Micros>,
    /// Since when there has been a suspicion that changes nothing.
    pub suspicion: Since,
    /// Since when something has been wrong with the primary.
    pub primary_doubted: Since,
    /// Since when the primary has been failed.
    pub primary_failed: Since,
    /// Since when somebody could be promoted but for another node that may have more (V11).
    pub copy_missed: Since,
    /// Since when no synchronous node has answered for the current view.
    pub synchronous_missing: Since,
    /// Since when the primary has been stepped down.
    pub stepped_down: Since,
    /// Since when the primary has not adopted its view.
    pub adopting: Since,
    /// The failover in progress, and then the last one.
    pub failover: Option<Failover>,
    /// For whom a rolling change waits, and since when.
    pub turn_waits: Option<(String, Micros)>,
    /// When each node failed last as primary.
    pub last_failed: BTreeMap<String, Micros>,
}

impl Tracker {
    /// Takes in who is primary. Called with every observation, before planning.
    pub fn observe(&mut self, observation: &Observation, now: Micros) {
        self.saw_adopted(observation);
        let Some(view) = observation.view() else {
            return;
        };
        self.forget_given_up(observation, view);
        self.observe_recorded_view(view);
        self.follow_views(view.epoch);
        self.in_epoch.note(true, view.epoch, now);
        for report in observation.nodes.values().filter_map(NodeFacts::live) {
            if report
                .view
                .as_ref()
                .is_some_and(|known| known.agrees_with(view))
            {
                self.confirmed_epoch = Some(view.epoch);
                self.saw_committed(observation, view, report);
            }
            self.highest = self.highest.max(crate::plan::known(view, report));
        }
        self.saw_whole(observation, view);
        self.saw_others(observation, view, now);
        if let Some(report) = observation.live(&view.primary)
            && report.role == NodeRole::Primary
            && report.epoch() == view.epoch
        {
            self.saw_primary(report);
            self.time_failover(view, report, now);
        }
        self.saw_named(view);
    }

    /// Takes in what matters of a volume after its node has gone: whether it holds what the primary lacks, and
    /// when it was last being filled.
    fn saw_others(&mut self, observation: &Observation, view: &View, now: Micros) {
        for (name, facts) in &observation.nodes {
            let claim = facts.pvc.as_ref().map(|claim| &claim.uid);
            let Some(report) = facts.live() else {
                let noted = self.refusing.get(name);
                if noted.is_some_and(|(noted, _)| claim.is_some_and(|claim| claim != noted)) {
                    self.refusing.remove(name);
                }
                continue;
            };
            match claim {
                Some(claim) if report.refuses_view => {
                    let noted = (claim.clone(), view.epoch);
                    self.refusing.insert(name.clone(), noted);
                }
                _ => drop(self.refusing.remove(name)),
            }
        }
        let has_claim = |facts: &NodeFacts| facts.pvc.is_some();
        self.refusing
            .retain(|name, _| observation.nodes.get(name).is_some_and(has_claim));
        let primary = observation.live(&view.primary);
        let peers = primary.into_iter().flat_map(|primary| &primary.peers);
        for peer in peers.filter(|peer| !view.complete.contains(&peer.node)) {
            if judge::peer_alive(observation, peer) {
                let heard = self.catching_up.entry(peer.node.name.clone());
                heard.or_insert((now, now)).1 = now;
            }
        }
        let complete = |name: &String| view.complete.iter().any(|node| node.name == *name);
        self.catching_up
            .retain(|name, _| observation.nodes.contains_key(name) && !complete(name));
    }

    /// Takes in views above the recorded one: a report goes with its pod, and what it told must not (V10).
    fn saw_adopted(&mut self, observation: &Observation) {
        let ours = |view: &View| view.cluster_id == observation.cluster.id;
        let recorded = observation.view().map(|view| view.epoch);
        let nodes = observation.nodes.values();
        for view in nodes.filter_map(|facts| facts.live()?.view.as_ref()) {
            if Some(view.epoch) > recorded && ours(view) && self.highest_view.iter().all(ours) {
                self.observe_recorded_view(&view.clone().without_loss());
            }
        }
    }

    /// Takes in a view that is recorded, or once was.
    pub fn observe_recorded_view(&mut self, view: &View) {
        let known = self.highest_view.as_ref();
        if known.is_none_or(|known| view.supersedes(known)) {
            self.highest_view = Some(view.clone());
        }
    }

    /// The view that was once recorded, if it is above `recorded`.
    #[must_use]
    pub fn once_recorded(&self, observation: &Observation, recorded: Epoch) -> Option<&View> {
        let highest = self.highest_view.as_ref()?;
        let ours = highest.cluster_id == observation.cluster.id;
        (ours && highest.epoch > recorded).then_some(highest)
    }

    fn time_failover(&mut self, view: &View, report: &NodeReport, now: Micros) {
        let Some(failover) = &mut self.failover else {
            return;
        };
        if view.epoch <= failover.from || failover.new != view.primary.name {
            return;
        }
        failover.promoted.get_or_insert(now);
        if view.can_acknowledge() && report.serving {
            failover.synchronous.get_or_insert(now);
        }
    }

    /// How many failovers on suspicion were recorded within the time that the limit speaks of.
    #[must_use]
    pub fn recent_suspicion_failovers(&self, observation: &Observation, now: Micros) -> usize {
        let within = observation.cluster.policy.limit.within;
        let recent = self
            .suspicion_failovers
            .iter()
            .filter(|at| now.since(**at) < within);
        recent.count()
    }

    /// A failover was decided: starts its clock, unless it is the one already running.
    pub fn failover_decided(&mut self, failover: Failover) {
        if failover.reason != FailureReason::Handover {
            self.last_failed
                .insert(failover.old.clone(), failover.detected);
        }
        let running = self
            .failover
            .as_ref()
            .is_some_and(|f| f.from == failover.from);
        if !running {
            self.failover = Some(failover);
        } else if let Some(running) = &mut self.failover {
            running.new = failover.new;
        }
    }

    /// Whether writers wait, or may soon, for the next steps of a failover or planned move. Whatever else there
    /// is to do would slow these down, and any other change of a Service more than all: hosts follow one at
    /// once and the next up to a second later. After a failure that ends with the announcement, since then only
    /// the old primary's read lease is waited for (V5).
    #[must_use]
    pub fn failover_has_priority(&self, phase: Phase, now: Micros) -> bool {
        let limit = Micros::from_millis(limits::FAILOVER_PRIORITY_MS);
        let just = |at: Option<Micros>| at.is_some_and(|at| now.since(at) < limit);
        let moving = self.failover.as_ref().is_some_and(|failover| {
            let done = match failover.reason {
                FailureReason::Handover => failover.synchronous,
                _ => failover.published,
            };
            // One that goes on by itself keeps its address.
            failover.old != failover.new && done.is_none() && just(failover.recorded)
        });
        // With nobody to promote, writers wait for a pod, which is among everything else.
        let helpless = phase.is_stalled() || phase == Phase::Starting;
        !helpless && (moving || just(self.primary_doubted.since()))
    }

    /// Whether the primary of a planned move that has just been recorded does not serve yet, while the one
    /// before it lives and passes requests on.
    #[must_use]
    pub fn is_taking_over(&self, observation: &Observation, now: Micros) -> bool {
        let limit = Micros::from_millis(limits::PUBLISH_DELAY_MAX_MS);
        self.failover.as_ref().is_some_and(|failover| {
            let old = observation.node(&failover.old);
            failover.reason == FailureReason::Handover
                && failover.synchronous.is_none()
                && failover.recorded.is_some_and(|at| now.since(at) < limit)
                && old.is_some_and(|facts| facts.live().is_some())
        })
    }

    /// A view was recorded at `now`.
    pub fn view_recorded(&mut self, view: &View, now: Micros) {
        self.recorded_epoch = Some(view.epoch);
        if let Some(failover) = &mut self.failover
            && view.epoch == failover.from.next()
        {
            failover.new.clone_from(&view.primary.name);
            if failover.recorded.is_none() && failover.reason.is_suspicion() {
                self.suspicion_failovers.push(now);
                // More than the highest limit are never counted.
                let surplus = self
                    .suspicion_failovers
                    .len()
                    .saturating_sub(SUSPICIONS_MAX);
                self.suspicion_failovers.drain(..surplus);
            }
            failover.recorded.get_or_insert(now);
        }
    }

    /// The read-write address of `primary` was written at `now`.
    pub fn endpoint_published(&mut self, primary: &str, now: Micros) {
        if let Some(failover) = &mut self.failover
            && failover.recorded.is_some()
            && failover.new == primary
        {
            failover.published.get_or_insert(now);
        }
    }
}
