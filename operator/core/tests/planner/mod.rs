//! Planner tests: each builds an observation and checks the plan made for it.

pub mod black_holes;
mod catching_up;
mod compatibility;
mod damage_roles;
mod data_loss;
mod disks;
mod first_view;
mod groups;
mod holes;
mod maintenance;
mod partition;
mod phases;
mod placement;
mod refusals;
mod restore;
mod restored;
mod rolled_back;
mod safety;
mod scale_down;
pub mod shortages;
mod slow_nodes;
mod space;
mod standby;
mod switchover;
mod takeover_grace;
mod trials;
mod two_standbys;
mod view_recovery;
mod volume_discard;

use standby_core::{Micros, NodeId};
use standby_operator_core::model::{Action, Observation};
use standby_operator_core::plan::{Outcome, Plan, plan};
use standby_operator_core::tracker::Tracker;

use crate::support::ObservationExt;

/// The current time in most tests. Fixture timestamps default to zero.
const NOW: Micros = Micros::from_millis(100_000);
/// A time at which the waits that started at zero are over.
const LATE: Micros = Micros::from_millis(1_000_000);

/// One case of a table-driven test: a change to the fixture.
type Change = fn(&mut Observation);

/// The plan of an operator that sees the observation for the first time, at [`NOW`].
fn planned(observation: &Observation) -> Plan {
    observation.first_plan(NOW)
}

/// The plan of an operator that has seen the same observation from time zero until [`LATE`].
fn steady_plan(observation: &Observation) -> Plan {
    let mut tracker = Tracker::default();
    for at in [Micros(0), LATE] {
        tracker.observe(observation, at);
        let _ = plan(observation, &mut tracker, at);
    }
    plan(observation, &mut tracker, LATE)
}

/// The standbys of the view that is planned once the primary reports every follower as in sync.
fn next_standbys(observation: &mut Observation) -> Option<Vec<NodeId>> {
    for peer in &mut observation.report_of(1).peers {
        peer.complete = true;
    }
    let plan = steady_plan(observation);
    let (next, _) = plan.view_to_record()?;
    Some(next.synchronous.iter().cloned().collect())
}

fn has_action(plan: &Plan, wanted: impl Fn(&Action) -> bool) -> bool {
    plan.actions.iter().any(|planned| wanted(&planned.action))
}

/// The outcome and reason of the plan's only request.
fn request_outcome(plan: &Plan) -> (Outcome, &str) {
    let verdict = plan.requests.first().expect("a request");
    (verdict.outcome, &verdict.reason)
}
