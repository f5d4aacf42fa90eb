//! The options of a new cluster that does not know what to start from.

use standby_api::names;

use super::option::{ManualAction, ManualOption, annotate_command};
use crate::model::{Offer, Start, StartVerdict};
use crate::rules::Context;
use crate::spec::requests::StartChoice;

/// One option for each offer. A survey that is merely under way has a minute to finish first.
pub(super) fn start_options(ctx: Context<'_>, start: &Start) -> Vec<ManualOption> {
    let outage = ctx.tracker.outage.as_ref();
    if start.verdict == StartVerdict::Wait
        && !outage.is_some_and(|outage| outage.is_stalled(ctx.now))
    {
        return Vec::new();
    }
    let option = |Offer { candidate, cost }: &Offer| {
        let uid = ctx.observation.cluster.start.uid.clone();
        let choice = candidate
            .clone()
            .map(|candidate| StartChoice { candidate, uid }.to_string());
        let command = choice
            .map(|choice| annotate_command(ctx.observation, names::ANNOTATION_START_FROM, &choice));
        ManualOption::new(ManualAction::Start, None, cost).with_command(command)
    };
    start.offers.iter().map(option).collect()
}
