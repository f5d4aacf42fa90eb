//! Evaluates what clients get: the conditions `Available`, `Safe` and `Ready`.

use standby_api::reasons::{BackupReason, ConditionReason as Reason, Phase};
use standby_core::{Micros, View};

use super::inputs::Inputs;
use super::problem::{Aspect, Problems, State};
use super::{refusals, shortage};
use crate::health::primary::refusing_complete_nodes;
use crate::health::writes::{self, Obstacle};
use crate::limits;
use crate::model::{NodeFacts, NodeReport, Observation, PhaseExt};
use crate::plan::{GroupPlan, Plan};
use crate::tracker::Impact;

/// Returns the state of the writes, going by the nodes alone. `healthy` is the number of wanted nodes
/// that are healthy, and `cause` is a suffix that says what is wrong with another.
pub(super) fn report(
    inputs: Inputs<'_>,
    healthy: usize,
    cause: &str,
    problems: &mut Problems,
) -> State {
    let Inputs {
        observation, plan, ..
    } = inputs;
    let writes = available(inputs);
    let available = with_obstacle(inputs, writes.clone(), Impact::Writes);
    let safe = safe(observation, plan);
    let ready = match plan.own_group().filter(|_| plan.phase == Phase::Replica) {
        Some(own) => replica_ready(own, healthy),
        None => ready(observation, &available, &safe, healthy, cause),
    };
    problems.set(Aspect::Writes, available);
    problems.set(Aspect::Redundancy, safe);
    problems.set(Aspect::Readiness, ready_with_refusals(inputs, ready));
    writes
}

pub(super) fn fails_by_phase(plan: &Plan) -> State {
    State::fails(plan.phase.into(), &plan.why)
}

/// Whether no reachable node can confirm that the primary works. The plan then offers options to
/// the administrator.
pub(super) fn primary_state_unknown(plan: &Plan) -> bool {
    plan.phase == Phase::Suspected && !plan.options.is_empty()
}

/// `Available`: the cluster accepts writes.
fn available(inputs: Inputs<'_>) -> State {
    let Inputs {
        observation, plan, ..
    } = inputs;
    let Some(view) = observation.view().filter(|_| plan.has_own_views()) else {
        return fails_by_phase(plan);
    };
    if primary_state_unknown(plan) {
        return State::fails(Reason::PrimaryStateUnknown, &plan.why);
    }
    if let Some(state) = shortage::of_primary(inputs) {
        return state;
    }
    if plan.phase == Phase::Suspected {
        return State::fails(Reason::PrimaryUnreachableFromOperator, &plan.why);
    }
    let Some(primary) = observation.live(&view.primary) else {
        return fails_by_phase(plan);
    };
    let writes_wait = |reason| State::fails(reason, format!("writes wait: {}", plan.why));
    let name = &view.primary.name;
    match writes::obstacle(observation) {
        Some(Obstacle::NoStandby) => return writes_wait(Reason::NoSynchronousNode),
        Some(Obstacle::Primary) if matches!(plan.phase, Phase::Healthy | Phase::Alone) => {
            let message = format!("{name} does not accept writes yet: {}", plan.why);
            return State::fails(Reason::from(plan.phase), message);
        }
        _ if plan.phase.stops_primary() => return fails_by_phase(plan),
        Some(Obstacle::Primary | Obstacle::Space) => return fails_by_phase(plan),
        Some(Obstacle::HungDisk) => {
            let message = format!("writes wait: the disk of {name} is hung");
            return State::fails(Reason::DiskHung, message);
        }
        Some(Obstacle::Replication) if is_wait_noticeable(inputs, primary) => {
            return writes_wait(Reason::SynchronousNodeFailed);
        }
        Some(Obstacle::Replication) | None => {}
    }
    if primary.storage.mirroring {
        let message = "the cluster follows another etcd, and refuses writes until its cutover";
        return State::fails(BackupReason::Mirroring.into(), message);
    }
    State::holds(Reason::AcceptsWrites, format!("{name} accepts writes"))
}

/// Whether writes have waited for longer than it usually takes to replace a standby.
fn is_wait_noticeable(inputs: Inputs<'_>, primary: &NodeReport) -> bool {
    let stall = primary.stall.as_ref().map(|stall| stall.waiting);
    let outage = inputs.tracker.outage.as_ref();
    let outage = outage.map(|outage| outage.duration(inputs.moment.now));
    stall.max(outage) >= Some(Micros::from_millis(limits::SUSPICION_REPORTED_AFTER_MS))
}

/// `Safe`: losing the primary or its host now would lose no acknowledged write.
fn safe(observation: &Observation, plan: &Plan) -> State {
    let Some(view) = observation.view().filter(|_| plan.has_own_views()) else {
        return fails_by_phase(plan);
    };
    let primary = &view.primary.name;
    if view.alone {
        let message = format!(
            "only {primary} has every acknowledged write; automatic failover is off until another \
             node is in sync"
        );
        return State::fails(Reason::Degraded, message);
    }
    if matches!(plan.phase, Phase::Recovering | Phase::RecoveryBlocked) {
        // The recorded view is not the one that the nodes use.
        return fails_by_phase(plan);
    }
    if refusing_complete_nodes(observation, view).next().is_some() {
        return State::fails(Reason::PrimaryMissingCommitted, &plan.why);
    }
    let successors: Vec<&str> = plan
        .candidates
        .iter()
        .filter(|verdict| verdict.promotable && verdict.name != *primary)
        .map(|verdict| verdict.name.as_str())
        .collect();
    if successors.is_empty() {
        let message = format!("no node could take over from {primary}: {}", plan.why);
        return State::fails(Reason::NoCandidate, message);
    }
    let is_damaged = |name: &&str| observation.node(name).is_some_and(NodeFacts::is_damaged);
    let (damaged, successors): (Vec<_>, Vec<_>) = successors.into_iter().partition(is_damaged);
    if successors.is_empty() {
        let names = damaged.join(", ");
        let message = format!("only damaged copies could take over from {primary}: {names}");
        return State::fails(Reason::DataDamaged, message);
    }
    if plan.phase == Phase::ReplacingSynchronous
        && view
            .synchronous
            .iter()
            .all(|standby| plan.leaving_standbys.contains(standby))
    {
        return State::fails(Reason::SynchronousNodeFailed, &plan.why);
    }
    let shares_host = |name: &&str| observation.colocation(primary, name).same_host;
    let names = successors.join(", ");
    if let Some(host) = observation.pod(primary).and_then(|pod| pod.host.as_ref())
        && successors.iter().all(shares_host)
    {
        let message = format!(
            "host {host} holds every complete copy, although {names} could take over from {primary}"
        );
        return State::fails(Reason::SingleHost, message);
    }
    let have = if successors.len() == 1 { "has" } else { "have" };
    let shortfall = standby_shortfall(observation).map(|shortfall| format!("; {shortfall}"));
    let shortfall = shortfall.unwrap_or_default();
    let message = format!("{names} {have} every acknowledged write{shortfall}");
    match single_zone(observation, view) {
        Some(risk) => State::holds(Reason::SingleZone, format!("{risk}; {message}")),
        None => State::holds(Reason::CanFailOver, message),
    }
}

/// Describes a complete set that lies in one zone, although a node of the spec runs in another.
fn single_zone(observation: &Observation, view: &View) -> Option<String> {
    let zone_of = |name: &str| observation.pod(name)?.zone.as_ref();
    let zone = zone_of(&view.primary.name)?;
    let mut copies = view.complete.iter();
    if !copies.all(|copy| zone_of(&copy.name) == Some(zone)) {
        return None;
    }
    observation.cluster.wanted.iter().find_map(|name| {
        let other = zone_of(name).filter(|other| *other != zone)?;
        observation.node(name)?.live()?;
        Some(format!(
            "zone {zone} holds every complete copy, although {name} runs in zone {other}"
        ))
    })
}

/// Describes a view that has a standby, but fewer than `spec.synchronousStandbys`.
pub(super) fn standby_shortfall(observation: &Observation) -> Option<String> {
    let current = observation.view()?.synchronous.len();
    let wanted = observation.cluster.synchronous_standbys;
    (1..wanted)
        .contains(&current)
        .then(|| format!("only {current} of {wanted} synchronous standbys"))
}

/// `Ready`: every node is healthy, and the cluster is available and as safe as its spec allows.
fn ready(
    observation: &Observation,
    available: &State,
    safe: &State,
    healthy: usize,
    cause: &str,
) -> State {
    let wanted = observation.cluster.wanted.len();
    if !available.works {
        return available.clone();
    }
    // A single-node cluster can never be safe, and neither can a trial on one host.
    if wanted > 1 && !safe.works && safe.reason != Reason::SingleHost {
        return State::fails(safe.reason, format!("{}{cause}", safe.message));
    }
    let message = format!("{healthy} of {wanted} nodes are healthy{cause}");
    if let Some(shortfall) = standby_shortfall(observation) {
        State::fails(Reason::TooFewStandbys, format!("{shortfall}; {message}"))
    } else if healthy < wanted {
        State::fails(Reason::NodesNotHealthy, format!("only {message}"))
    } else {
        State::holds(Reason::ClusterIsReady, message)
    }
}

/// `Ready` in a replica cluster: every node serves reads. A partition does not change that.
fn replica_ready(own: &GroupPlan, serving: usize) -> State {
    let message = format!("{serving} of {} nodes serve reads", own.instances);
    match own
        .members
        .iter()
        .take(own.instances)
        .find(|member| !member.serving)
    {
        Some(member) => {
            let message = format!("{}: {}; {message}", member.name, member.why);
            State::fails(Reason::NodesNotHealthy, message)
        }
        None => State::holds(Reason::ServesReads, message),
    }
}

/// A working cluster is of no use to clients that lack a refused object or a valid certificate.
fn with_obstacle(inputs: Inputs<'_>, state: State, impact: Impact) -> State {
    if !state.works {
        state
    } else if let Some(message) = &inputs.tracker.access.lockdown {
        State::fails(Reason::ObjectRefused, message)
    } else if let Some(message) = refusals::with_impact(inputs, impact) {
        State::fails(Reason::ObjectRefused, message)
    } else if let Some(message) = inputs.tracker.certificates.expired(impact) {
        State::fails(Reason::CertificateExpired, message)
    } else {
        state
    }
}

/// Makes `Ready` name a refusal that clients notice, or that may be why nodes are missing.
fn ready_with_refusals(inputs: Inputs<'_>, ready: State) -> State {
    let lacks_nodes = matches!(
        ready.reason,
        Reason::NodesNotHealthy
            | Reason::Phase(Phase::Surveying | Phase::AwaitingNodes | Phase::Starting)
    );
    match refusals::of_nodes(inputs) {
        Some(refusal) if lacks_nodes => {
            let message = format!("{refusal}; {}", ready.message);
            State::fails(Reason::ObjectRefused, message)
        }
        _ => with_obstacle(inputs, ready, Impact::Clients),
    }
}
