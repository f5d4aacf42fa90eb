//! The grace period after an operator takes over. The recorded view may have been restored from a
//! backup, so nodes get time to report a later one (V10).

use standby_core::{Micros, View};

use super::context::Context;
use crate::limits;
use crate::model::NodeFacts;

/// How long to wait for reports after first observing `view`.
pub(crate) fn duration(ctx: Context<'_>, view: &View) -> Micros {
    let epoch = Some(view.epoch);
    if ctx.tracker.recorded_epoch == epoch {
        Micros(0)
    } else if ctx.tracker.confirmed_epoch == epoch {
        // Capped at the detection time, so that it adds no delay to a failover caused by silence.
        let limit = Micros::from_millis(limits::TAKEOVER_GRACE_CONFIRMED_MS);
        limit.min(ctx.observation.cluster.thresholds.silence_max)
    } else {
        Micros::from_millis(limits::TAKEOVER_GRACE_MS)
    }
}

/// The nodes that may still report a view later than `view`. Empty once the grace period is over.
pub(crate) fn pending_nodes<'a>(ctx: Context<'a>, view: &View) -> Vec<&'a str> {
    if ctx.tracker.timers.in_epoch.elapsed(ctx.now) >= duration(ctx, view) {
        return Vec::new();
    }
    // This includes nodes above `spec.instances`, which may hold writes that no other node has
    // (V11).
    ctx.observation
        .nodes
        .iter()
        .filter(|(_, facts)| may_report_soon(facts))
        .map(|(name, _)| name.as_str())
        .collect()
}

/// Names the [`pending_nodes`] in a sentence, if there are any.
pub(crate) fn wait_reason(ctx: Context<'_>, view: &View) -> Option<String> {
    let pending = pending_nodes(ctx, view);
    (!pending.is_empty()).then(|| format!("{} may still report a later view", pending.join(", ")))
}

/// Whether a node has not reported yet but may do so shortly.
///
/// A terminated container does not rule that out, since the kubelet's status may date from before
/// an API server outage. Nor does a refused connection: a starting node opens its ports only after
/// reading its log.
fn may_report_soon(facts: &NodeFacts) -> bool {
    facts.report.is_none() && facts.pod.as_ref().is_some_and(|pod| !pod.finished)
}
