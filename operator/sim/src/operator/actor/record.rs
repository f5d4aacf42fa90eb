//! Records a planned view by compare-and-swap on the view that the plan was based on.

use standby_api::StandbyViewSpec;
use standby_core::View;
use standby_operator_core::build::view::merge_losses;
use standby_operator_core::observe::Observation;
use standby_operator_core::plan::{Phase, Plan, Precondition, check_record};

use super::{HOT, Wait};
use crate::api::{Ask, Purpose, Recording};
use crate::world::World;

impl World {
    pub(super) fn superseded(&mut self, which: usize) {
        self.report.superseded += 1;
        if let Some(actor) = &mut self.operators[which].actor {
            actor.wait = Wait::Again;
        }
        self.call(which, Purpose::Again, Ask::ReadView, HOT);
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
            self.broken("rules", format!("a planned view is invalid: {error}"));
        }
        let mut spec = StandbyViewSpec::from(next);
        if let Some(consent) = precondition.approval(next) {
            spec = spec.with_consent(consent);
        }
        let known = &planned.0.losses;
        let losses = merge_losses(known, precondition.loss().map_or(&[], std::slice::from_ref));
        let planned_move = planned.1.phase == Phase::SwitchingOver
            && matches!(precondition, Precondition::View(_));
        let recording = Recording {
            spec,
            losses,
            planned_move,
        };
        if let Some(actor) = &mut self.operators[which].actor {
            actor.wait = Wait::Record(planned);
        }
        let version = found.map(|(_, version)| version);
        self.call(
            which,
            Purpose::Record,
            Ask::WriteView(version, Box::new(recording)),
            HOT,
        );
    }
}
