//! One round of a reconcile pass.

use crate::model::Observation;
use crate::plan::Plan;
use crate::rules::users::applied_users;

/// An observation and the plan made from it. A pass has one round, plus one for each view it tries to record.
#[derive(Debug)]
pub struct Round {
    /// The planner's input.
    pub observation: Observation,
    /// The planner's output.
    pub plan: Plan,
}

impl Round {
    /// The ID of the list of declared users, once they may get their Secrets.
    #[must_use]
    pub fn applied_users(&self) -> Option<u64> {
        applied_users(&self.observation)
    }
}
