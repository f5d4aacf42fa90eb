//! After a storm the cluster must heal: the status is `Ready` (and gives a reason until then), the
//! phase is `Healthy` (or `Alone` for a single instance), and all nodes converge on the same state.

use standby_api::names::CONDITION_READY;
use standby_api::reasons::Phase;

use super::Invariant;
use crate::time::SECOND;
use crate::workload::Workload;
use crate::world::World;

/// The reason and message of the `Ready` condition, or `None` if it is true. Both must always be
/// set.
pub fn not_ready(world: &World<impl Workload>) -> Option<String> {
    let primary_proc = world.operators.iter().find(|operator| operator.leading);
    let Some(status) = primary_proc.and_then(|operator| operator.actor.as_ref()?.status()) else {
        return Some("no leading operator has computed a status".into());
    };
    let mut conditions = status.conditions.iter();
    let ready = conditions.find(|condition| condition.type_ == CONDITION_READY);
    let ready = ready.expect("every status has a Ready condition");
    if ready.reason.is_empty() || ready.message.is_empty() {
        world.violated(
            Invariant::ReasonIsGiven,
            format!("the Ready condition lacks a reason or message: {ready:?}"),
        );
    }
    (ready.status != "True").then(|| format!("{}: {}", ready.reason, ready.message))
}

/// What else keeps the cluster from counting as healed, if anything.
pub fn missing(world: &World<impl Workload>) -> Option<String> {
    let Some(operator) = world.operators.iter().find(|operator| operator.leading) else {
        return Some("no operator is the leader".into());
    };
    let Some((phase, reason, since)) = operator
        .actor
        .as_ref()
        .and_then(|actor| actor.phase.clone())
    else {
        return Some("the leading operator has not planned yet".into());
    };
    let settled = match phase {
        Phase::Healthy => true,
        Phase::Alone => world.wanted() == 1,
        _ => false,
    };
    if !settled {
        return Some(format!("{phase}: {reason}"));
    }
    if world.now < since + SECOND {
        return Some(format!("{phase} for less than a second"));
    }
    if let Some(volume) = world
        .volumes
        .iter()
        .find(|volume| !volume.gone && volume.lost_entries)
    {
        return Some(format!(
            "{} lost acknowledged entries, and this was not detected",
            volume.node
        ));
    }
    let pods = world.api.objects.pods.iter();
    if let Some((name, _)) = pods.clone().find(|(_, pod)| pod.deleting.is_some()) {
        return Some(format!("pod {name} is being deleted"));
    }
    if let Some(name) = orphan(world) {
        return Some(format!("{name} is still running in a force-deleted pod"));
    }
    let running = world.running().count();
    if running < world.wanted() {
        return Some(format!("{running} of {} nodes are running", world.wanted()));
    }
    for (_, process) in world.running() {
        let applied = process.applied().index;
        if applied.0 + 200 < world.history.last().0 {
            return Some(format!(
                "{} has applied {applied} of {}",
                process.node,
                world.history.last()
            ));
        }
    }
    None
}

/// The name of a force-deleted pod whose process is still running.
fn orphan(world: &World<impl Workload>) -> Option<&str> {
    let known = |uid: &String| {
        let mut pods = world.api.objects.pods.iter();
        pods.any(|(_, pod)| pod.uid == *uid)
    };
    let hosts = world.hosts.all.iter();
    hosts
        .flat_map(|host| &host.pods)
        .find(|(uid, pod)| pod.proc.is_some() && !known(uid))
        .map(|(_, pod)| pod.name.as_str())
}

/// Whether every node has applied every committed entry and nothing is in transit to the clients.
pub fn is_quiescent<W: Workload>(world: &World<W>) -> bool {
    let last = world.history.last();
    let mut running = world.running();
    running.all(|(_, process)| process.applied().index == last) && W::is_quiescent(world)
}

/// Checked at the end of a run, after writes have stopped.
pub fn converged<W: Workload>(world: &mut World<W>) {
    for (_, process) in world.running() {
        let applied = process.applied().index;
        if applied != world.history.last() {
            let text = format!(
                "{} has applied {applied} of {}",
                process.node,
                world.history.last()
            );
            world.violated(Invariant::Convergence, text);
        }
    }
    W::finish(world);
    for volume in world.volumes.iter().filter(|volume| !volume.gone) {
        if volume.lost_entries {
            let text = format!(
                "{} lost acknowledged entries, and this was not detected",
                volume.node
            );
            world.violated(Invariant::RollbackIsDetected, text);
        }
    }
}
