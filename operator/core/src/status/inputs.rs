//! The inputs from which a status is built.

use standby_api::StandbyClusterStatus;

use crate::model::{Aspect, Moment, Observation, Problem};
use crate::plan::Plan;
use crate::tracker::Tracker;

#[derive(Clone, Copy)]
pub(crate) struct Inputs<'a> {
    pub observation: &'a Observation,
    pub plan: &'a Plan,
    pub tracker: &'a Tracker,
    /// The status stored in the API server.
    pub previous: Option<&'a StandbyClusterStatus>,
    pub moment: Moment,
}

impl Inputs<'_> {
    /// The problems with this impact that the planner has found.
    pub(super) fn planned(self, impact: Aspect) -> impl Iterator<Item = Problem> {
        let all = self.plan.problems.iter();
        all.filter(move |problem| problem.impact == impact).cloned()
    }
}
