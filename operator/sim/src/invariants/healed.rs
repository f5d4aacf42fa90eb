//! After a storm the cluster must heal: the status is `Ready` (and gives a reason until then), the
//! phase is `Healthy` (or `Alone` for a single instance), every group is in sync, and all nodes
//! converge on the same state.

use standby_api::names::CONDITION_READY;
use standby_api::reasons::{GroupReason, Phase};

use super::Invariant;
use crate::time::{SECOND, Time};
use crate::workload::Workload;
use crate::world::World;

/// The cluster must heal within this time, plus the maximum container restart backoff.
const HEAL_TIMEOUT: Time = 150 * SECOND;
/// Writes that must be acknowledged after a storm.
const WRITES_AFTER_STORM: u64 = 3;

/// The nodes that must heal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The candidates, while the groups that never take over are partitioned or down.
    Home,
    All,
}

/// Runs until the cluster is healthy and acknowledges writes again.
pub fn await_healing(world: &mut World<impl Workload>, scope: Scope) {
    let began = world.now;
    let written = world.report.acknowledged;
    let deadline = began + HEAL_TIMEOUT + world.profile.restart_backoff;
    loop {
        world.run_until(world.now + SECOND / 2);
        world.clear_repaired_volumes();
        let Some((invariant, what)) = obstacle(world, scope, written) else {
            break;
        };
        if world.now >= deadline {
            let seconds = (world.now - began) / SECOND;
            world.violated(invariant, format!("{seconds} s after the faults: {what}"));
        }
    }
    world.report.heals += 1;
    world.report.longest_heal = world.report.longest_heal.max(world.now - began);
}

/// What has not healed yet. `written` is the number of writes acknowledged before healing began.
fn obstacle(
    world: &World<impl Workload>,
    scope: Scope,
    written: u64,
) -> Option<(Invariant, String)> {
    let is_idle = world.report.acknowledged < written + WRITES_AFTER_STORM;
    let problem = not_ready(world)
        .or_else(|| missing(world, scope))
        .or_else(|| is_idle.then(|| "no writes are acknowledged".into()));
    match (problem, scope) {
        (Some(what), Scope::Home) => Some((Invariant::HomeHealsWithoutGroups, what)),
        (Some(what), Scope::All) => Some((Invariant::Liveness, what)),
        (None, Scope::Home) => None,
        (None, Scope::All) => (0..world.groups.len()).find_map(|at| group_obstacle(world, at)),
    }
}

fn group_obstacle(world: &World<impl Workload>, group: usize) -> Option<(Invariant, String)> {
    let profile = &world.profile.groups[group];
    let wanted = world.wanted_in(group);
    let plan = world.group_plan(group);
    let running = world.members(group).count();
    let is_settled = plan.map_or(wanted == 0, |plan| {
        // Candidates leave the read Services by role, which is not a matter of healing.
        let serves = !plan.never_promoted || plan.members.iter().all(|member| member.serving);
        plan.state == GroupReason::InSync && serves
    });
    if !is_settled || running != wanted {
        let text = format!(
            "{running} of {wanted} nodes of group {} run: {plan:?}",
            profile.name
        );
        return Some((Invariant::Liveness, text));
    }
    let pullers = world.pullers(group).len();
    (profile.never_promoted && pullers != wanted.min(1)).then(|| {
        let text = format!(
            "{pullers} members of group {} pull from the home",
            profile.name
        );
        (Invariant::OneMemberPulls, text)
    })
}

/// The reason and message of the `Ready` condition, or `None` if it is true. Both must always be
/// set.
fn not_ready(world: &World<impl Workload>) -> Option<String> {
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
fn missing(world: &World<impl Workload>, scope: Scope) -> Option<String> {
    let counts = |name: &str| scope == Scope::All || !world.profile.is_never_promoted(name);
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
    let standbys = world
        .api
        .recorded()
        .map_or(0, |view| view.synchronous.len());
    if phase == Phase::Healthy && standbys != world.profile.standbys {
        return Some(format!("the view has {standbys} standbys"));
    }
    if world.now < since + SECOND {
        return Some(format!("{phase} for less than a second"));
    }
    if let Some(volume) = world
        .volumes
        .iter()
        .find(|volume| !volume.gone && volume.lost_entries && counts(&volume.node.name))
    {
        return Some(format!(
            "{} lost acknowledged entries, and this was not detected",
            volume.node
        ));
    }
    let mut pods = world.api.objects.pods.iter();
    if let Some((name, _)) = pods.find(|(name, pod)| pod.deleting.is_some() && counts(name)) {
        return Some(format!("pod {name} is being deleted"));
    }
    if let Some(name) = orphans(world).find(|name| counts(name)) {
        return Some(format!("{name} is still running in a force-deleted pod"));
    }
    let running = world.candidates().count();
    if running < world.wanted() {
        return Some(format!("{running} of {} nodes are running", world.wanted()));
    }
    for (_, process) in world
        .running()
        .filter(|(_, process)| counts(&process.node.name))
    {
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

/// The names of the force-deleted pods whose process is still running.
fn orphans(world: &World<impl Workload>) -> impl Iterator<Item = &str> {
    let known = |uid: &String| {
        let mut pods = world.api.objects.pods.iter();
        pods.any(|(_, pod)| pod.uid == *uid)
    };
    let hosts = world.hosts.all.iter();
    hosts
        .flat_map(|host| &host.pods)
        .filter(move |(uid, pod)| pod.proc.is_some() && !known(uid))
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
