//! Describes a node that is out of space, with a remedy that the spec does not have yet.

use standby_api::reasons::Phase;

use super::inputs::Inputs;
use super::problem::State;
use crate::health::connectivity;
use crate::health::writes::{self, Obstacle};
use crate::model::{NodeReport, Observation, PvcFacts};
use crate::plan::RolloutStep;
use crate::rules::rollout::{self, space};

/// What would give a full node more space.
pub(super) enum Remedy {
    /// The spec grants no more, so the user must change it or delete data.
    EditSpec(String),
    /// The spec grants more, and this is what remains to be done.
    Pending(String),
}

impl Remedy {
    pub(super) fn text(&self) -> &str {
        let (Self::EditSpec(text) | Self::Pending(text)) = self;
        text
    }
}

/// The report that shows whether the primary has space. If only the operator loses the primary during
/// an outage, that is the report of a full standby.
pub(super) fn witness(inputs: Inputs<'_>) -> Option<&NodeReport> {
    let stands_in = inputs.plan.phase == Phase::Suspected && inputs.tracker.outage.is_some();
    let standby = writes::full_standby(inputs.observation).filter(|_| stands_in);
    inputs.observation.live_primary().or(standby)
}

/// The state of the writes if the primary rejects them for lack of space.
pub(super) fn of_primary(inputs: Inputs<'_>) -> Option<State> {
    let primary = witness(inputs)?;
    let shortage = primary.shortage()?;
    let remedy = remedy(inputs, primary).map(|remedy| format!("; {}", remedy.text()));
    let remedy = remedy.unwrap_or_default();
    let message = format!("writes are refused: {}{remedy}", shortage.message);
    Some(State::fails(shortage.reason, message))
}

/// The remedy for the node of `report`, if it is full.
pub(super) fn remedy(inputs: Inputs<'_>, report: &NodeReport) -> Option<Remedy> {
    let observation = inputs.observation;
    let name = &report.node.name;
    let pvc = observation.node(name)?.pvc.as_ref();
    let is_shared = pvc.is_some_and(|pvc| pvc.shares_file_system(report.disk_total_bytes));
    let is_growing = |pvc: &&PvcFacts| {
        inputs.plan.expands(name) || (!is_shared && is_too_small(observation, name, pvc))
    };
    let makes_room = rollout::due(observation, name).is_some_and(|due| due.makes_room);
    if report.needs_larger_volume()
        && let Some(pvc) = pvc.filter(is_growing)
    {
        return Some(Remedy::Pending(match pvc.expandable {
            Some(false) => volume_replacement(observation, name),
            _ if makes_room => pending_update(inputs, name),
            _ => format!("its volume is not expanded yet: see `kubectl describe pvc {name}`"),
        }));
    }
    let profile = observation.cluster.profile();
    let advice = if report.disk_full && is_shared {
        "free space on the larger file system that its volume shares"
    } else if report.disk_full {
        profile.disk_full_advice?
    } else if !report.quota_reached {
        return None;
    } else if space::is_raised_for(observation, name) {
        return Some(Remedy::Pending(pending_update(inputs, name)));
    } else if report.memory_full.is_some() {
        "raise spec.resources.limits.memory, or delete unneeded keys, then compact"
    } else {
        profile.quota_advice?
    };
    Some(Remedy::EditSpec(advice.to_owned()))
}

/// What the update that gives `name` more space is waiting for.
fn pending_update(inputs: Inputs<'_>, name: &str) -> String {
    let due = rollout::due(inputs.observation, name);
    let kept = due.filter(|due| due.role_only && due.pod.cordoned);
    let why = match (kept, &inputs.plan.rollout) {
        (Some(due), _) => due.why_kept(),
        (None, RolloutStep::Waiting { why, .. }) => why.clone(),
        _ => return "an update is about to make room".to_owned(),
    };
    format!("the update that makes room waits: {why}")
}

/// Whether the volume of `name` is smaller than the spec or its own PVC asks for.
fn is_too_small(observation: &Observation, name: &str, pvc: &PvcFacts) -> bool {
    let wanted = observation.volume_bytes(observation.cluster.desired_for(name));
    (1..wanted.max(pvc.requested_bytes)).contains(&pvc.capacity_bytes)
}

/// The next step toward larger volumes if their class cannot expand that of `full`.
fn volume_replacement(observation: &Observation, full: &str) -> String {
    let is_due = |name: &&str| {
        let report = observation.live_by_name(name);
        let pvc = observation.pvc(name);
        report.is_some_and(NodeReport::needs_larger_volume)
            && pvc.is_some_and(|pvc| is_too_small(observation, name, pvc))
    };
    let problem = "its storage class cannot expand volumes, and only new ones get the larger size";
    let is_awaited = |name: &&String| {
        let is_resyncing = |report: &NodeReport| {
            !report.disk_full && connectivity::is_resyncing(observation, name)
        };
        !observation.is_active(name) || observation.live_by_name(name).is_none_or(is_resyncing)
    };
    if let Some(name) = observation.cluster.wanted.iter().find(is_awaited) {
        return format!("{problem}: {name} must first run and catch up");
    }
    // A full node cannot become the standby, so the others would never work without a new one.
    let lacks_standby = writes::obstacle(observation) == Some(Obstacle::NoStandby);
    if observation.cluster.wanted.len() < 3 || lacks_standby {
        return format!("{problem}: add a node");
    }
    let order = rollout::in_replacement_order(observation, is_due);
    let next = order.first().copied().unwrap_or(full);
    // The volume may hold the only copy of a write.
    if let Err(why) = rollout::check_others_stable(observation, next) {
        return format!("{problem}: keep the volume of {next} until all other nodes work ({why})");
    }
    format!("{problem}: run `kubectl delete pvc {next} --wait=false`, and {next} resyncs")
}
