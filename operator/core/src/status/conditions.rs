//! The conditions `Ready`, `Available`, `Safe`, `Reconciling` and `Stalled`.

use std::fmt::Display;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use standby_api::names;
use standby_api::reasons::{BackupReason, ConditionReason as Reason, Phase};
use standby_api::site::{CONDITION_REPLICATING, CONDITION_SITES_CONNECTED};
use standby_core::{Micros, View};

use super::condition_builder::build_condition;
use super::inputs::Inputs;
use super::outage::{self, Verdict};
use super::{refusals, shortage, site};
use crate::health::compatibility::mismatches;
use crate::health::primary::refusing_complete_nodes;
use crate::health::writes::{self, Obstacle};
use crate::limits;
use crate::model::{NodeFacts, NodeReport, Observation, PhaseExt};
use crate::plan::{GroupPlan, ManualAction, Plan, RolloutStep};
use crate::rules::rollout::trial::{self, Hold};
use crate::tracker::Impact;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Status {
    True,
    False,
    Unknown,
}

impl Status {
    fn as_str(self) -> &'static str {
        match self {
            Self::True => "True",
            Self::False => "False",
            Self::Unknown => "Unknown",
        }
    }

    fn because(self, reason: impl Display, message: impl Into<String>) -> State {
        State {
            status: self,
            reason: reason.to_string(),
            message: message.into(),
        }
    }

    /// Uses the plan's phase as the reason and its explanation as the message.
    fn because_of_phase(self, plan: &Plan) -> State {
        self.because(Reason::from(plan.phase), &plan.why)
    }
}

/// A condition without its type and timestamps.
#[derive(Clone)]
struct State {
    status: Status,
    reason: String,
    message: String,
}

impl State {
    fn is_true(&self) -> bool {
        self.status == Status::True
    }
}

/// Builds all five conditions. `healthy` is the number of wanted nodes that are healthy, and `cause`
/// is a suffix that says what is wrong with another.
pub(super) fn conditions(
    inputs: Inputs<'_>,
    healthy: usize,
    cause: &str,
    spec_error: Option<&str>,
) -> Vec<Condition> {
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
    let ready = ready_with_refusals(inputs, ready);
    let mismatch = mismatches(observation).next();
    let mismatch = mismatch.map(|(name, found)| (found.reasons().0, found.describe(name)));
    let stalled = with_problem(stalled(inputs), mismatch);
    let stalled = with_problem(stalled, plan.storage.blocked_evacuation.clone());
    let link = site_link(inputs).map(|(_, link)| link);
    let link = link.filter(|link| link.reason.needs_intervention());
    let stalled = with_problem(
        stalled,
        link.map(|link| (Reason::SiteLinkBroken, link.message)),
    );
    let refusal = refusals::stalling(inputs).map(|message| (Reason::ObjectRefused, message));
    let stalled = with_problem(stalled, refusal);
    let stalled = with_problem(stalled, expired_certificates(inputs, Impact::Indirect));
    let stalled = with_problem(stalled, pending_finalizer(inputs));
    let rolled_back = Hold::after_any_rollback(&observation.cluster);
    let rolled_back = rolled_back.map(|hold| (Reason::RolledBack, hold.why()));
    let stalled = with_problem(stalled, rolled_back);
    let low_limit = trial::low_limit(observation).map(|limit| {
        let message = format!("the rolling update has stopped, because {}", limit.message);
        (limit.reason, message)
    });
    let stalled = with_problem(stalled, low_limit);
    let stalled = with_outage(inputs, stalled, &writes);
    let spec_error = spec_error.map(|error| (Reason::Invalid, error.to_owned()));
    let reconciling = reconciling(observation, plan, &stalled, &ready);
    [
        (names::CONDITION_READY, with_pause(ready, plan)),
        (names::CONDITION_AVAILABLE, available),
        (names::CONDITION_SAFE, safe),
        (names::CONDITION_RECONCILING, reconciling),
        (names::CONDITION_STALLED, with_problem(stalled, spec_error)),
    ]
    .into_iter()
    .map(|(kind, state)| condition(inputs, kind, &state))
    .collect()
}

/// Reports a node whose deleted pod or PVC has long been held by another controller's finalizer.
/// Nodes that never take over count only in a replica cluster, because a replica group never
/// affects its cluster (V12).
fn pending_finalizer(inputs: Inputs<'_>) -> Option<(Reason, String)> {
    let limit = Micros::from_millis(limits::FINALIZER_STALLS_AFTER_MS);
    let observation = inputs.observation;
    let is_replica = observation.cluster.sites.is_replica();
    let replicas = observation.replicas.iter().filter(|_| is_replica);
    for (name, facts) in observation.nodes.iter().chain(replicas) {
        if let Some(held) = &facts.held
            && inputs.moment.now.since(held.since) >= limit
        {
            let advice = "check the controller that owns it, or remove the finalizer";
            let message = format!("{name}: {held}; {advice}");
            return Some((Reason::FinalizerPending, message));
        }
    }
    None
}

/// The state of the link to other sites, with the type of its condition.
fn site_link(inputs: Inputs<'_>) -> Option<(&'static str, site::Link)> {
    let observation = inputs.observation;
    if observation.cluster.hibernated {
        return None;
    }
    let upstream = site::replicating(observation).map(|link| (CONDITION_REPLICATING, link));
    upstream.or_else(|| {
        Some((
            CONDITION_SITES_CONNECTED,
            site::sites_connected(observation)?,
        ))
    })
}

/// `Replicating` in a replica cluster, or `SitesConnected` at a home that lists sites.
pub(super) fn site_condition(inputs: Inputs<'_>) -> Option<Condition> {
    let (kind, link) = site_link(inputs)?;
    let status = if link.works {
        Status::True
    } else {
        Status::False
    };
    Some(build_condition(
        inputs,
        kind,
        status.as_str(),
        link.reason.as_str(),
        &link.message,
    ))
}

fn condition(inputs: Inputs<'_>, kind: &str, state: &State) -> Condition {
    let status = state.status.as_str();
    let reason = state.reason.as_str();
    build_condition(inputs, kind, status, reason, &state.message)
}

/// Whether no reachable node can confirm that the primary works. The plan then offers options to
/// the administrator.
fn primary_state_unknown(plan: &Plan) -> bool {
    plan.phase == Phase::Suspected && !plan.options.is_empty()
}

/// `Available`: the cluster accepts writes.
fn available(inputs: Inputs<'_>) -> State {
    let Inputs {
        observation, plan, ..
    } = inputs;
    let Some(view) = observation.view() else {
        return Status::False.because_of_phase(plan);
    };
    if primary_state_unknown(plan) {
        return Status::Unknown.because(Reason::PrimaryStateUnknown, &plan.why);
    }
    if let Some((reason, message)) = shortage::of_primary(inputs) {
        return Status::False.because(reason, message);
    }
    if plan.phase == Phase::Suspected {
        return Status::Unknown.because(Reason::PrimaryUnreachableFromOperator, &plan.why);
    }
    let Some(primary) = observation.live(&view.primary) else {
        return Status::False.because_of_phase(plan);
    };
    let writes_wait = |reason| Status::False.because(reason, format!("writes wait: {}", plan.why));
    let name = &view.primary.name;
    match writes::obstacle(observation) {
        Some(Obstacle::NoStandby) => return writes_wait(Reason::NoSynchronousNode),
        Some(Obstacle::Primary) if matches!(plan.phase, Phase::Healthy | Phase::Alone) => {
            let message = format!("{name} does not accept writes yet: {}", plan.why);
            return Status::False.because(Reason::from(plan.phase), message);
        }
        _ if plan.phase.stops_primary() => return Status::False.because_of_phase(plan),
        Some(Obstacle::Primary | Obstacle::Space) => return Status::False.because_of_phase(plan),
        Some(Obstacle::HungDisk) => {
            let message = format!("writes wait: the disk of {name} is hung");
            return Status::False.because(Reason::DiskHung, message);
        }
        Some(Obstacle::Replication) if is_wait_noticeable(inputs, primary) => {
            return writes_wait(Reason::SynchronousNodeFailed);
        }
        Some(Obstacle::Replication) | None => {}
    }
    if primary.storage.mirroring {
        let message = "the cluster follows another etcd, and refuses writes until its cutover";
        return Status::False.because(BackupReason::Mirroring, message);
    }
    Status::True.because(Reason::AcceptsWrites, format!("{name} accepts writes"))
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
    let Some(view) = observation.view() else {
        return Status::False.because_of_phase(plan);
    };
    let primary = &view.primary.name;
    if view.alone {
        let message = format!(
            "only {primary} has every acknowledged write; automatic failover is off until another \
             node is in sync"
        );
        return Status::False.because(Reason::Degraded, message);
    }
    if matches!(plan.phase, Phase::Recovering | Phase::RecoveryBlocked) {
        // The recorded view is not the one that the nodes use.
        return Status::False.because_of_phase(plan);
    }
    if refusing_complete_nodes(observation, view).next().is_some() {
        return Status::False.because(Reason::PrimaryMissingCommitted, &plan.why);
    }
    let successors: Vec<&str> = plan
        .candidates
        .iter()
        .filter(|verdict| verdict.promotable && verdict.name != *primary)
        .map(|verdict| verdict.name.as_str())
        .collect();
    if successors.is_empty() {
        let message = format!("no node could take over from {primary}: {}", plan.why);
        return Status::False.because(Reason::NoCandidate, message);
    }
    let is_damaged = |name: &&str| observation.node(name).is_some_and(NodeFacts::is_damaged);
    let (damaged, successors): (Vec<_>, Vec<_>) = successors.into_iter().partition(is_damaged);
    if successors.is_empty() {
        let names = damaged.join(", ");
        let message = format!("only damaged copies could take over from {primary}: {names}");
        return Status::False.because(Reason::DataDamaged, message);
    }
    if plan.phase == Phase::ReplacingSynchronous
        && view
            .synchronous
            .iter()
            .all(|standby| plan.leaving_standbys.contains(standby))
    {
        return Status::False.because(Reason::SynchronousNodeFailed, &plan.why);
    }
    let shares_host = |name: &&str| observation.colocation(primary, name).same_host;
    let names = successors.join(", ");
    if let Some(host) = observation.pod(primary).and_then(|pod| pod.host.as_ref())
        && successors.iter().all(shares_host)
    {
        let message = format!(
            "host {host} holds every complete copy, although {names} could take over from {primary}"
        );
        return Status::False.because(Reason::SingleHost, message);
    }
    let have = if successors.len() == 1 { "has" } else { "have" };
    let shortfall = standby_shortfall(observation).map(|shortfall| format!("; {shortfall}"));
    let shortfall = shortfall.unwrap_or_default();
    let message = format!("{names} {have} every acknowledged write{shortfall}");
    match single_zone(observation, view) {
        Some(risk) => Status::True.because(Reason::SingleZone, format!("{risk}; {message}")),
        None => Status::True.because(Reason::CanFailOver, message),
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
    if !available.is_true() {
        return available.clone();
    }
    // A single-node cluster can never be safe, and neither can a trial on one host.
    if wanted > 1 && !safe.is_true() && safe.reason != Reason::SingleHost.as_str() {
        return Status::False.because(&safe.reason, format!("{}{cause}", safe.message));
    }
    let message = format!("{healthy} of {wanted} nodes are healthy{cause}");
    if let Some(shortfall) = standby_shortfall(observation) {
        Status::False.because(Reason::TooFewStandbys, format!("{shortfall}; {message}"))
    } else if healthy < wanted {
        Status::False.because(Reason::NodesNotHealthy, format!("only {message}"))
    } else {
        Status::True.because(Reason::ClusterIsReady, message)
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
            Status::False.because(Reason::NodesNotHealthy, message)
        }
        None => Status::True.because(Reason::ServesReads, message),
    }
}

/// A working cluster is of no use to clients that lack a refused object or a valid certificate.
fn with_obstacle(inputs: Inputs<'_>, state: State, impact: Impact) -> State {
    if !state.is_true() {
        state
    } else if let Some(message) = refusals::with_impact(inputs, impact) {
        Status::False.because(Reason::ObjectRefused, message)
    } else if let Some((reason, message)) = expired_certificates(inputs, impact) {
        Status::False.because(reason, message)
    } else {
        state
    }
}

fn expired_certificates(inputs: Inputs<'_>, impact: Impact) -> Option<(Reason, String)> {
    let message = inputs.tracker.certificates.expired(impact)?;
    Some((Reason::CertificateExpired, message))
}

/// Makes `Ready` name a refusal that clients notice, or that may be why nodes are missing.
fn ready_with_refusals(inputs: Inputs<'_>, ready: State) -> State {
    let lacks_nodes = matches!(
        ready.reason.parse(),
        Ok(Reason::NodesNotHealthy | Reason::Phase(Phase::AwaitingNodes | Phase::Starting))
    );
    match refusals::of_nodes(inputs) {
        Some(refusal) if lacks_nodes => {
            let message = format!("{refusal}; {}", ready.message);
            Status::False.because(Reason::ObjectRefused, message)
        }
        _ => with_obstacle(inputs, ready, Impact::Clients),
    }
}

/// Pausing keeps the status of `Ready` but replaces its reason, since the operator fixes nothing
/// meanwhile.
fn with_pause(ready: State, plan: &Plan) -> State {
    if plan.withheld.is_none() {
        return ready;
    }
    let message = format!("paused, the operator changes nothing: {}", ready.message);
    ready.status.because(Reason::Paused, message)
}

/// `Stalled`: the cluster needs manual intervention.
fn stalled(inputs: Inputs<'_>) -> State {
    let plan = inputs.plan;
    if plan.phase.is_stalled() {
        return Status::True.because_of_phase(plan);
    }
    if primary_state_unknown(plan) {
        let message = format!("{}: see .status.options", plan.why);
        return Status::True.because(Reason::PrimaryStateUnknown, message);
    }
    if plan.phase.has_stable_primary()
        && let Some(option) = plan.options.first()
    {
        let (reason, problem) = match option.action {
            ManualAction::FreeCapacity => (Reason::Unschedulable, "a node is unschedulable"),
            _ => (
                Reason::PrimaryMissingCommitted,
                "every possible standby refuses the primary",
            ),
        };
        let message = format!("{problem}: see .status.options; {}", plan.why);
        return Status::True.because(reason, message);
    }
    let adopting_for = inputs.tracker.timers.adopting.elapsed(inputs.moment.now);
    if adopting_for >= Micros::from_millis(limits::ADOPT_MAX_MS) {
        let message = format!("{} (for {} ms)", plan.why, adopting_for.as_millis());
        return Status::True.because(Reason::NotAdopted, message);
    }
    Status::False.because(Reason::Progressing, "no manual intervention is needed")
}

/// Adds the verdict on an outage. `writes` is the state of `Available`, going by the nodes alone.
fn with_outage(inputs: Inputs<'_>, stalled: State, writes: &State) -> State {
    let verdict = match (writes.status, writes.reason.parse()) {
        (Status::False, Ok(reason)) => outage::verdict(inputs, reason, &writes.message),
        (Status::Unknown, _) => Some(Verdict::Waiting(writes.message.clone())),
        _ => None,
    };
    match verdict {
        Some(Verdict::Stalled(reason, mut sentences)) => {
            sentences.retain(|sentence| !stalled.message.contains(sentence));
            let problem = (!sentences.is_empty()).then(|| (reason, sentences.join("; ")));
            with_problem(stalled, problem)
        }
        Some(Verdict::Waiting(message)) if !stalled.is_true() => State { message, ..stalled },
        _ => stalled,
    }
}

/// An invalid spec, a refused object or an unsuitable node stalls the cluster regardless of its
/// phase. If it is stalled already, that reason comes first.
fn with_problem(stalled: State, problem: Option<(impl Display, String)>) -> State {
    match problem {
        None => stalled,
        Some((_, problem)) if stalled.is_true() => Status::True.because(
            stalled.reason,
            format!("{}; and {problem}", stalled.message),
        ),
        Some((reason, problem)) => Status::True.because(reason, problem),
    }
}

/// `Reconciling`: the operator is changing the cluster.
fn reconciling(observation: &Observation, plan: &Plan, stalled: &State, ready: &State) -> State {
    if plan.withheld.is_some() {
        return Status::False.because(Reason::Paused, "standby.dev/paused is true");
    }
    if plan.phase == Phase::Healthy
        && let RolloutStep::Replace { why, .. }
        | RolloutStep::Waiting {
            on: Some(_), why, ..
        } = &plan.rollout
    {
        return Status::True.because(Reason::RollingUpdate, why);
    }
    if matches!(plan.phase, Phase::Healthy | Phase::Replica)
        && let Some(progress) = &plan.storage.class_change
    {
        return Status::True.because(Reason::ReplacingVolumes, progress);
    }
    let is_settled = matches!(plan.phase, Phase::Healthy | Phase::Alone)
        && (ready.is_true() || writes::obstacle(observation) == Some(Obstacle::Space));
    let is_idle = plan.deferred.is_empty()
        && plan
            .actions
            .iter()
            .all(|planned| planned.action.is_on_failover_path());
    let is_settled = is_settled || (plan.phase == Phase::Replica && ready.is_true() && is_idle);
    if stalled.is_true() || plan.phase == Phase::Hibernated || is_settled {
        return Status::False.because(Reason::Steady, "nothing is being changed");
    }
    Status::True.because_of_phase(plan)
}
