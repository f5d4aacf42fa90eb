//! The conditions `ServiceRefused` and `RelayReady`.

use standby_api::reasons::ConditionReason;

use super::inputs::Inputs;
use super::problem::{Aspect, Problems};
use super::relay;
use crate::tracker::Route;

pub(super) fn report(inputs: Inputs<'_>, problems: &mut Problems) {
    // A refusal of `NAME-nodes` shows in both, because the relay finds the nodes through their names.
    let refused = |aspect: Aspect, route| {
        let refusals = &inputs.tracker.refusals;
        let refusal = refusals
            .of_route(route)
            .or(refusals.of_route(Route::NodeNames))?;
        Some(aspect.problem(ConditionReason::ObjectRefused, &refusal.message))
    };
    problems
        .list
        .extend(refused(Aspect::Services, Route::Forwarding));
    let Some(facts) = &inputs.observation.cluster.relay else {
        return;
    };
    if let Some(problem) = refused(Aspect::Relay, Route::Relay) {
        return problems.list.push(problem);
    }
    problems.set(Aspect::Relay, relay::state(inputs, facts));
}
