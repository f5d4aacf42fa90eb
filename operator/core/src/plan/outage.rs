//! Starts and ends the tracker's [`Outage`], and looks for its progress.

use standby_api::reasons::Phase;
use standby_core::Micros;

use super::planner::Planner;
use crate::assess::Situation;
use crate::health::writes;
use crate::limits;
use crate::model::{NodeFacts, NodeRole, Observation, PhaseExt};
use crate::rules::rollout;
use crate::tracker::{Outage, Tracker, Writer};

impl Planner<'_> {
    /// Requeues for the times at which the status says more about an outage.
    pub(super) fn watch_outage(&mut self) {
        if let Some(outage) = &self.ctx.tracker.outage {
            let idle = outage.idle(self.ctx.now);
            for limit_ms in [limits::SUSPICION_REPORTED_AFTER_MS, limits::OUTAGE_IDLE_MS] {
                self.plan.wait_for(idle, Micros::from_millis(limit_ms));
            }
        }
    }
}

pub(super) fn track(
    tracker: &mut Tracker,
    observation: &Observation,
    situation: &Situation,
    now: Micros,
) {
    let phase = situation.phase;
    let cluster = &observation.cluster;
    let is_stopped = if phase == Phase::Suspected {
        // Writes probably work, unless the store is still full. A new leader passes through this phase,
        // and must not forget the outage.
        let suspected_for = tracker.timers.suspicion.elapsed(now);
        let is_recent = suspected_for < Micros::from_millis(limits::TRIAL_OUTAGE_MS);
        tracker.outage.is_some() && (is_recent || writes::full_standby(observation).is_some())
    } else {
        phase.stops_primary() || writes::obstacle(observation).is_some()
    };
    let is_intended = cluster.hibernated || matches!(phase, Phase::Deleting | Phase::Replica);
    if !is_stopped || is_intended {
        tracker.outage = None;
        return;
    }
    let outage = tracker.outage.get_or_insert_with(|| Outage::new(now));
    // The kubelet notices a late Secret only at its next attempt, so the pods need time afterwards.
    if tracker.refusals.get(Writer::UserObjects).is_some()
        && cluster.start.tolerates_late_secrets(observation.wall)
    {
        outage.note_progress(
            "the pods wait for an object that the spec names".to_owned(),
            now,
        );
    }
    for (name, facts) in &observation.nodes {
        let pod = facts.active_pod();
        if pod.is_some_and(|pod| pod.may_be_restoring() && !pod.waits_on_error()) {
            outage.note_progress(format!("a backup tool is restoring {name}"), now);
        }
        let Some(report) = facts.live() else { continue };
        if let Some(resync) = tracker.resyncs.of(report).filter(|_| !report.disk_full) {
            outage.note_catch_up(report, format!("{name} {}", resync.describe(report)), now);
        } else if report.role == NodeRole::Primary && report.applied < report.commit {
            outage.note_catch_up(report, format!("{name} is applying its log"), now);
        }
        // After the timeout of the online resize, a remount follows, which counts as an update.
        let limit = Micros::from_millis(limits::FILE_SYSTEM_RESIZE_MS);
        let resized_at = tracker.volume_sizes.unchanged_since(name);
        let pvc = facts.pvc.as_ref();
        if report.needs_larger_volume()
            && pvc.is_some_and(|pvc| pvc.capacity_bytes < pvc.requested_bytes)
            && resized_at.is_some_and(|at| now.since(at) < limit)
        {
            outage.note_progress(format!("the volume of {name} is being expanded"), now);
        }
        if observation.view_needs(name)
            && rollout::due(observation, name).is_some_and(|due| due.makes_room)
        {
            // A new pod counts only once it reports, because it may never be scheduled.
            let is_left = |name: &&String| {
                !observation.is_active(name)
                    || observation.live_by_name(name).is_none()
                    || rollout::is_due(observation, name)
            };
            let left = cluster.wanted.iter().filter(is_left).count();
            outage.note_update(&cluster.desired.built_from, left, now);
        }
    }
    // A start shows no figures, and each new pod would begin another, so all share one timeout.
    let limit = Micros::from_millis(limits::POD_STUCK_MS);
    let is_new = |facts: &NodeFacts| {
        let created_at = facts.pod.as_ref().and_then(|pod| pod.created_at);
        let age = created_at.map(|at| observation.wall.duration_since(at));
        age.is_none_or(|age| age.as_micros() < i128::from(limit.0))
    };
    let mut nodes = observation.nodes.iter();
    let starting = nodes.find(|(_, facts)| facts.is_starting(now) && is_new(facts));
    let starting = starting.filter(|_| outage.idle(now) < limit);
    outage.start = starting.map(|(name, _)| format!("{name} is starting"));
}
