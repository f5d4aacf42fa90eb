//! Decides whether a failed trial was the fault of the spec. `rules/rollout/trial.rs` explains trials.
//!
//! A pod gets the last healthy spec back whatever has stopped it, and the current spec is blamed at once,
//! so that a new leader knows. The spec is *excused*, and tried again by itself, if the old one would have
//! done no better: the pod's host or volume was unavailable, or its successor fails too. A wrong excuse costs
//! another outage, so there are only a few for each spec.

use std::collections::BTreeMap;

use standby_core::Micros;

use crate::limits;
use crate::model::{Action, Observation, PlannedAction, PvcFacts};
use crate::spec::last_healthy::Revision;

/// What has happened to one node under the current spec.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct History {
    built_from: String,
    /// How often its working pod was deleted for this spec, and the UID of the last such pod.
    attempts: u32,
    replaced_uid: String,
    /// When its host was last unable to start a pod, if that was recently.
    host_unavailable_at: Option<Micros>,
    /// Whether the node reports, and since when writes may have been waiting for it in that state.
    suspicion: Option<(bool, Micros)>,
    case: Case,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Case {
    /// No failure awaits a decision.
    #[default]
    Closed,
    /// The spec is blamed, and the old one has yet to do better.
    Open,
    /// The old spec has failed too since this time.
    Doubted(Micros),
    /// It has done so for long enough.
    Refuted,
}

/// The history of each node that may take over.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Blame(BTreeMap<String, History>);

impl Blame {
    pub(super) fn observe(&mut self, observation: &Observation, now: Micros) {
        let current = |name: &str| &observation.cluster.desired_for(name).built_from;
        self.0.retain(|name, history| {
            observation.node(name).is_some() && history.built_from == *current(name)
        });
        for (name, facts) in &observation.nodes {
            let history = self.0.entry(name.clone()).or_default();
            history.built_from.clone_from(current(name));
            let is_kept_out = facts.pod.as_ref().is_none_or(|pod| pod.host.is_none())
                && facts.pvc.iter().any(|pvc| pvc.volume_host_cordoned);
            // The scheduler and the kubelet take a while to notice that a host is back.
            let limit = Micros::from_millis(limits::POD_FAILING_MS);
            let lacks_volume = facts.is_starting(now) && facts.pvc.iter().any(PvcFacts::is_pending);
            let is_not_set_up = facts.pod.iter().any(|pod| {
                pod.is_sandbox_overdue(now) || (lacks_volume && now.since(pod.since) >= limit)
            });
            if is_kept_out || is_not_set_up || facts.is_host_down() {
                history.host_unavailable_at = Some(now);
            }
            let unavailable_at = &mut history.host_unavailable_at;
            unavailable_at.take_if(|at| now.since(*at) >= limit);
        }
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

    /// Counts the working pods that `actions` replace with one of the current spec.
    pub(crate) fn count_attempts(&mut self, actions: &[PlannedAction]) {
        for planned in actions {
            if let Action::DeletePod {
                node,
                uid,
                replacement: Some(replacement),
                ..
            } = &planned.action
                && replacement.dry_run
                && replacement.revision == Revision::Desired
                && let Some(history) = self.0.get_mut(node)
                && history.replaced_uid != *uid
            {
                history.attempts += 1;
                history.replaced_uid.clone_from(uid);
            }
        }
    }

    /// Notes that the current spec has failed on `node`.
    pub(crate) fn accuse(&mut self, node: &str) {
        self.set_case(node, |_| Case::Open);
    }

    /// Notes that writes do not wait for `node` now that it has the old spec.
    pub(crate) fn confirm(&mut self, node: &str) {
        self.set_case(node, |_| Case::Closed);
    }

    /// Notes that they still do, which refutes the blame once it has lasted for `limit`.
    pub(crate) fn old_spec_fails(&mut self, node: &str, limit: Micros, now: Micros) {
        self.set_case(node, |case| match case {
            Case::Open => Case::Doubted(now),
            Case::Doubted(since) if now.since(since) >= limit => Case::Refuted,
            case => case,
        });
    }

    /// Closes the case of `node` if the spec is excused, and returns whether it is.
    pub(crate) fn excuse(&mut self, node: &str) -> bool {
        let Some(history) = self.0.get_mut(node) else {
            return false;
        };
        let has_other_cause = match history.case {
            Case::Closed => false,
            Case::Open | Case::Doubted(_) => history.host_unavailable_at.is_some(),
            Case::Refuted => true,
        };
        if has_other_cause {
            history.case = Case::Closed;
        }
        has_other_cause && history.attempts < limits::TRIAL_ATTEMPTS_MAX
    }

    fn set_case(&mut self, node: &str, next: impl FnOnce(Case) -> Case) {
        if let Some(history) = self.0.get_mut(node) {
            history.case = next(history.case);
        }
    }
}
