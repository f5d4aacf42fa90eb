//! Which pods are due for replacement, and why.

use super::availability::is_not_running;
use super::evacuation::Evacuation;
use super::space;
use super::trial::{self, Hold};
use crate::limits;
use crate::model::{Action, NodeFacts, NodeReport, Observation, PodFacts, PvcFacts};
use crate::spec::last_healthy::Revision;

/// Why a pod must be replaced, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    /// The user requested a restart.
    Requested,
    /// The host is cordoned and about to be drained.
    Cordoned,
    /// The pod was created from an older spec.
    Outdated,
    /// The volume was expanded, and the file system needs a remount to grow.
    ResizePending,
}

/// A node whose pod is due for replacement.
#[allow(clippy::struct_excessive_bools, reason = "independent flags")]
pub(crate) struct Due<'a> {
    pub(super) name: &'a str,
    facts: &'a NodeFacts,
    pub pod: &'a PodFacts,
    pub(super) cause: Cause,
    /// The pod stays, as on a cordoned host, and only its role moves to another node.
    pub role_only: bool,
    /// The pod also needs an update, but a replacement could not be scheduled.
    pub update_blocked: bool,
    /// The kubelet will restart the container, and a replacement pod might do worse.
    pub may_recover: bool,
    /// The node is full, and its replacement has more space.
    pub makes_room: bool,
    /// Why the pod keeps its older spec for now.
    pub hold: Option<Hold>,
    /// The spec of its replacement.
    revision: Revision,
}

impl Due<'_> {
    pub(crate) fn why(&self) -> String {
        let name = self.name;
        match self.cause {
            Cause::Requested => format!("a restart of {name} was requested"),
            Cause::Cordoned => {
                let host = self.pod.host.as_deref().unwrap_or("of the pod");
                format!("{name} is on host {host}, which is cordoned")
            }
            Cause::Outdated => format!("{name} was created from an older spec"),
            Cause::ResizePending => {
                format!("the volume of {name} was expanded and must be remounted")
            }
        }
    }

    /// Why a pod whose role alone moves is not replaced.
    pub(crate) fn why_kept(&self) -> String {
        format!("{}, and its pod stays until it is evicted", self.why())
    }

    /// Replaces the pod. Unless it `is_broken`, it is deleted only after a dry run of its replacement.
    pub(crate) fn replace(&self, is_broken: bool) -> Action {
        Action::replace_pod(self.name, self.pod, self.revision, !is_broken)
    }

    /// Whether the replacement waits for a maintenance window. By requesting a restart or draining
    /// a host, the user has already chosen the time.
    pub(crate) fn waits_for_window(&self) -> bool {
        matches!(self.cause, Cause::Outdated | Cause::ResizePending) && !self.makes_room
    }

    /// Whether nothing runs in the pod or will start by itself, so that replacing it disrupts
    /// nothing.
    pub(crate) fn is_dead(&self) -> bool {
        !self.role_only && !self.may_recover && is_not_running(self.facts)
    }
}

/// Whether the node's pod is due for replacement or its host is about to be drained. Such a node
/// should hold no role that another can take.
pub(crate) fn is_due(observation: &Observation, name: &str) -> bool {
    due(observation, name).is_some()
}

/// The pending replacement of the pod `name`, if there is one.
pub(crate) fn due<'a>(observation: &'a Observation, name: &'a str) -> Option<Due<'a>> {
    let facts = observation.node(name)?;
    // A pod or volume that is being deleted is already being replaced.
    let pod = facts.active_pod().filter(|_| facts.is_active())?;
    let requested = observation.cluster.requests.restarts(name, &pod.uid);
    if pod.may_be_restoring() && !requested {
        return None;
    }
    let outdated = observation.is_outdated(name);
    let resize_pending = needs_remount(observation, facts);
    let hold = trial::hold(observation, name).filter(|_| outdated);
    // The pod may tolerate the taint of its expiring host, but its replacement would stay pending.
    let is_evacuated = pod.host.is_some()
        && Evacuation::of(observation, name).is_some_and(|next| !next.could_return);
    let cause = if requested {
        Cause::Requested
    } else if pod.cordoned || is_evacuated {
        Cause::Cordoned
    } else if outdated && !(resize_pending && hold.is_some()) {
        // A held pod that needs a remount is replaced for that instead, which no trial delays.
        Cause::Outdated
    } else if resize_pending {
        Cause::ResizePending
    } else {
        return None;
    };
    // A replacement would wait for the cordoned host. The current pod, working or not, also keeps
    // that host and its volume from being removed.
    let stays_on_host = cause == Cause::Cordoned && !may_leave_host(observation, facts);
    // The spec that would end the primary's shortage has failed on it, but may work on its standby.
    let stays_full = cause == Cause::Outdated
        && matches!(hold, Some(Hold::RolledBack(Some(_))))
        && observation.is_primary(name)
        && space::writes_await_update(observation);
    let role_only = stays_on_host || stays_full;
    let fallback = trial::fallback(observation, name).filter(|_| outdated);
    let revision = match fallback {
        Some(_) => revision_during_trial(cause, hold.as_ref(), facts),
        None => Revision::Desired,
    };
    // A pod of the last healthy spec gets time to start before `plan/trials.rs` tries the current
    // spec on it.
    let has_healthy_spec =
        cause == Cause::Outdated && fallback.is_some() && pod.built_from.as_ref() == fallback;
    let may_still_start = has_healthy_spec && is_not_running(facts);
    let just_exited = pod.container.exited && pod.waiting_reason.is_empty();
    let is_left_to_kubelet = !requested
        && !pod.finished
        && pod.container.has_started()
        && (just_exited || updated_pod_is_failing(observation, name));
    Some(Due {
        name,
        facts,
        pod,
        cause,
        role_only,
        update_blocked: role_only && (outdated || resize_pending),
        may_recover: may_still_start || is_left_to_kubelet,
        makes_room: remount_makes_room(observation, facts)
            || space::is_raised_for(observation, name),
        hold: hold.filter(|_| cause == Cause::Outdated && !role_only),
        revision,
    })
}

/// The spec for the replacement of an outdated pod, while the current spec has not passed its trial.
fn revision_during_trial(cause: Cause, hold: Option<&Hold>, facts: &NodeFacts) -> Revision {
    match (cause, hold) {
        // A drain or a remount must not depend on an untried spec.
        (Cause::Cordoned | Cause::ResizePending, _) => Revision::LastHealthy,
        // Without a hold, this pod goes under trial. The user can override some of the holds by
        // requesting a restart.
        (_, None) | (Cause::Requested, Some(Hold::RolledBack(_) | Hold::Behind(_))) => {
            Revision::Desired
        }
        (_, Some(hold)) if is_not_running(facts) && !hold.applies_to_broken_pods() => {
            Revision::Desired
        }
        (_, Some(_)) => Revision::LastHealthy,
    }
}

/// Whether a pod may be deleted so that it is rescheduled on another host.
fn may_leave_host(observation: &Observation, facts: &NodeFacts) -> bool {
    // Whether a replacement can be scheduled is known only after the pod is gone. That risk is not
    // taken with either of the last two nodes while it is running.
    let wanted = observation.cluster.wanted.iter();
    let unfenced = wanted.filter(|name| !observation.is_fenced(name)).count();
    let is_essential = unfenced < 3 && !is_not_running(facts);
    let can_move = |pvc: &PvcFacts| pvc.bound_to_host.is_none() && pvc.schedulable_elsewhere;
    !is_essential && facts.pvc.as_ref().is_some_and(can_move)
}

/// Whether another pod with the current spec is failing for a reason other than its host. A spec
/// that stalls the rollout must not spread to pods whose container exited only briefly.
fn updated_pod_is_failing(observation: &Observation, name: &str) -> bool {
    let is_failing = |other: &str, facts: &NodeFacts| {
        facts.is_active()
            && observation.has_current_spec(other, facts)
            && facts.live().is_none()
            && !facts.is_host_down()
    };
    observation
        .nodes
        .iter()
        .any(|(other, facts)| other != name && is_failing(other, facts))
}

/// Whether the volume was expanded under a running pod and the online resize has timed out. A pod
/// created after the expansion has already remounted the volume, so replacing it would not help.
fn needs_remount(observation: &Observation, facts: &NodeFacts) -> bool {
    let since = facts.pvc.as_ref().and_then(|pvc| pvc.resize_pending_since);
    since.zip(facts.active_pod()).is_some_and(|(since, pod)| {
        let waited_ms = observation.wall.duration_since(since).as_millis();
        pod.container.running.is_some()
            && pod.created_at.is_some_and(|created_at| created_at < since)
            && waited_ms >= i128::from(limits::FILE_SYSTEM_RESIZE_MS)
    })
}

/// Whether the node is full, and a remount gives it more space.
pub(super) fn remount_makes_room(observation: &Observation, facts: &NodeFacts) -> bool {
    facts.live().is_some_and(NodeReport::needs_larger_volume) && needs_remount(observation, facts)
}
