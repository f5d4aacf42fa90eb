//! Builds the status of a `StandbyCluster` from the observation and the plan.
//!
//! Timestamps are carried over while nothing changes, so an unchanged cluster yields an identical
//! status. The status is read back only to learn whether a view ever existed
//! ([`cluster_facts`](crate::model::cluster_facts)) and to seed a new operator's tracker
//! ([`Tracker::restore_from_status`]).

mod conditions;
mod drift;
mod failovers;
pub(crate) mod fields;
mod groups;
mod headline;
mod inputs;
mod internal_error;
pub(crate) mod late_secrets;
mod nodes;
mod normalize;
mod outage;
mod readiness;
mod refusals;
mod relay;
mod requests;
mod routes;
mod scrubs;
mod shortage;
mod site;
mod stalls;
mod storage;
mod users;

use standby_api::reasons::ConditionReason;
use standby_api::{StandbyClusterStatus, names};

pub(crate) use self::failovers::row as failover_row;
use self::fields::truncate_text;
pub(crate) use self::inputs::Inputs;
pub use self::internal_error::after_internal_error;
pub use self::normalize::{differs, strip_numbers};
pub(crate) use self::requests::stored_row;
pub(crate) use crate::model::problem::{Aspect, Problems, State};
use crate::model::{Moment, Observation, problem, saturating_i32, saturating_i64};
use crate::plan::Plan;
use crate::rules::site::main_nodes;
use crate::tracker::Tracker;

/// Builds the current status. `spec_error` explains why the spec is invalid, if it is, and
/// `previous` is the status stored in the API server.
#[must_use]
pub fn status(
    observation: &Observation,
    plan: &Plan,
    tracker: &Tracker,
    spec_error: Option<&str>,
    previous: Option<&StandbyClusterStatus>,
    moment: Moment,
) -> StandbyClusterStatus {
    let inputs = Inputs {
        observation,
        plan,
        tracker,
        previous,
        moment,
    };
    build(inputs, spec_error, |_, _| {})
}

/// Builds the status. `complete` adds the backups' fields and problems before they are summarized.
pub(crate) fn build(
    inputs: Inputs<'_>,
    spec_error: Option<&str>,
    complete: impl FnOnce(&mut StandbyClusterStatus, &mut Problems),
) -> StandbyClusterStatus {
    let (observation, plan, previous) = (inputs.observation, inputs.plan, inputs.previous);
    let cluster = &observation.cluster;
    let view = observation.view();
    let nodes = nodes::rows(inputs);
    let unhealthy = nodes::unhealthy(inputs, &nodes);
    let (healthy, wanted) = match plan.own_group() {
        Some(own) => (
            own.members.iter().filter(|member| member.serving).count(),
            own.instances,
        ),
        None => (cluster.wanted.len() - unhealthy.len(), cluster.wanted.len()),
    };
    let pods = main_nodes(observation)
        .filter(|(_, facts)| facts.pod.is_some())
        .count();
    let synchronous: Vec<String> = view
        .into_iter()
        .flat_map(|view| &view.synchronous)
        .map(|node| node.name.clone())
        .collect();
    let first_unhealthy = nodes
        .iter()
        .find(|row| unhealthy.contains(&row.name.as_str()));
    let cause = first_unhealthy.map(|row| format!("; {}: {}", row.name, row.reason));
    let mut problems = problems(inputs, healthy, &cause.unwrap_or_default(), spec_error);
    let scrubs = scrubs::rows(inputs);
    let mut status = StandbyClusterStatus {
        observed_generation: Some(cluster.generation),
        next: requests::next_steps(plan),
        options: requests::options(plan),
        orders: requests::rows(inputs, scrubs::verdict(inputs, &scrubs).as_ref()),
        scrubs,
        data_loss: observation.losses.clone(),
        // The epoch of a lost view is kept, because a first view is created only if there never was
        // one (V10).
        epoch: view
            .map(|view| saturating_i64(view.epoch.0))
            .or_else(|| previous?.epoch.filter(|_| !cluster.sites.is_replica())),
        primary: view.map(|view| view.primary.name.clone()),
        synchronous_standby: (!synchronous.is_empty()).then(|| synchronous.join(",")),
        synchronous,
        replicas: saturating_i32(pods),
        ready_replicas: saturating_i32(healthy),
        nodes_ready: Some(format!("{healthy}/{wanted}")),
        selector: Some(format!("{}={}", names::LABEL_CLUSTER, cluster.name)),
        nodes,
        replica_groups: groups::rows(inputs),
        users: users::rows(inputs),
        hosts_without_relay: relay::hosts_without_relay(observation),
        site: site::status(inputs),
        failovers: failovers::rows(inputs),
        ..Default::default()
    };
    // These would show the next operator that the cluster has started, and pass for its own history.
    if !plan.has_own_views() {
        (status.epoch, status.data_loss) = (None, Vec::new());
    }
    complete(&mut status, &mut problems);
    let (headline, why) = headline::headline(inputs, &problems, &unhealthy);
    (status.phase, status.why) = (Some(headline), Some(truncate_text(&why)));
    status.conditions = conditions::conditions(inputs, &problems);
    status
}

fn problems(inputs: Inputs<'_>, healthy: usize, cause: &str, spec_error: Option<&str>) -> Problems {
    let mut problems = Problems::default();
    let writes = readiness::report(inputs, healthy, cause, &mut problems);
    problems.list.extend(stalls::stalls(inputs));
    outage::report(inputs, &writes, &mut problems);
    problems.set(Aspect::Change, stalls::change(inputs, &problems));
    // This follows the change, because the operator goes on with the last valid spec.
    let invalid = spec_error.map(|error| Aspect::Stall.problem(ConditionReason::Invalid, error));
    problems.list.extend(invalid);
    late_secrets::report(inputs, &mut problems);
    if let Some(state) = groups::state(inputs) {
        problems.set(Aspect::Groups, state);
    }
    if let Some((aspect, link)) = site::link(inputs.observation) {
        problems.set(aspect, link);
    }
    routes::report(inputs, &mut problems);
    problems.list.extend(storage::import(inputs));
    problems.list.extend(storage::warnings(inputs));
    problems.list.extend(inputs.planned(Aspect::Damage));
    problems.list.extend(nodes::slow(inputs));
    problems.list.extend(nodes::delayed_reads(inputs));
    problems.list.extend(drift::differences(inputs));
    problems.list.extend(users::problems(inputs));
    // These are the least urgent problems of their conditions.
    let minor = [ConditionReason::Repairing, ConditionReason::ReplicaSlow];
    (problems.list).sort_by_key(|problem| minor.contains(&problem.reason));
    problems
}
