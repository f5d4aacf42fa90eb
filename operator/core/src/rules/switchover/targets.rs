//! Which nodes a switchover may go to, and which are better placed than a healthy primary.

use standby_core::View;

use crate::health::connectivity::no_report_reason;
use crate::health::eligibility::{Obstacle, first_obstacle};
use crate::limits;
use crate::model::{NodeReport, NodeRole, Observation, Rebalancing};
use crate::rules::sync_standby::{Overlap, is_caught_up, is_degraded};
use crate::rules::{Context, rollout};
use crate::spec::policy::MayMove;

/// Checks that the node `name` may be chosen as the next primary, and returns its report. Its log
/// is not considered.
pub(crate) fn check_target<'a>(
    observation: &'a Observation,
    view: &View,
    name: &str,
) -> Result<&'a NodeReport, String> {
    let Some(facts) = observation.node(name) else {
        return Err(format!("there is no node {name}"));
    };
    if !observation.wanted(name) {
        return Err(format!("{name} is above spec.instances"));
    }
    if observation.is_fenced(name) {
        return Err(format!("{name} is fenced"));
    }
    if !facts.is_active() {
        return Err(format!("{name} is being deleted"));
    }
    let Some(report) = facts.live() else {
        return Err(format!(
            "{name} cannot be reached: {}",
            no_report_reason(facts)
        ));
    };
    let obstacles = [
        Obstacle::Refuses,
        Obstacle::ShuttingDown,
        Obstacle::NotMemberOf(&view.cluster_id),
    ];
    match first_obstacle(observation, report, &obstacles) {
        Some(obstacle) => Err(obstacle.describe(name, report)),
        None => Ok(report),
    }
}

pub(crate) fn preference_reason(view: &View, preferred: &str) -> String {
    let primary = &view.primary.name;
    format!("failover.preference ranks {preferred} above {primary}")
}

/// The highest-ranked node under `failover.preference` that outranks the primary and could take
/// over.
pub(crate) fn preferred_node<'a>(observation: &'a Observation, view: &View) -> Option<&'a str> {
    if !observation.cluster.policy.has_preference() {
        return None;
    }
    let primary_rank = observation.preference_rank(&view.primary.name);
    suitable_targets(observation, view)
        .map(|report| report.node.name.as_str())
        .filter(|name| observation.preference_rank(name) < primary_rank)
        .min_by_key(|name| observation.preference_rank(name))
}

/// The node to which the primary should move now in order to even out the primaries.
///
/// The counts leave this cluster out, so each move lowers the sum of their squares over all zones, or
/// else over all hosts. Moves that happen one at a time therefore come to an end.
pub(crate) fn emptier_node<'a>(ctx: Context<'a>, view: &View) -> Option<&'a str> {
    let observation = ctx.observation;
    let cluster = &observation.cluster;
    let may_move = match cluster.balance.rebalancing {
        Rebalancing::Unavailable => false,
        Rebalancing::Available => is_long_healthy(ctx),
        // Making the target the standby restarts the timer.
        Rebalancing::Granted => true,
    };
    if !may_move || !cluster.automatic || cluster.requests.paused {
        return None;
    }
    let primary = view.primary.name.as_str();
    let placement = |name| {
        (
            observation.preference_rank(name),
            cluster.group_name_of(name),
        )
    };
    // The target and the primary hold the only synchronous copies for a while.
    let overlap = |node| Overlap::of(observation, node, [&view.primary]);
    let overlap_max = view.synchronous.iter().map(overlap).max()?;
    suitable_targets(observation, view)
        .filter(|report| overlap(&report.node) <= overlap_max)
        .map(|report| report.node.name.as_str())
        .filter(|name| placement(name) == placement(primary))
        .filter(|name| cluster.primary_crowding(name) < cluster.primary_crowding(primary))
        .filter(|name| move_delay(ctx, name).is_none())
        .min_by_key(|name| {
            (
                cluster.primary_crowding(name),
                !observation.is_standby(name),
            )
        })
}

/// The followers that would be as good a primary as the current one.
fn suitable_targets<'a>(
    observation: &'a Observation,
    view: &View,
) -> impl Iterator<Item = &'a NodeReport> {
    let can_replace = |report: &NodeReport, primary: &NodeReport| {
        report.role == NodeRole::Follower
            && !report.disk_full
            // A full node cannot become the standby of its successor.
            && !primary.disk_full
            && report.lacks_space_unlike(primary).is_none()
            // A better place is not worth the history that clients would lose.
            && (!report.has_holes || primary.has_holes)
            && (view.synchronous.contains(&report.node)
                || is_caught_up(observation, primary, &report.node))
    };
    let primary = observation.live(&view.primary);
    (observation.nodes.keys())
        .filter_map(|name| check_target(observation, view, name).ok())
        .filter(move |report| primary.is_some_and(|primary| can_replace(report, primary)))
        // A node that is due for replacement would have to switch over again at once.
        .filter(|report| !rollout::is_due(observation, &report.node.name))
}

fn is_long_healthy(ctx: Context<'_>) -> bool {
    ctx.has_lasted(ctx.tracker.timers.healthy, limits::PREFERRED_AFTER_MS)
}

/// Why the switchover to the preferred node `name` has to wait, if it does.
pub(crate) fn preference_delay(ctx: Context<'_>, name: &str) -> Option<String> {
    let seconds = limits::PREFERRED_AFTER_MS / 1_000;
    let unsettled = || format!("the cluster has to be healthy for {seconds} s first");
    move_delay(ctx, name).or_else(|| (!is_long_healthy(ctx)).then(unsettled))
}

/// Why an optional switchover to `name` has to wait even in a healthy cluster, if it does.
fn move_delay(ctx: Context<'_>, name: &str) -> Option<String> {
    let Context {
        observation,
        tracker,
        now,
    } = ctx;
    let policy = &observation.cluster.policy;
    // A node that failed recently may fail again, and each round interrupts writes twice.
    let last_failed = tracker.last_failed.get(name);
    let failed_recently = last_failed.is_some_and(|at| now.since(*at) < policy.limit.within);
    let report = observation.live_by_name(name);
    let degraded = report.is_some_and(|report| is_degraded(ctx, &report.node));
    Some(match policy.may_move(observation.wall) {
        MayMove::NotBefore(Some(at)) => format!("the next maintenance window opens at {at}"),
        MayMove::NotBefore(None) => "no maintenance window ever opens".into(),
        MayMove::Yes if degraded => format!("{name} is damaged, or was recently slow"),
        MayMove::Yes if failed_recently => format!("{name} recently failed as primary"),
        MayMove::Yes
            if tracker.recent_suspicion_failovers(observation, now) >= policy.limit.count =>
        {
            "recent failovers have reached failover.limit".into()
        }
        MayMove::Yes => return None,
    })
}
