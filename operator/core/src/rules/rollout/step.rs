//! Chooses the next step of a rolling update.

use standby_core::View;

use super::availability::Serving;
use super::due::{Cause, Due, due, is_due};
use super::evacuation::Evacuation;
use super::trial::Hold;
use super::{separation, volumes};
use crate::health::disk::is_sound;
use crate::model::Observation;
use crate::spec::policy::MayMove;

/// The next step of a rolling update.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RolloutStep {
    /// No pod needs replacing, or replacing it would not help.
    #[default]
    Done,
    /// Some pods need replacing, but none can be replaced now.
    Waiting {
        /// The number of pods left to replace.
        left: usize,
        /// The node that the rollout is waiting for, if any.
        on: Option<String>,
        /// Why the rollout is waiting.
        why: String,
    },
    /// Replace this pod now. It holds no role that another node could take.
    Replace {
        /// The node name.
        node: String,
        /// The pod is not working, so deleting it disrupts nothing.
        dead: bool,
        /// The number of pods left to replace, including this one.
        left: usize,
        /// Why the pod is being replaced.
        why: String,
    },
    /// Move this node's role to another node first.
    Demote {
        /// The node name.
        node: String,
        /// The number of pods left to replace, including this one.
        left: usize,
        /// Why the pod is being replaced.
        why: String,
    },
}

impl RolloutStep {
    /// Whether the step changes the cluster now.
    pub(crate) fn is_disruptive(&self) -> bool {
        matches!(self, Self::Replace { .. } | Self::Demote { .. })
    }

    fn waiting(left: usize, on: Option<&str>, why: String) -> Self {
        if left == 0 {
            return Self::Done;
        }
        let on = on.map(str::to_owned);
        Self::Waiting { left, on, why }
    }

    fn replace(due: &Due<'_>, dead: bool, left: usize) -> Self {
        Self::Replace {
            node: due.name.to_owned(),
            dead,
            left,
            why: due.why(),
        }
    }

    fn demote(due: &Due<'_>, left: usize) -> Self {
        Self::Demote {
            node: due.name.to_owned(),
            left,
            why: due.why(),
        }
    }
}

/// Chooses the next step.
pub(crate) fn next_step(observation: &Observation) -> RolloutStep {
    let wanted = &observation.cluster.wanted;
    // Most urgent first, then highest ordinal first, as in a scale-down.
    let mut queue: Vec<Due<'_>> = wanted
        .iter()
        .rev()
        .filter_map(|name| due(observation, name))
        .collect();
    queue.sort_by_key(|due| due.cause);
    if queue.is_empty() {
        return RolloutStep::Done;
    }
    let left = queue
        .iter()
        .filter(|due| !due.role_only || due.update_blocked)
        .count();
    if let Some(due) = queue.iter().find(|due| due.is_dead()) {
        return RolloutStep::replace(due, true, left);
    }
    // A follower may not know that it is full, so a full primary or standby makes the whole update
    // urgent. A full replica does not, or it would be left out once it has fallen behind.
    let is_urgent = queue
        .iter()
        .any(|due| due.makes_room && observation.view_needs(due.name));
    if !is_urgent
        && let MayMove::NotBefore(next) = observation.cluster.policy.may_move(observation.wall)
    {
        queue.retain(|due| !due.waits_for_window());
        if queue.is_empty() {
            let next = next.map_or("there is none".into(), |at| format!("opens at {at}"));
            let why = format!("for the next maintenance window ({next})");
            return RolloutStep::waiting(left, None, why);
        }
    }
    let Some(serving) = Serving::of(observation) else {
        return RolloutStep::waiting(left, None, "the primary is not in its role".into());
    };
    let mut nodes: Vec<&str> = wanted.iter().map(String::as_str).collect();
    if is_urgent {
        // A replica that is down is left out, unless the user has asked to restart it.
        let is_requested = |name: &str| {
            queue
                .iter()
                .any(|due| due.name == name && due.cause == Cause::Requested)
        };
        nodes.retain(|name| !serving.is_replica_down(name) || is_requested(name));
        queue.retain(|due| nodes.contains(&due.name));
    }
    // Held pods are skipped. If no others are left, the rollout waits for the trial.
    let hold = queue.iter().find_map(|due| due.hold.clone());
    queue.retain(|due| due.hold.is_none());
    if let Some(hold) = hold.filter(|_| queue.is_empty()) {
        let on = match &hold {
            Hold::Trial { node, .. } => Some(node.as_str()),
            _ => None,
        };
        return RolloutStep::waiting(left, on, hold.why());
    }
    let mut unstable = nodes
        .iter()
        .filter_map(|name| Some((*name, serving.check_stable(name).err()?)));
    if let Some((name, why)) = unstable.next() {
        // If the user asked to restart the only unhealthy node, waiting for it to recover is
        // pointless.
        let is_requested = |due: &&Due<'_>| due.name == name && due.cause == Cause::Requested;
        return match queue.iter().find(is_requested) {
            Some(due) if serving.view.primary.name != name && unstable.next().is_none() => {
                RolloutStep::replace(due, true, left)
            }
            _ => RolloutStep::waiting(left, Some(name), format!("{name}: {why}")),
        };
    }
    choose_by_role(observation, serving.view, &nodes, &queue, left).unwrap_or_else(|| {
        let why = match queue.iter().find(|due| due.update_blocked) {
            Some(due) if queue.iter().all(|due| due.role_only) => due.why_kept(),
            _ => "no other node can take over".into(),
        };
        RolloutStep::waiting(left, None, why)
    })
}

/// With all `nodes` stable, picks a replica, or else the standby, or else the primary.
fn choose_by_role(
    observation: &Observation,
    view: &View,
    nodes: &[&str],
    queue: &[Due<'_>],
    left: usize,
) -> Option<RolloutStep> {
    if let Some(replica) = queue
        .iter()
        .find(|due| !due.role_only && !view.needs(due.name))
    {
        return Some(RolloutStep::replace(replica, false, left));
    }
    let spares: Vec<&str> = nodes
        .iter()
        .copied()
        .filter(|name| !view.needs(name) && !observation.is_fenced(name))
        .collect();
    // A spare that is due and not sound would hand the role back at once.
    let has_sound_spare = spares.iter().any(|name| is_sound(observation, name));
    for standby in queue.iter().filter(|due| observation.is_standby(due.name)) {
        let has_updated_spare = spares.iter().any(|name| !is_due(observation, name));
        if has_updated_spare || (!standby.role_only && has_sound_spare) {
            return Some(RolloutStep::demote(standby, left));
        }
        if !standby.role_only {
            return Some(RolloutStep::replace(standby, false, left));
        }
    }
    let primary = queue.iter().find(|due| view.primary.name == due.name)?;
    // No switchover goes to a full disk, and a primary that may go alone needs none to make room.
    let has_full_disk = |name: &str| {
        let report = observation.live_by_name(name);
        report.is_some_and(|report| report.disk_full)
    };
    let mut others = nodes.iter().copied().filter(|name| *name != primary.name);
    let is_on_its_own = observation.cluster.may_go_alone
        && primary.makes_room
        && !has_full_disk(primary.name)
        && others.all(has_full_disk);
    if nodes.len() == 1 || is_on_its_own {
        return (!primary.role_only).then(|| RolloutStep::replace(primary, false, left));
    }
    let has_successor = view
        .synchronous
        .iter()
        .any(|node| !primary.role_only || !is_due(observation, &node.name));
    has_successor.then(|| RolloutStep::demote(primary, left))
}

/// Why the rollout needs the node `name` to leave its role now, if it does.
pub(crate) fn demotion_reason(observation: &Observation, name: &str) -> Option<String> {
    match next_step(observation) {
        RolloutStep::Demote { node, why, .. } if node == name => Some(why),
        step if step.is_disruptive() => None,
        // An evacuation precedes a change of class, or the two would pass a role back and forth.
        _ => match Evacuation::next(observation) {
            Some(next) => {
                (next.node == name && next.check(observation).is_ok()).then(|| next.why())
            }
            None => volumes::demotion_reason(observation, name)
                .or_else(|| separation::demotion_reason(observation, name)),
        },
    }
}

/// Why a working node is about to lose its pod or volume, apart from a rolling update.
pub(crate) fn leaving_reason(observation: &Observation, name: &str) -> Option<String> {
    let facts = observation.node(name)?;
    let pvc = facts.pvc.as_ref();
    if facts
        .pod
        .as_ref()
        .is_some_and(|pod| pod.deleting_since.is_some())
    {
        Some(format!("pod {name} is being deleted"))
    } else if pvc.is_some_and(|pvc| pvc.deleting) {
        Some(format!("the PVC of {name} is being deleted"))
    } else if pvc.is_some_and(|pvc| pvc.lost) {
        Some(format!("the volume of {name} is lost"))
    } else if !observation.wanted(name) {
        Some(format!("{name} is above spec.instances"))
    } else {
        None
    }
}

/// Why a healthy standby should be replaced, without urgency.
pub(crate) fn standby_leaving_reason(observation: &Observation, name: &str) -> Option<String> {
    leaving_reason(observation, name)
        .or_else(|| demotion_reason(observation, name))
        .or_else(|| {
            observation
                .is_fenced(name)
                .then(|| format!("{name} is fenced"))
        })
}
