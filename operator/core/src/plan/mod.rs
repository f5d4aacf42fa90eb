//! Turns an observation into a [`Plan`]: a printable list of everything the operator will do to a
//! cluster, with the reason for each action.

mod compatibility;
mod endpoint;
mod groups;
mod growth;
mod lost_host;
mod options;
mod outage;
mod output;
mod planner;
mod pods;
mod rebuilds;
mod requests;
mod resyncs;
mod rollout;
mod site;
mod slow_nodes;
mod standbys;
mod start;
mod stuck_pods;
mod timers;
mod trials;
mod views;
mod volumes;

use standby_core::Micros;

pub use self::options::{ManualAction, ManualOption};
pub use self::output::{GroupPlan, Plan, Verdict};
use self::planner::Planner;
pub use self::requests::{Outcome, RequestVerdict};
use crate::assess::assess;
use crate::model::Observation;
use crate::rules::Context;
pub use crate::rules::candidates::CandidateVerdict;
pub use crate::rules::groups::Member;
pub use crate::rules::relay::{
    Fallback, RelayFallbacks, followers_replace_relays, relay_fallbacks, relays_with_fallback,
};
pub use crate::rules::rollout::RolloutStep;
pub use crate::rules::routes::{draining_forwarders, forwarders, named_nodes};
use crate::tracker::Tracker;

/// Plans one reconcile of a cluster.
///
/// `tracker` must already have seen `observation` through [`Tracker::observe`]. This function
/// updates its timers.
#[must_use]
pub fn plan(observation: &Observation, tracker: &mut Tracker, now: Micros) -> Plan {
    let situation = assess(Context::new(observation, tracker, now));
    timers::update(tracker, observation, &situation, now);
    outage::track(tracker, observation, &situation, now);
    trials::track_suspects(tracker, observation, now);

    let mut planner = Planner::new(Context::new(observation, tracker, now), &situation);
    // Actions are applied in order, and writes may be waiting for a view, so that comes first.
    planner.plan_view();
    // These three add no action, so their place does not matter.
    planner.assess_slow_nodes();
    planner.warn_about_primary();
    planner.warn_about_compatibility();
    // This withdraws the view that `plan_view` has planned.
    planner.defer_view_changes_after_takeover();

    // This precedes the release of a deleted cluster, after which no operator would act on its PVCs.
    planner.record_origin();
    // A step that would delete a working pod waits if the plan already deletes one. So the order
    // of the next steps is their priority, and the nodes that may take over have the highest.
    planner.plan_pods_and_volumes();
    // This filters the deletions above. The later steps check for themselves.
    planner.protect_pods_holding_deleted_pvcs();
    // A rebuild waits for the resyncs that this lists.
    planner.report_resyncs();
    planner.plan_groups();
    // A replica cluster's own nodes are one of the groups, whose disruption budget it takes over.
    planner.plan_sites();
    // A rebuild gives up a working copy, so it waits for every other deletion.
    planner.plan_rebuilds();
    planner.watch_forwarders();
    planner.watch_outage();

    // No step may add an action after this one, or a paused cluster would be changed.
    planner.withhold_actions_if_paused();
    // Pausing drops most Events, so those that a paused cluster needs too come after it. Only the
    // actions that are left get an Event.
    planner.emit_action_events();
    planner.warn_about_slow_nodes();
    planner.report_requests();
    planner.report_deferred_promotion();
    let mut plan = planner.finish();
    trials::add_verdicts(tracker, observation, &mut plan, now);
    plan
}
