//! Ends a trial that stops writes, and gives a broken pod the other spec.
//!
//! The operator cannot tell which of two specs is at fault. While writes wait, a pod that does not
//! work therefore alternates between them, so that whichever one starts ends the outage.

use standby_core::Micros;

use super::planner::Planner;
use super::stuck_pods::silent_since;
use crate::health::connectivity::primary_reaches;
use crate::limits;
use crate::model::{Action, NodeFacts, PodFacts, Recorded, Replacement};
use crate::rules::rollout::{self, trial};
use crate::spec::last_healthy::Revision;
use crate::tracker::Refusal;

/// How long a pod gets to start. One without an error may be attaching a volume or replaying a log.
fn start_timeout_ms(pod: &PodFacts) -> u64 {
    if pod.waits_on_error() || pod.container.exited {
        limits::POD_FAILING_MS
    } else {
        limits::POD_STUCK_MS
    }
}

impl Planner<'_> {
    /// Replaces a broken pod by one of the other spec, if its time is up.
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
        } else if trial::is_under_trial(observation, name, facts)
            && self.blocks_writes(name, facts, pod)
        {
            let problem = match pod.waiting_reason.as_str() {
                "" => "it has not become healthy",
                reason => reason,
            };
            let why = format!("writes wait, and its new spec does not work ({problem})");
            (Revision::LastHealthy, why)
        } else {
            return;
        };
        let dry_run = false;
        let replace = Action::replace_pod(name, pod, Replacement { revision, dry_run });
        self.plan.act(replace, why);
    }

    /// Whether a pod of the last healthy spec has failed for long enough to try the current one.
    fn needs_newer_spec(&mut self, name: &str, facts: &NodeFacts, pod: &PodFacts) -> bool {
        let observation = self.ctx.observation;
        let hold = trial::hold(observation, name);
        // The kubelet is about to restart a container that has just exited.
        let is_failing = !pod.waiting_reason.is_empty() || !pod.container.has_started();
        let timeout_ms = match hold {
            Some(trial::Hold::RolledBack) => limits::POD_STUCK_MS,
            _ => start_timeout_ms(pod),
        };
        rollout::is_not_running(facts)
            && is_failing
            && !pod.cordoned
            && !hold.is_some_and(|hold| hold.applies_to_broken_pods())
            && self.wait_since(silent_since(facts, pod), timeout_ms)
            && !self.awaits_trial_pod(name)
    }

    /// Whether another node is about to get the pod under trial. A second replacement would take the
    /// trial from it, and it would return with the last healthy spec.
    pub(super) fn awaits_trial_pod(&mut self, name: &str) -> bool {
        let observation = self.ctx.observation;
        let trials = &self.ctx.tracker.trials;
        let since = trials.without_pod_since(observation, name);
        since.is_some_and(|since| !self.wait_since(since, limits::POD_STUCK_MS))
    }

    /// Whether writes have been waiting while the pod under trial has had its time to join.
    fn blocks_writes(&mut self, name: &str, facts: &NodeFacts, pod: &PodFacts) -> bool {
        let observation = self.ctx.observation;
        let timers = &self.ctx.tracker.timers;
        let has_joined = primary_reaches(observation, name)
            || (facts.live().is_some() && observation.live_primary().is_none())
            || (facts.live().is_some()
                && observation
                    .view()
                    .is_some_and(|view| view.primary.name == name));
        // After a rollback, the next attempt gets longer, or a slow start could never succeed.
        let container = &pod.container;
        let is_starting_again = observation.cluster.desired_for(name).rolled_back
            && container.running.is_some()
            && container.terminated.is_empty()
            && facts.live().is_none();
        let timeout_ms = if is_starting_again {
            limits::TRIAL_RETRY_MS
        } else {
            start_timeout_ms(pod)
        };
        let outage = match &observation.recorded {
            _ if has_joined || facts.never_promoted => None,
            Recorded::Unknown => None,
            Recorded::Absent => Some(pod.since),
            Recorded::View(view) => (timers.primary_failed.started_at())
                .or(timers.standby_missing.started_at().filter(|_| !view.alone)),
        };
        outage.is_some_and(|since| self.wait_since(since, limits::TRIAL_OUTAGE_MS))
            && self.wait_since(pod.since.max(pod.host_ready_since), timeout_ms)
    }

    /// The refusal of the last check of a replacement, and whether the check is due again.
    pub(super) fn refused_check(&mut self, refusal: Option<&Refusal>) -> Option<(String, bool)> {
        let refusal = refusal?;
        let is_due = self.wait_since(refusal.last, limits::REPLACEMENT_CHECK_MS);
        Some((refusal.message.clone(), is_due))
    }
}
