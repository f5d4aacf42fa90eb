//! The start of a cluster with `spec.bootstrap` or `backup.onCreate`. A pod of its own fills the
//! first node's volume before any node runs, and only a node with that data may lead the first view.
//! The others then become complete as any new node does (V4). Such a cluster starts empty only on the
//! PVC for which the stored status records that there was no archive.

use standby_core::{Epoch, Index};

use super::Context;
use crate::model::{NodeFacts, NodeReport, Recorded};

/// The node whose volume must be filled before the nodes start, if that is still to be done.
pub(crate) fn awaiting_data(ctx: Context<'_>) -> Option<&str> {
    let (name, facts) = first_node(ctx)?;
    let bootstrap = ctx.observation.cluster.bootstrap.as_ref()?;
    let is_filled = facts.is_some_and(|facts| {
        let pvc = facts.pvc.as_ref().filter(|pvc| pvc.is_usable());
        pvc.is_some_and(|pvc| {
            bootstrap.restored_pvc.as_ref() == Some(&pvc.uid) || facts.live().is_some_and(has_data)
        })
    });
    (!is_filled && !starts_empty(ctx)).then_some(name)
}

/// Whether `backup.onCreate` has found no archive for the first node's current PVC.
fn falls_back(ctx: Context<'_>) -> bool {
    let cluster = &ctx.observation.cluster;
    let (Some(bootstrap), Some(first)) = (&cluster.bootstrap, cluster.wanted.first()) else {
        return false;
    };
    let pvc = ctx
        .observation
        .node(first)
        .and_then(|facts| facts.pvc.as_ref());
    pvc.is_some_and(|pvc| pvc.is_usable() && bootstrap.fallback_pvc.as_ref() == Some(&pvc.uid))
}

/// Whether there is nothing to restore, so that the cluster starts empty. Once the cluster has had a
/// view, the store may hold its data, so the record that there was no archive no longer counts.
pub(crate) fn starts_empty(ctx: Context<'_>) -> bool {
    falls_back(ctx) && !had_view(ctx)
}

/// Whether the status, the recorded view or any node shows that the cluster has had a view.
pub(crate) fn had_view(ctx: Context<'_>) -> bool {
    let observation = ctx.observation;
    let bootstrap = observation.cluster.bootstrap.as_ref();
    bootstrap.is_some_and(|bootstrap| bootstrap.had_view)
        || matches!(observation.recorded, Recorded::View(_))
        || observation
            .last_reports()
            .any(|report| report.view.is_some())
        || ctx.tracker.recorded_above(observation, Epoch(0)).is_some()
}

/// The node to restore into, unless the cluster may have newer data than the backup: it has had a
/// view, or it has adopted another node's volume.
pub(crate) fn first_node(ctx: Context<'_>) -> Option<(&str, Option<&NodeFacts>)> {
    let observation = ctx.observation;
    let cluster = &observation.cluster;
    cluster.bootstrap.as_ref()?;
    let first = cluster.wanted.first()?;
    let is_adopted = |(name, facts): (&String, &NodeFacts)| {
        let is_kept = facts.pvc.as_ref().is_some_and(|pvc| !pvc.deleting);
        // A failed restore leaves only the first PVC behind, and a restore spares a used volume.
        name != first && is_kept && !facts.pvc_created_for_cluster
    };
    let may_restore =
        !had_view(ctx) && !cluster.sites.is_replica() && !observation.nodes.iter().any(is_adopted);
    may_restore.then(|| (first.as_str(), observation.node(first)))
}

/// Without a view, only a restore gives a node log entries.
pub(crate) fn has_data(report: &NodeReport) -> bool {
    report.last.index > Index(0)
}

/// Why the first view must wait for a restore, if it must. Without a blocker the first node
/// leads it, once it reports.
pub(crate) fn first_view_blocker(ctx: Context<'_>) -> Option<String> {
    let observation = ctx.observation;
    if observation.cluster.bootstrap.is_none() || starts_empty(ctx) {
        return None;
    }
    if let Some(name) = awaiting_data(ctx) {
        return Some(format!("the data of {name} is being restored"));
    }
    let first = observation.cluster.wanted.first()?;
    let fenced = || format!("only {first} has the restored data, and it is fenced");
    missing_data(ctx).or_else(|| observation.is_fenced(first).then(fenced))
}

/// Explains that the first node is empty although no restore is pending, if it is.
pub(crate) fn missing_data(ctx: Context<'_>) -> Option<String> {
    let first = ctx.observation.cluster.wanted.first()?;
    let is_expected = awaiting_data(ctx).is_some() || starts_empty(ctx);
    if is_expected || has_data(ctx.observation.live_by_name(first)?) {
        return None;
    }
    let fix = match first_node(ctx) {
        Some(_) => "delete its PVC to restore again",
        None => {
            "its other volumes may have newer data, so keep them, and restore into a cluster with \
             another name"
        }
    };
    Some(format!(
        "{first} lacks the data to start with, and the cluster does not start empty: {fix}"
    ))
}
