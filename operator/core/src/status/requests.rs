//! User requests (`status.orders`), the administrator's options (`status.options`) and the
//! operator's next steps (`status.next`).

use std::cmp::Reverse;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use standby_api::{NextStep, OptionStatus, OrderOutcome, OrderStatus, StandbyClusterStatus, names};

use super::fields::truncate_text;
use super::inputs::Inputs;
use crate::model::{Action, Moment, saturating_i64};
use crate::plan::{Plan, RequestVerdict};

/// The row that the `stored` status has for the request `name` with this value.
pub(crate) fn stored_row<'a>(
    stored: Option<&'a StandbyClusterStatus>,
    name: &str,
    value: &str,
) -> Option<&'a OrderStatus> {
    let mut rows = stored?.orders.iter();
    rows.find(|row| row.order == name && row.value == value)
}

/// The stored rows merged with the current requests, newest first. A withdrawn request keeps its
/// last row.
pub(super) fn rows(inputs: Inputs<'_>, scrub: Option<&RequestVerdict>) -> Vec<OrderStatus> {
    let mut rows = inputs
        .previous
        .map_or_default(|status| status.orders.clone());
    for verdict in inputs.plan.requests.iter().chain(scrub) {
        let value = truncate_text(&verdict.value);
        let position = rows
            .iter()
            .position(|row| row.order == verdict.name && row.value == value);
        let previous = position.map(|position| rows.remove(position));
        rows.insert(0, row(verdict, value, previous.as_ref(), inputs.moment));
    }
    rows.sort_by_key(|row| Reverse(row.time.0));
    rows.truncate(names::ORDERS_MAX);
    rows
}

fn row(
    verdict: &RequestVerdict,
    value: String,
    previous: Option<&OrderStatus>,
    moment: Moment,
) -> OrderStatus {
    // A one-shot request finishes only once. A fence or a pause can be requested again with the
    // same value.
    if let Some(previous) = previous
        && !standby_api::orders::lasts(&verdict.name)
        && matches!(previous.outcome, OrderOutcome::Done | OrderOutcome::Void)
    {
        return previous.clone();
    }
    let was_accepted = previous.is_some_and(|row| row.outcome == OrderOutcome::Accepted);
    let outcome = match verdict.outcome {
        // The pods that were to be restarted are gone.
        OrderOutcome::Void if was_accepted && verdict.name == "restart" => OrderOutcome::Done,
        outcome => outcome,
    };
    let time = previous
        .filter(|row| row.outcome == outcome)
        .map_or(Time(moment.wall), |row| row.time.clone());
    OrderStatus {
        order: verdict.name.clone(),
        value,
        outcome,
        reason: truncate_text(&verdict.reason),
        time,
    }
}

pub(super) fn options(plan: &Plan) -> Vec<OptionStatus> {
    plan.options
        .iter()
        .map(|option| OptionStatus {
            action: option.action.as_str().to_owned(),
            node: option.node.clone(),
            cost: truncate_text(&option.cost),
            loses_up_to: option.loses_up_to.map(saturating_i64),
            epoch: option.epoch.map(saturating_i64),
            command: option.command.as_deref().map(truncate_text),
        })
        .collect()
}

/// The planned, withheld and deferred steps, apart from telling everyone about the roles.
pub(super) fn next_steps(plan: &Plan) -> Vec<NextStep> {
    let planned = plan
        .actions
        .iter()
        .chain(plan.withheld.iter().flatten())
        .filter(|planned| !planned.action.only_propagates_view())
        .filter(|planned| !matches!(planned.action, Action::LabelPod { .. }))
        .map(|planned| (planned.action.to_string(), &planned.why));
    let deferred = plan
        .deferred
        .iter()
        .map(|step| (step.what.clone(), &step.why));
    planned
        .chain(deferred)
        .map(|(action, why)| NextStep {
            action: truncate_text(&action),
            why: truncate_text(why),
        })
        .take(names::NEXT_MAX)
        .collect()
}
