//! Derives a cluster's [`Situation`] from the recorded view and the nodes' reports.

pub(crate) mod failover;
pub(crate) mod hibernation;
mod replication;
mod site;
mod situation;
pub(crate) mod standby_targets;
mod view_recovery;

use standby_api::reasons::Phase;
use standby_core::View;

pub(crate) use self::situation::{SiteStep, Situation, ViewRecovery};
use crate::health::degraded::is_damaged;
use crate::health::primary::{self, PrimaryHealth};
use crate::model::{Recorded, Start, StartVerdict};
use crate::rules::{Context, restore, start, volume_discard};

/// Assesses the cluster, including which of its volumes must be kept.
pub(crate) fn assess(ctx: Context<'_>) -> Situation {
    let start = start::evaluate(ctx.observation);
    let situation = assess_phase(ctx, &start);
    let primary = ctx.observation.view().map(|view| &view.primary);
    Situation {
        keep_all_volumes: volume_discard::reason_to_keep_all(ctx, situation.phase),
        damaged_primary: primary
            .filter(|node| is_damaged(ctx.observation, node))
            .map(|node| node.name.clone()),
        view_may_be_stale: view_recovery::view_may_be_stale(ctx),
        start,
        ..situation
    }
}

fn assess_phase(ctx: Context<'_>, start: &Start) -> Situation {
    let cluster = &ctx.observation.cluster;
    if cluster.deleting {
        return view_recovery::assess_deletion(ctx);
    }
    match &ctx.observation.recorded {
        Recorded::Unknown => Situation::new(
            Phase::ViewUnknown,
            "the recorded view could not be read yet",
        ),
        _ if cluster.hibernated => hibernation::assess(ctx),
        _ if cluster.sites.is_replica() => site::assess_replica(ctx),
        _ if start.verdict == StartVerdict::Ask => Situation::new(
            Phase::StartBlocked,
            format!("{}: see .status.options", start.why),
        ),
        _ if start.is_undecided() => Situation::new(Phase::Surveying, &start.why),
        _ if let Some(why) = restore::preparation(ctx.observation, start) => {
            Situation::new(Phase::AwaitingNodes, why)
        }
        _ if let Some(situation) = view_recovery::assess_jump(ctx, start) => situation,
        Recorded::Absent => view_recovery::assess_missing_view(ctx, start),
        Recorded::View(view) => view_recovery::assess_stale_view(ctx, view)
            .or_else(|| site::assess_home(ctx, view))
            .unwrap_or_else(|| assess_primary(ctx, view)),
    }
}

fn assess_primary(ctx: Context<'_>, view: &View) -> Situation {
    match primary::evaluate(ctx.observation, view) {
        PrimaryHealth::Healthy => {
            failover::escape_black_hole(ctx, view, replication::assess(ctx, view))
        }
        PrimaryHealth::Adopting { why } => failover::assess_adopting(ctx, view, why),
        PrimaryHealth::Suspected { why } => {
            failover::escape_black_hole(ctx, view, failover::assess_suspected(ctx, view, why))
        }
        PrimaryHealth::SteppedDown { drained } => failover::assess_stepped_down(ctx, view, drained),
        PrimaryHealth::Failed(failure) => failover::assess_failed(ctx, view, failure),
    }
}
