//! Follows each node's attempts at the current spec. `rules/rollout/trial.rs` explains trials.
//!
//! Between the deletion of the old pod and the creation of the new one, only this state says that
//! the node must get the current spec. It is not stored. A new leader takes any pod that has the
//! untried spec to be under trial. If there is none, the node comes back with the last healthy
//! spec, and the rolling update replaces its pod once more.
//!
//! A pod gets the last healthy spec back whatever has stopped it, and the current spec is blamed at once,
//! so that a new leader knows. The spec is *excused*, and tried again by itself, if the old one would have
//! done no better: the pod's host or volume was unavailable, or its successor fails too. A wrong excuse costs
//! another outage, so there are only a few for each spec.

use std::collections::BTreeMap;

use standby_core::Micros;

use crate::limits;
use crate::model::{Action, NodeFacts, Observation, PlannedAction, PvcFacts};
use crate::spec::last_healthy::Revision;
use crate::spec::validate::TrialState;

/// What has happened to one node under the current spec.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct History {
    built_from: String,
    /// Set while the node is under trial.
    attempt: Option<Attempt>,
    /// How often its working pod was deleted for this spec.
    attempts: u32,
    /// The UID of the last pod that this leader has replaced.
    replaced_uid: String,
    /// When its host was last unable to start a pod, if that was recently.
    host_unavailable_at: Option<Micros>,
    /// Whether the node reports, and since when writes may have been waiting for it in that state.
    suspicion: Option<(bool, Micros)>,
    /// Set while the spec is blamed, and the old one has yet to do better.
    blame: Option<Blame>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Attempt {
    since: Micros,
    /// Whether a failure proves that the spec is bad. It does not if the node was broken before.
    is_conclusive: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Blame {
    /// Since when the old spec has failed too.
    doubted_since: Option<Micros>,
}

impl History {
    /// Whether the node under trial has a new pod without the current spec, because the API server
    /// accepted only the last healthy one.
    fn was_refused(&self, observation: &Observation, name: &str) -> bool {
        let is_refused = |facts: &NodeFacts| {
            facts.pod.iter().any(|pod| pod.uid != self.replaced_uid)
                && !observation.has_current_spec(name, facts)
        };
        self.attempt.is_some() && observation.any_node(name).is_some_and(is_refused)
    }

    fn observe_host(&mut self, facts: &NodeFacts, now: Micros) {
        let is_kept_out = facts.pod.as_ref().is_none_or(|pod| pod.host.is_none())
            && facts.pvc.iter().any(|pvc| pvc.volume_host_cordoned);
        // The scheduler and the kubelet take a while to notice that a host is back.
        let limit = Micros::from_millis(limits::POD_FAILING_MS);
        let lacks_volume = facts.is_starting(now) && facts.pvc.iter().any(PvcFacts::is_pending);
        let is_not_set_up = facts.pod.iter().any(|pod| {
            pod.is_sandbox_overdue(now) || (lacks_volume && now.since(pod.since) >= limit)
        });
        if is_kept_out || is_not_set_up || facts.is_host_down() {
            self.host_unavailable_at = Some(now);
        }
        self.host_unavailable_at
            .take_if(|at| now.since(*at) >= limit);
    }
}

/// The history of each node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Trials(BTreeMap<String, History>);

/// Whether only one of two nodes may be under trial. That holds among the nodes that may take over,
/// and within every other group.
fn share_trial(observation: &Observation, one: &str, other: &str) -> bool {
    let cluster = &observation.cluster;
    let group = |name| {
        observation
            .is_never_promoted(name)
            .then(|| cluster.group_name_of(name))
    };
    group(one) == group(other)
}

impl Trials {
    /// Drops the histories whose node or spec is gone, and adds the attempts that an earlier leader
    /// started.
    pub(super) fn observe(&mut self, observation: &Observation, now: Micros) {
        self.0.retain(|name, history| {
            let desired = observation.cluster.desired_for(name);
            if desired.trial.fallback().is_none() {
                history.attempt = None;
            }
            let exists = observation.wanted(name) || observation.any_node(name).is_some();
            exists && history.built_from == desired.built_from
        });
        for (name, facts) in observation.all_nodes() {
            let desired = observation.cluster.desired_for(name);
            let may_begin = matches!(desired.trial, TrialState::Running { .. })
                && !(self.attempts()).any(|(other, _)| share_trial(observation, name, other));
            let history = self.0.entry(name.clone()).or_default();
            history.built_from.clone_from(&desired.built_from);
            history.observe_host(facts, now);
            // A pod that is being rolled back is not under trial any more.
            if let Some(pod) = facts.active_pod()
                && pod.uid != history.replaced_uid
                && may_begin
                && observation.has_current_spec(name, facts)
            {
                history.attempt = Some(Attempt {
                    since: pod.since,
                    // A replica may have been down before it got this pod.
                    is_conclusive: facts.never_promoted || observation.view_needs(name),
                });
            }
        }
    }

    fn attempts(&self) -> impl Iterator<Item = (&String, Attempt)> {
        let all = self.0.iter();
        all.filter_map(|(name, history)| Some((name, history.attempt?)))
    }

    /// Whether the next pod of `node` gets the spec under trial.
    pub(crate) fn includes(&self, node: &str) -> bool {
        self.attempts().any(|(name, _)| name == node)
    }

    /// When the trial among the nodes that are being planned began, if the pod under trial does not
    /// exist yet and its host is up.
    pub(crate) fn without_pod_since(&self, observation: &Observation) -> Option<Micros> {
        self.attempts().find_map(|(name, attempt)| {
            let facts = observation.node(name)?;
            (facts.active_pod().is_none() && !facts.is_host_down()).then_some(attempt.since)
        })
    }

    /// Whether a trial has ended, and no plan has reported that yet.
    pub(crate) fn has_ended(&self, observation: &Observation) -> bool {
        let mut all = self.0.iter();
        all.any(|(name, history)| history.was_refused(observation, name))
    }

    /// Starts and ends attempts according to the pod replacements among `actions`. Returns the nodes
    /// on which the current spec has failed, although they had worked before.
    pub(crate) fn record(
        &mut self,
        observation: &Observation,
        actions: &[PlannedAction],
        now: Micros,
    ) -> Vec<String> {
        let mut failed = Vec::new();
        for (name, history) in &mut self.0 {
            let was_refused = history.was_refused(observation, name);
            let ended = history.attempt.take_if(|_| was_refused);
            failed.extend(
                ended
                    .filter(|attempt| attempt.is_conclusive)
                    .map(|_| name.clone()),
            );
        }
        for planned in actions {
            let Action::DeletePod {
                node,
                uid,
                replacement: Some(replacement),
                ..
            } = &planned.action
            else {
                continue;
            };
            let Some(history) = self.0.get_mut(node) else {
                continue;
            };
            let is_repeated = std::mem::replace(&mut history.replaced_uid, uid.clone()) == *uid;
            if replacement.revision == Revision::LastHealthy {
                // If the node still has its old pod, the current spec was never tried.
                let facts = observation.any_node(node);
                let was_tried =
                    facts.is_some_and(|facts| observation.has_current_spec(node, facts));
                if let Some(attempt) = history.attempt.take() {
                    failed.extend((attempt.is_conclusive && was_tried).then(|| node.clone()));
                }
                continue;
            }
            // Only the replacement of a working pod needs a dry run.
            let is_conclusive = replacement.dry_run;
            history.attempts += u32::from(is_conclusive && !is_repeated);
            let state = &observation.cluster.desired_for(node).trial;
            if state.fallback().is_some() && history.attempt.is_none() {
                let attempt = Attempt {
                    since: now,
                    is_conclusive,
                };
                for (name, history) in &mut self.0 {
                    if share_trial(observation, name, node) {
                        history.attempt = (name == node).then_some(attempt);
                    }
                }
            }
        }
        failed
    }

    /// Notes whether writes may be waiting for `node`. The time starts over when its reports begin or end.
    pub(crate) fn suspect(&mut self, node: &str, is_suspected: bool, reports: bool, now: Micros) {
        if let Some(history) = self.0.get_mut(node) {
            let known = history.suspicion.filter(|(did, _)| *did == reports);
            history.suspicion = is_suspected.then(|| known.unwrap_or((reports, now)));
        }
    }

    pub(crate) fn suspected_since(&self, node: &str) -> Option<Micros> {
        self.0.get(node)?.suspicion.map(|(_, since)| since)
    }

    /// Blames the spec if it `has_failed` on `node`, and returns whether a failure is excused now. The
    /// old spec counts as no better once writes have waited for it for `limit`.
    pub(crate) fn excuses(
        &mut self,
        observation: &Observation,
        node: &str,
        has_failed: bool,
        limit: Micros,
        now: Micros,
    ) -> bool {
        let (Some(history), Some(facts)) = (self.0.get_mut(node), observation.node(node)) else {
            return false;
        };
        if has_failed {
            history.blame = Some(Blame::default());
        }
        let has_old_spec = facts.is_active() && observation.is_outdated(node);
        // Writes do not wait for the old spec, which confirms the blame.
        history
            .blame
            .take_if(|_| has_old_spec && history.suspicion.is_none());
        let timeout = Micros::from_millis(limits::POD_STUCK_MS);
        let is_new = facts.pod.iter().any(|pod| now.since(pod.since) < timeout);
        let old_spec_fails = has_old_spec && !(facts.is_starting(now) && is_new);
        let refuted = history.blame.take_if(|blame| {
            history.host_unavailable_at.is_some()
                || (old_spec_fails && now.since(*blame.doubted_since.get_or_insert(now)) >= limit)
        });
        refuted.is_some() && history.attempts < limits::TRIAL_ATTEMPTS_MAX
    }
}
