//! Records a planned view by compare-and-swap on the view that the plan was based on.

use standby_api::StandbyViewSpec;
use standby_core::View;
use standby_operator_core::build::view::merge_losses;
use standby_operator_core::observe::Observation;
use standby_operator_core::plan::{Phase, Plan, Precondition, check_record};

use super::{HOT, Wait};
use crate::api::{ApiRequest, Purpose, ViewWrite};
use crate::invariants::Invariant;
use crate::world::World;

impl World {
    pub(super) fn superseded(&mut self, which: usize) {
        self.report.superseded += 1;
        if let Some(actor) = &mut self.operators[which].actor {
            actor.wait = Wait::Reread;
        }
        self.call(which, Purpose::Reread, ApiRequest::ReadView, HOT);
    }

    /// Writes the planned view if `found` is still the view it was based on.
    pub(super) fn compare(
        &mut self,
        which: usize,
        planned: Box<(Observation, Plan)>,
        found: Option<(View, u64)>,
    ) {
        let (next, precondition) = planned.1.view_to_record().expect("it was planned");
        let recorded = found.as_ref().map(|(view, _)| view);
        if !precondition.holds(recorded) {
            return self.superseded(which);
        }
        if let Err(error) = check_record(precondition, next) {
            self.violated(
                Invariant::ViewsAreValid,
                format!("a planned view is invalid: {error}"),
            );
        }
        let mut spec = StandbyViewSpec::from(next);
        if let Some(approval) = precondition.approval(next) {
            spec = spec.with_consent(approval);
        }
        let known = &planned.0.losses;
        let losses = merge_losses(known, precondition.loss().map_or(&[], std::slice::from_ref));
        let is_switchover = planned.1.phase == Phase::SwitchingOver
            && matches!(precondition, Precondition::View(_));
        let write = ViewWrite {
            spec,
            losses,
            is_switchover,
        };
        if let Some(actor) = &mut self.operators[which].actor {
            actor.wait = Wait::Record(planned);
        }
        let version = found.map(|(_, version)| version);
        self.call(
            which,
            Purpose::Record,
            ApiRequest::WriteView(version, Box::new(write)),
            HOT,
        );
    }
}
