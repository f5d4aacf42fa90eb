//! In-memory state that the planner carries from one reconcile to the next. It is lost when another
//! operator takes over, which costs time or status detail but never safety.

mod access;
mod blocked_rollout;
mod bypassed_hosts;
mod certificates;
mod committed;
mod failover;
mod forwarders;
mod outage;
mod read_leases;
mod refusals;
mod replicas;
mod resyncs;
mod slow_moves;
mod timers;
mod trials;
mod volume_sizes;

use std::collections::BTreeMap;

use standby_api::reasons::{Fault, Phase};
use standby_api::{CommittedStatus, FailoverStatus, StandbyClusterStatus};
use standby_core::{Epoch, Index, Micros, NodeId, View};

pub use self::access::Access;
pub(crate) use self::blocked_rollout::BlockedRollout;
use self::bypassed_hosts::BypassedHosts;
use self::certificates::Certificates;
use self::committed::{Committed, loss_approved_after};
pub use self::failover::Failover;
use self::forwarders::Forwarders;
pub(crate) use self::outage::Outage;
use self::read_leases::ReadLeases;
pub(crate) use self::refusals::Refusal;
pub use self::refusals::{Impact, Refusals, Route, Writer};
use self::replicas::Replicas;
use self::resyncs::Resyncs;
use self::slow_moves::SlowMoves;
pub(crate) use self::slow_moves::{Role, SlowMove};
pub(crate) use self::timers::Timer;
use self::timers::Timers;
use self::trials::Trials;
use self::volume_sizes::VolumeSizes;
use crate::health::connectivity::peer_alive;
use crate::health::primary::is_suspicion;
use crate::limits;
use crate::model::{Aspect, Moment, NodeFacts, NodeReport, NodeRole, Observation, PhaseExt};

/// Maximum number of suspicion-based failovers kept. It exceeds any allowed `failover.limit`.
const SUSPICION_FAILOVERS_MAX: usize = 32;

/// A volume that holds committed entries which a primary lacks (V11).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusingVolume {
    pvc_uid: String,
    /// The epoch in which the node reported its refusal.
    epoch: Epoch,
}

/// When the primary first and last reached a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Contact {
    pub first: Micros,
    pub last: Micros,
}

/// The planner's state for one cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Tracker {
    /// The last request to revoke certificates that is known to be complete.
    pub(crate) finished_revocation: Option<String>,
    /// The last epoch for which some node had adopted exactly the recorded view.
    pub confirmed_epoch: Option<Epoch>,
    /// The last epoch that this operator recorded itself, when no later view existed.
    pub recorded_epoch: Option<Epoch>,
    /// The failover in progress, or else the last one.
    pub failover: Option<Failover>,
    /// The last epoch in which the cluster was hibernated. Its primary has stopped on purpose.
    pub(crate) hibernated_epoch: Option<Epoch>,
    /// When failovers based on suspicion were recorded, oldest first.
    pub suspicion_failovers: Vec<Micros>,
    /// When each node last failed as primary.
    pub last_failed: BTreeMap<String, Micros>,
    /// The nodes that refused a primary for lacking committed entries (V11). An entry outlives the
    /// node's pod.
    pub refusing: BTreeMap<String, RefusingVolume>,
    /// The writes that the API server refuses.
    pub refusals: Refusals,
    /// The highest view ever known to be recorded. If an older one is recorded now, the API
    /// server's store was restored (V10).
    highest_view: Option<View>,
    /// The highest index that may have been acknowledged, according to past reports.
    pub(crate) highest_acknowledged: Index,
    /// The nodes outside the complete set that the primary has reached.
    pub(crate) catching_up: BTreeMap<String, Contact>,
    /// The node that a rolling update is waiting for.
    pub(crate) rollout_blocked_on: Option<BlockedRollout>,
    /// Since when each PVC has been `Lost`, by its UID.
    pub(crate) lost_pvcs: BTreeMap<String, Micros>,
    /// The nodes that have long been pending for the spread, each with the UID of that pod. Their next
    /// pod may share a host.
    pub(crate) unplaced: BTreeMap<String, String>,
    /// Set while a cluster that should take writes takes none.
    pub(crate) outage: Option<Outage>,
    pub(crate) access: Access,
    pub(crate) bypassed_hosts: BypassedHosts,
    pub(crate) certificates: Certificates,
    pub(crate) committed: Committed,
    pub(crate) forwarders: Forwarders,
    pub(crate) read_leases: ReadLeases,
    pub(crate) replicas: Replicas,
    pub(crate) resyncs: Resyncs,
    pub(crate) slow_moves: SlowMoves,
    pub(crate) timers: Timers,
    pub(crate) trials: Trials,
    pub(crate) volume_sizes: VolumeSizes,
}

impl Tracker {
    /// Updates the tracker from an observation. Call this before every [`plan`](crate::plan::plan).
    pub fn observe(&mut self, observation: &Observation, now: Micros) {
        self.observe_adopted_views(observation);
        self.access.observe(observation);
        self.forwarders.observe(observation);
        self.trials.observe(observation, now);
        self.refusals
            .expire_checks(observation.cluster.generation, now);
        self.refusals
            .expire_at_start(observation.cluster.start.is_new);
        self.volume_sizes.observe(observation, now);
        self.observe_lost_pvcs(observation, now);
        self.replicas.observe(observation, now);
        self.resyncs.observe(observation, now);
        let Some(view) = observation.view() else {
            return;
        };
        self.observe_unplaced(observation, now);
        self.forget_discarded_history(observation, view);
        self.observe_recorded_view(view);
        self.read_leases.observe_epoch(view.epoch);
        self.timers.in_epoch.update(true, view.epoch, now);
        for report in observation.live_reports() {
            if report
                .view
                .as_ref()
                .is_some_and(|adopted| adopted.agrees_with(view))
            {
                self.confirmed_epoch = Some(view.epoch);
                self.committed.observe_report(observation, view, report);
            }
            let acknowledged = report.highest_possibly_acknowledged(view);
            self.highest_acknowledged = self.highest_acknowledged.max(acknowledged);
        }
        // A node that never takes over is still a witness of what a forced promotion loses.
        let witnesses = observation.replicas.values().filter_map(NodeFacts::live);
        for report in witnesses.filter(|report| report.cluster_id == view.cluster_id) {
            self.highest_acknowledged = self.highest_acknowledged.max(report.commit);
        }
        self.committed.mark_intact_runs(observation, view);
        self.observe_refusals(observation, view);
        self.observe_catching_up(observation, view, now);
        if let Some(report) = observation.live(&view.primary)
            && report.role == NodeRole::Primary
            && report.epoch() == view.epoch
        {
            self.read_leases.observe_primary(report);
            self.observe_failover_progress(view, report, now);
        }
        self.read_leases.observe_view(view);
    }

    /// Restores the failover history and the highest commit index from the status that the previous
    /// operator wrote. The nodes that reported that index may be gone by now. A status can be
    /// stale, so no promotion relies on these values.
    pub fn restore_from_status(&mut self, status: &StandbyClusterStatus, moment: Moment) {
        let reported = status.nodes.iter().filter_map(|row| row.commit_index);
        let committed = status.committed.iter().map(|known| known.index);
        // An offer also counts the entries whose commit no node had reported yet.
        let offered = status
            .options
            .iter()
            .filter_map(|option| option.loses_up_to);
        self.highest_acknowledged = reported
            .chain(committed)
            .chain(offered)
            .filter_map(|index| u64::try_from(index).ok())
            .map(Index)
            .fold(self.highest_acknowledged, Index::max);
        self.replicas.restore(status, moment);
        self.certificates.restore(status);
        self.outage = Outage::restore(status, moment);
        let is_hibernated = Aspect::Writes.had(Phase::Hibernated, status);
        let epoch = status.epoch.filter(|_| is_hibernated);
        self.hibernated_epoch = epoch.map(|epoch| Epoch(epoch.unsigned_abs()));
        self.suspicion_failovers.clear();
        for row in &status.failovers {
            self.restore_failover(row, moment);
        }
    }

    /// Restores the lower bound of the commit index from the status of the resource `uid`.
    pub fn restore_committed(&mut self, status: &StandbyClusterStatus, uid: &str) {
        self.committed.restore(status.committed.as_deref(), uid);
    }

    /// What [`Tracker::restore_committed`] needs.
    #[must_use]
    pub fn committed_status(
        &self,
        observation: &Observation,
        uid: &str,
    ) -> Option<Box<CommittedStatus>> {
        let cluster_id = self
            .highest_view
            .as_ref()
            .map_or(&observation.cluster.id, |view| &view.cluster_id);
        self.committed.to_status(cluster_id, uid)
    }

    /// Notes since when each PVC has been `Lost`.
    fn observe_lost_pvcs(&mut self, observation: &Observation, now: Micros) {
        let pvcs = observation
            .all_nodes()
            .filter_map(|(_, facts)| facts.pvc.as_ref());
        let since = |uid| self.lost_pvcs.get(uid).copied().unwrap_or(now);
        self.lost_pvcs = pvcs
            .filter(|pvc| pvc.lost)
            .map(|pvc| (pvc.uid.clone(), since(&pvc.uid)))
            .collect();
    }

    /// The scheduler counts hosts that are full or cannot provide a volume, so a pod could wait for one
    /// forever. An autoscaler gets `POD_STUCK_MS` to add another.
    fn observe_unplaced(&mut self, observation: &Observation, now: Micros) {
        self.unplaced.retain(|name, _| {
            observation.wanted(name) && observation.pod(name).is_none_or(|pod| pod.host.is_none())
        });
        let limit = Micros::from_millis(limits::POD_STUCK_MS);
        for name in &observation.cluster.wanted {
            if let Some(pod) = observation.pod(name)
                && pod.is_pending_for_spread()
                && now.since(pod.since) >= limit
            {
                self.unplaced.entry(name.clone()).or_insert(pod.uid.clone());
            }
        }
    }

    /// Adds a failover that another operator recorded to the history.
    pub(crate) fn restore_failover(&mut self, row: &FailoverStatus, moment: Moment) {
        let fault = row.fault.parse::<Fault>().ok();
        let at = moment.monotonic_at(row.time.0);
        if fault.is_some_and(is_suspicion) {
            self.suspicion_failovers.push(at);
            self.suspicion_failovers.sort_unstable();
        }
        if fault != Some(Fault::Switchover) {
            let last_failed = self.last_failed.entry(row.from.clone()).or_default();
            *last_failed = at.max(*last_failed);
        }
    }

    /// Committed entries stay committed until a data loss is approved or another cluster takes over
    /// the name.
    fn forget_discarded_history(&mut self, observation: &Observation, view: &View) {
        let is_other_cluster = self
            .highest_view
            .as_ref()
            .is_some_and(|known| known.cluster_id != view.cluster_id);
        let is_discarded = |epoch| is_other_cluster || loss_approved_after(observation, epoch);
        self.committed.forget_if(is_discarded);
        self.refusing
            .retain(|_, volume| !is_discarded(volume.epoch));
    }

    /// Tracks which volumes hold entries that the primary lacks. An entry is dropped when the node
    /// stops refusing or its PVC is gone or replaced.
    fn observe_refusals(&mut self, observation: &Observation, view: &View) {
        for (name, facts) in &observation.nodes {
            let Some(report) = facts.live() else { continue };
            match &facts.pvc {
                Some(pvc) if report.refuses_view => {
                    let volume = RefusingVolume {
                        pvc_uid: pvc.uid.clone(),
                        epoch: view.epoch,
                    };
                    self.refusing.insert(name.clone(), volume);
                }
                _ => drop(self.refusing.remove(name)),
            }
        }
        self.refusing.retain(|name, volume| {
            let pvc = observation.node(name).and_then(|facts| facts.pvc.as_ref());
            pvc.is_some_and(|pvc| pvc.uid == volume.pvc_uid)
        });
    }

    fn observe_catching_up(&mut self, observation: &Observation, view: &View, now: Micros) {
        let primary = observation.live(&view.primary);
        for peer in primary.into_iter().flat_map(|primary| &primary.peers) {
            if !view.complete.contains(&peer.node) && peer_alive(observation, peer) {
                let first_contact = Contact {
                    first: now,
                    last: now,
                };
                let contact = self.catching_up.entry(peer.node.name.clone());
                contact.or_insert(first_contact).last = now;
            }
        }
        let is_complete = |name: &String| view.complete.iter().any(|node| node.name == *name);
        self.catching_up
            .retain(|name, _| observation.nodes.contains_key(name) && !is_complete(name));
    }

    /// Remembers adopted views above the recorded one, because a report disappears with its pod
    /// (V10).
    fn observe_adopted_views(&mut self, observation: &Observation) {
        let is_ours = |view: &View| view.cluster_id == observation.cluster.id;
        let recorded = observation.view().map(|view| view.epoch);
        for view in observation
            .live_reports()
            .filter_map(|report| report.view.as_ref())
        {
            if Some(view.epoch) > recorded && is_ours(view) && self.highest_view.iter().all(is_ours)
            {
                self.observe_recorded_view(&view.clone().without_loss());
            }
        }
    }

    /// Notes a view that is recorded now or was recorded earlier.
    pub fn observe_recorded_view(&mut self, view: &View) {
        if self
            .highest_view
            .as_ref()
            .is_none_or(|known| view.supersedes(known))
        {
            self.highest_view = Some(view.clone());
        }
    }

    /// The highest view ever recorded for this cluster, if its epoch is above `epoch`.
    pub(crate) fn recorded_above(&self, observation: &Observation, epoch: Epoch) -> Option<&View> {
        self.highest_view
            .as_ref()
            .filter(|view| view.cluster_id == observation.cluster.id && view.epoch > epoch)
    }

    /// Whether every process that may hold a read lease from before the primary of `view` is proven
    /// to have stopped. If so, the new primary need not wait for the lease to expire (V5).
    #[must_use]
    pub fn previous_stopped(&self, observation: &Observation, view: &View) -> bool {
        self.read_leases.previous_stopped(observation, view)
    }

    /// Whether `node` was last seen as primary in a pod that has since been replaced.
    pub(crate) fn primary_pod_replaced(&self, observation: &Observation, node: &NodeId) -> bool {
        let uids = observation
            .pod(&node.name)
            .zip(self.read_leases.primary_pod_uid(node));
        uids.is_some_and(|(pod, primary_uid)| pod.uid != primary_uid)
    }

    /// The number of failovers based on suspicion within the window of `failover.limit`.
    #[must_use]
    pub fn recent_suspicion_failovers(&self, observation: &Observation, now: Micros) -> usize {
        let window = observation.cluster.policy.limit.within;
        self.suspicion_failovers
            .iter()
            .filter(|at| now.since(**at) < window)
            .count()
    }

    /// Starts the timeline of a failover. If one is already running for this epoch, only its target
    /// is updated.
    pub(crate) fn failover_decided(&mut self, failover: Failover) {
        if failover.reason != Fault::Switchover {
            self.last_failed
                .insert(failover.old.clone(), failover.detected);
        }
        match &mut self.failover {
            Some(running) if running.from == failover.from => running.new = failover.new,
            _ => self.failover = Some(failover),
        }
    }

    /// Notes that this operator recorded `view` at `now`.
    pub fn view_recorded(&mut self, view: &View, now: Micros) {
        self.recorded_epoch = Some(view.epoch);
        if let Some(failover) = &mut self.failover
            && view.epoch == failover.from.next()
        {
            failover.new.clone_from(&view.primary.name);
            if failover.recorded.is_none() && is_suspicion(failover.reason) {
                let times = &mut self.suspicion_failovers;
                times.push(now);
                times.drain(..times.len().saturating_sub(SUSPICION_FAILOVERS_MAX));
            }
            failover.recorded.get_or_insert(now);
        }
    }

    /// Notes that the read-write endpoint was pointed at `primary` at `now`.
    pub fn endpoint_published(&mut self, primary: &str, now: Micros) {
        if let Some(failover) = &mut self.failover
            && failover.recorded.is_some()
            && failover.new == primary
        {
            failover.published.get_or_insert(now);
        }
    }

    fn observe_failover_progress(&mut self, view: &View, primary: &NodeReport, now: Micros) {
        let Some(failover) = &mut self.failover else {
            return;
        };
        if view.epoch <= failover.from || failover.new != view.primary.name {
            return;
        }
        failover.promoted.get_or_insert(now);
        if view.can_acknowledge() && primary.serving {
            failover.synchronous.get_or_insert(now);
        }
    }

    /// Whether background work should yield because writes are, or soon may be, waiting for a
    /// failover or switchover.
    ///
    /// Other Service updates would delay it most: kube-proxy applies one change at once and the
    /// next up to a second later. After a failure the priority ends once the endpoint is published,
    /// since at most the old primary's read lease is left to wait for (V5).
    #[must_use]
    pub fn failover_has_priority(&self, phase: Phase, now: Micros) -> bool {
        let limit = Micros::from_millis(limits::FAILOVER_PRIORITY_MS);
        let is_recent = |at: Option<Micros>| at.is_some_and(|at| now.since(at) < limit);
        let in_progress = self.failover.as_ref().is_some_and(|failover| {
            let finished = match failover.reason {
                Fault::Switchover => failover.synchronous,
                _ => failover.published,
            };
            // A primary that succeeds itself keeps its endpoint.
            failover.old != failover.new && finished.is_none() && is_recent(failover.recorded)
        });
        // With no node to promote, writes are waiting for a pod, and creating pods is background
        // work.
        let needs_pod = phase.is_stalled() || phase == Phase::Starting;
        !needs_pod && (in_progress || is_recent(self.timers.primary_disrupted.started_at()))
    }

    /// Whether a switchover was just recorded, its target is not serving yet, and the old primary
    /// is alive to forward requests or, if it cannot, to make clients redial without their backoff.
    pub(crate) fn old_primary_is_forwarding(&self, observation: &Observation, now: Micros) -> bool {
        let limit = Micros::from_millis(limits::PUBLISH_DELAY_MAX_MS);
        self.failover.as_ref().is_some_and(|failover| {
            failover.reason == Fault::Switchover
                && self.hibernated_epoch != Some(failover.from)
                && failover.synchronous.is_none()
                && failover.recorded.is_some_and(|at| now.since(at) < limit)
                && observation.live_by_name(&failover.old).is_some()
        })
    }
}
