//! When a volume may be discarded so that its node can resync elsewhere. A volume that may hold the
//! only copy of an acknowledged write is never discarded.
//!
//! Every acknowledged write is on every complete node (V1, V4), and only complete nodes are
//! promoted (V3). Any other volume is therefore redundant, whatever happens to the primary next,
//! provided that the recorded view is current (V10) and its primary lacks no committed entry (V11).
//! Such a volume can still serve a forced promotion, so only one is discarded at a time until the
//! cluster is healthy.

use standby_api::reasons::Phase;
use standby_core::Micros;

use super::context::Context;
use super::{candidates, site, takeover_grace};
use crate::health::connectivity::peer_alive;
use crate::limits;
use crate::model::{NodeReport, PhaseExt};

/// Why no volume may be discarded now. `None` allows discarding those that the view does not need.
pub(crate) fn reason_to_keep_all(ctx: Context<'_>, phase: Phase) -> Option<String> {
    let observation = ctx.observation;
    if phase == Phase::Replica {
        return site::reason_to_keep_all(observation);
    }
    let view = observation.view().filter(|_| phase.has_stable_primary());
    let (Some(view), Some(primary)) = (view, observation.live_primary()) else {
        return Some("no primary is known to be in its role".into());
    };
    let name = &primary.node.name;
    // A node's last report counts even if the node is now unreachable.
    if let Some(report) = observation
        .last_reports()
        .find(|report| report.refuses_view)
    {
        return Some(format!(
            "{} refuses {name}: {}",
            report.node.name, report.refusal
        ));
    }
    if let Some(node) = ctx.tracker.refusing.keys().next() {
        return Some(format!(
            "{node} refused {name} and may hold writes that it lacks"
        ));
    }
    if let Some(why) = takeover_grace::wait_reason(ctx, view) {
        return Some(why);
    }
    let evidence = candidates::rollback_evidence(ctx, view, primary)?;
    Some(format!("{name} lacks acknowledged writes: {evidence}"))
}

/// Another node outside the view that is resyncing or about to, and that must finish before the
/// volume of `name` is discarded. `is_discarded` identifies the volumes that the current plan
/// already deletes.
pub(crate) fn resync_in_progress<'a>(
    ctx: Context<'a>,
    name: &str,
    is_discarded: impl Fn(&str) -> bool,
) -> Option<&'a str> {
    let observation = ctx.observation;
    let primary = observation.live_primary()?;
    observation
        .cluster
        .wanted
        .iter()
        .map(String::as_str)
        .filter(|other| *other != name && !observation.view_needs(other))
        .filter(|other| !observation.is_fenced(other))
        .find(|other| is_discarded(other) || is_expected_in_sync(ctx, primary, other))
}

/// Whether the node `name` can be expected to be in sync soon.
fn is_expected_in_sync(ctx: Context<'_>, primary: &NodeReport, name: &str) -> bool {
    let Some(facts) = ctx.observation.node(name) else {
        return true;
    };
    let host_down = facts.host_downtime(ctx.now) > Micros(0);
    let Some(pod) = facts.active_pod() else {
        // Its PVC, its pod or both are being recreated.
        return !host_down || facts.pvc.as_ref().is_none_or(|pvc| pvc.deleting);
    };
    let is_replicating = facts.report.as_ref().is_some_and(|report| {
        let peer = primary.peer(&report.node);
        !report.refuses() && peer.is_some_and(|peer| peer_alive(ctx.observation, peer))
    });
    // A pod that never starts working must not block the others forever.
    let is_new = ctx.is_within(pod.since, limits::POD_STUCK_MS);
    facts.is_active()
        && (is_replicating || ((is_new || was_replicating_recently(ctx, name)) && !host_down))
}

/// Whether the primary reached the node so recently that it may just be reconnecting or restarting.
fn was_replicating_recently(ctx: Context<'_>, name: &str) -> bool {
    ctx.tracker.catching_up.get(name).is_some_and(|contact| {
        // The total time is bounded too: a resync that keeps failing must not block the replacement
        // of a dead node forever.
        ctx.is_within(contact.last, limits::POD_STUCK_MS)
            && ctx.is_within(contact.first, limits::RESYNC_GRACE_MS)
    })
}
