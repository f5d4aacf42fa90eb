//! One round of a reconcile pass.

use crate::model::Observation;
use crate::plan::Plan;

/// An observation and the plan made from it. A pass has one round, plus one for each view it tries to record.
#[derive(Debug)]
pub struct Round {
    /// The planner's input.
    pub observation: Observation,
    /// The planner's output.
    pub plan: Plan,
}
