//! Replica groups: V12, Service membership, lag, and the life cycle of pods and volumes.

mod isolation;
mod lifecycle;
mod service;

use jiff::Timestamp;
use standby_api::StandbyClusterStatus;
use standby_core::Micros;
use standby_operator_core::model::{Moment, Observation, Stream};
use standby_operator_core::plan::{Plan, plan};
use standby_operator_core::status::status;
use standby_operator_core::tracker::Tracker;

/// An operator that keeps its tracker and status between passes.
#[derive(Default)]
struct Operator {
    tracker: Tracker,
    status: StandbyClusterStatus,
    /// The second at which it started, and with it its monotonic clock.
    started: u64,
}

impl Operator {
    fn moment(&self, second: u64) -> Moment {
        let wall = 1_800_000_000 + i64::try_from(second).expect("a small number");
        Moment {
            now: Micros::from_millis((second - self.started) * 1_000),
            wall: Timestamp::from_second(wall).expect("a valid timestamp"),
        }
    }

    /// Plans at `second`, when every reachable node has just reported.
    fn pass(&mut self, observation: &mut Observation, second: u64) -> Plan {
        let at = self.moment(second);
        let nodes = observation.nodes.values_mut();
        for facts in nodes.chain(observation.replicas.values_mut()) {
            if let (Stream::Alive, Some(report)) = (facts.stream, &mut facts.report) {
                report.at = at.now;
            }
        }
        self.tracker.observe(observation, at.now);
        let plan = plan(observation, &mut self.tracker, at.now);
        let previous = Some(&self.status);
        self.status = status(observation, &plan, &self.tracker, None, previous, at);
        plan
    }

    /// The operator that takes over at `second`, knowing only the status.
    fn successor(&self, second: u64) -> Self {
        let mut next = Self {
            status: self.status.clone(),
            started: second,
            ..Self::default()
        };
        let moment = next.moment(second);
        next.tracker.restore_from_status(&self.status, moment);
        next
    }

    fn condition(&self, kind: &str) -> String {
        let mut conditions = self.status.conditions.iter();
        let found = conditions
            .find(|condition| condition.type_ == kind)
            .expect("a condition");
        format!("{} {}", found.status, found.reason)
    }
}

/// The members in the group's Service, by serial number.
fn serving(plan: &Plan) -> Vec<u32> {
    let members = (1..).zip(&plan.groups[0].members);
    members
        .filter(|(_, member)| member.serving)
        .map(|(n, _)| n)
        .collect()
}

/// The planned changes to pods and PVCs.
fn changes(plan: &Plan) -> Vec<String> {
    let actions = plan.actions.iter().map(|planned| &planned.action);
    let background = actions.filter(|action| !action.is_on_failover_path());
    background.map(ToString::to_string).collect()
}
