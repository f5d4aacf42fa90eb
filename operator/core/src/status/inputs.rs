//! The inputs from which a status is built.

use standby_api::StandbyClusterStatus;

use crate::model::{Moment, Observation};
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
