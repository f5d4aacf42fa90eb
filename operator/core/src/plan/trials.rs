//! Gives a pod that does not work the other spec. `rules/rollout/trial.rs` explains trials.
//!
//! The operator cannot tell in advance whether a spec is at fault. While writes wait, a pod that shows
//! no progress therefore alternates between the two, and whichever one works ends the outage.

use standby_core::Micros;

use super::output::{Plan, Verdict};
use super::planner::Planner;
use super::stuck_pods::silent_since;
use crate::health::connectivity::primary_reaches;
use crate::health::disk;
use crate::health::writes::{self, Obstacle};
use crate::limits;
use crate::model::{Action, NodeFacts, Observation, PodFacts, Recorded};
use crate::rules::Context;
use crate::rules::rollout::{self, RolloutStep, space, trial};
use crate::spec::last_healthy::Revision;
use crate::spec::validate::TrialState;
use crate::tracker::Tracker;

/// How long a pod gets to join the cluster. It gets longer while it shows no error, because it may be
/// attaching a volume or replaying a log.
fn start_timeout_ms(ctx: Context<'_>, facts: &NodeFacts) -> u64 {
    if facts.is_starting(ctx.now) {
        limits::POD_STUCK_MS
    } else {
        limits::POD_FAILING_MS
    }
}

impl Planner<'_> {
    /// Reopens the trial if writes wait for a later pod of the update, which is refused or does not work.
    pub(super) fn reopen_failed_trial(&mut self, name: &str, facts: &NodeFacts) {
        let observation = self.ctx.observation;
        // Writes also wait for a replica that must stand in for a node whose host is down.
        let is_awaited = observation.nodes.iter().any(|(other, other_facts)| {
            observation.view_needs(other) && (other == name || other_facts.is_host_down())
        });
        if observation.cluster.desired_for(name).trial != TrialState::Passed
            || observation.cluster.requests.paused
            || !is_awaited
            || facts.is_host_down()
        {
            return;
        }
        let has_failed = if let Some(pod) = &facts.pod {
            facts.is_active()
                && !observation.is_outdated(name)
                && !has_joined(observation, name, facts)
                && self.blocks_writes(name, facts, pod)
        } else {
            // The refusal of another action, such as an expansion, says nothing about the spec.
            let since = self.ctx.tracker.refusals.pod_refused_since(name);
            since.is_some_and(|since| self.wait_since(since, limits::TRIAL_OUTAGE_MS))
        };
        if has_failed {
            self.plan.verdicts.push((name.to_owned(), Verdict::Failed));
        }
    }

    /// Replaces a broken pod with one of the other spec, once it has had enough time to start.
    pub(super) fn try_other_spec(&mut self, name: &str, facts: &NodeFacts) {
        let observation = self.ctx.observation;
        let (Some(pod), Some(fallback)) = (facts.active_pod(), trial::fallback(observation, name))
        else {
            return;
        };
        if !facts.is_active()
            || facts.host_downtime(self.ctx.now) > Micros(0)
            || pod.may_be_restoring()
            || self.plan.deletes_a_pod()
        {
            return;
        }
        let (revision, why) = if pod.built_from.as_ref() == Some(fallback) {
            if !self.needs_newer_spec(name, facts, pod) {
                return;
            }
            let why = "it does not run, and there is a newer spec";
            (Revision::Desired, why.to_owned())
        } else if (trial::is_under_trial(observation, name, facts)
            || space::has_unknown_spec(observation, name))
            && self.blocks_writes(name, facts, pod)
        {
            let problem = match pod.waiting_reason.as_str() {
                "" => "it shows no progress",
                reason => reason,
            };
            let why = format!("writes wait, and its new spec does not work ({problem})");
            (Revision::LastHealthy, why)
        } else {
            return;
        };
        self.plan
            .act(Action::replace_pod(name, pod, revision, false), why);
    }

    /// Whether a pod of the last healthy spec has failed for long enough to try the current one.
    fn needs_newer_spec(&mut self, name: &str, facts: &NodeFacts, pod: &PodFacts) -> bool {
        let observation = self.ctx.observation;
        let hold = trial::hold(observation, name);
        // A container that has only just exited does not count, because the kubelet will restart it.
        let is_failing = !pod.waiting_reason.is_empty() || !pod.container.has_started();
        let timeout_ms = match hold {
            Some(trial::Hold::RolledBack(_)) => limits::POD_STUCK_MS,
            _ => start_timeout_ms(self.ctx, facts),
        };
        rollout::is_not_running(facts)
            && is_failing
            && !pod.cordoned
            && !hold.is_some_and(|hold| hold.applies_to_broken_pods())
            && self.wait_since(silent_since(facts, pod), timeout_ms)
            && !self.awaits_trial_pod(name)
    }

    /// Whether the pod under trial is still to be created, so that `name` must keep its pod for now.
    /// Replacing that pod too would move the trial to `name`, and the first node would come back
    /// with the last healthy spec. A dead pod of an abandoned spec goes first, because the current
    /// spec may have the same fault.
    pub(super) fn awaits_trial_pod(&mut self, name: &str) -> bool {
        let observation = self.ctx.observation;
        if observation
            .node(name)
            .is_some_and(|facts| !facts.never_promoted)
            && let RolloutStep::Replace {
                node, dead: true, ..
            } = rollout::next_step(observation)
            && node != name
            && space::has_unknown_spec(observation, &node)
        {
            return true;
        }
        let trials = &self.ctx.tracker.trials;
        let since = trials.without_pod_since(observation);
        since.is_some_and(|since| !self.wait_since(since, limits::POD_STUCK_MS))
    }

    /// Whether writes may be waiting for the pod, and it has had enough time to end that.
    fn blocks_writes(&mut self, name: &str, facts: &NodeFacts, pod: &PodFacts) -> bool {
        let observation = self.ctx.observation;
        // The outage may be much older, if the node has just started or its peer has just returned.
        let Some(since) = self.ctx.tracker.trials.suspected_since(name) else {
            return false;
        };
        let is_running = pod.container.running.is_some() && facts.is_starting(self.ctx.now);
        // After a rollback, the next attempt gets more time, or a slow start could never succeed.
        let state = &observation.cluster.desired_for(name).trial;
        let timeout_ms = if is_running && state.is_rolled_back() {
            limits::TRIAL_RETRY_MS
        } else {
            start_timeout_ms(self.ctx, facts)
        };
        let tolerated = tolerated_outage(observation, name, facts);
        self.plan.wait_for(self.ctx.now.since(since), tolerated)
            && self.wait_since(pod.since.max(pod.host_ready_since), timeout_ms)
    }
}

/// Times for how long each node may have kept writes waiting.
pub(super) fn track_suspects(tracker: &mut Tracker, observation: &Observation, now: Micros) {
    for (name, facts) in &observation.nodes {
        let ctx = Context::new(observation, tracker, now);
        let is_suspected = may_block_writes(ctx, name, facts);
        let reports = facts.live().is_some();
        tracker.trials.suspect(name, is_suspected, reports, now);
    }
}

/// Adds what the nodes show about the current spec, and follows up on earlier failures.
pub(super) fn add_verdicts(
    tracker: &mut Tracker,
    observation: &Observation,
    plan: &mut Plan,
    now: Micros,
) {
    let trials = &mut tracker.trials;
    for name in trial::proving_current_spec(observation) {
        plan.verdicts.push((name.clone(), Verdict::Passed));
    }
    for name in trials.record(observation, &plan.actions, now) {
        plan.verdicts.push((name, Verdict::Failed));
    }
    for (name, facts) in &observation.nodes {
        let has_failed = plan.nodes_with(Verdict::Failed).any(|node| node == name);
        let limit = tolerated_outage(observation, name, facts);
        if trials.excuses(observation, name, has_failed, limit, now) {
            plan.verdicts.push((name.clone(), Verdict::Excused));
        }
        if trials.suspected_since(name).is_some() && observation.is_outdated(name) {
            plan.requeue_within(limit);
        }
    }
}

/// How long writes wait before a node is held responsible. One that seems to work gets longer.
fn tolerated_outage(observation: &Observation, name: &str, facts: &NodeFacts) -> Micros {
    Micros::from_millis(if has_joined(observation, name, facts) {
        limits::OUTAGE_IDLE_MS
    } else {
        limits::TRIAL_OUTAGE_MS
    })
}

/// Whether writes have stopped, and another pod for this node might bring them back. That is assumed
/// whatever the cause, unless the node runs, and the outage is advancing or would last with any spec.
fn may_block_writes(ctx: Context<'_>, name: &str, facts: &NodeFacts) -> bool {
    let observation = ctx.observation;
    let Some(outage) = &ctx.tracker.outage else {
        return false;
    };
    if facts.never_promoted || observation.recorded == Recorded::Unknown {
        return false;
    }
    let runs = |name: &str| match observation.live_by_name(name) {
        Some(report) => !report.refuses_own_volume(),
        None => primary_reaches(observation, name),
    };
    if !runs(name) {
        return true;
    }
    let (Some(view), Some(_)) = (observation.view(), observation.live_primary()) else {
        return false;
    };
    if writes::obstacle(observation) == Some(Obstacle::Space)
        && has_joined(observation, name, facts)
    {
        // A standby that is as short as the primary would refuse writes after the handover too.
        let is_short = |name: &str| space::is_short_by_spec(observation, name);
        return view.needs(name) && is_short(name) && is_short(&view.primary.name);
    }
    let is_sound = |(name, facts): &(&String, &NodeFacts)| {
        runs(name)
            && facts.is_active()
            && !facts.live().is_some_and(|report| report.refuses_view)
            && !observation.is_fenced(name)
            && !disk::is_full_or_hung(observation, name)
    };
    let needed = if observation.cluster.may_go_alone {
        1
    } else {
        2
    };
    outage.recent_progress(ctx.now).is_none()
        && observation.nodes.iter().filter(is_sound).count() >= needed
}

/// Whether the node has come as far as it can: the primary reaches it, or it runs and has no other
/// primary to connect to.
fn has_joined(observation: &Observation, name: &str, facts: &NodeFacts) -> bool {
    let has_no_other_primary = observation.is_primary(name) || observation.live_primary().is_none();
    primary_reaches(observation, name) || (facts.live().is_some() && has_no_other_primary)
}
