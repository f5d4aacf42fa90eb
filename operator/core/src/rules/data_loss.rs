//! Validates the administrator's approvals: to promote a node that may lack acknowledged writes, or
//! to recover a lost view while some nodes are unreachable (V10). The API server checks them again
//! on the write.

use std::cmp::Reverse;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use standby_api::{DataLoss, names};
use standby_core::{Index, NodeId, View};

use super::context::Context;
use super::switchover::check_target;
use crate::limits;
use crate::model::{NodeReport, Observation, saturating_i64};
use crate::spec::requests::{DataLossApproval, RecoveryApproval};

/// A forced promotion that the administrator has approved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ApprovedLoss {
    /// The node to promote.
    pub node: NodeId,
    /// The permanent record, stored with the view.
    pub record: DataLoss,
}

impl ApprovedLoss {
    /// The highest index that may be lost.
    pub(crate) fn up_to(&self) -> Index {
        let up_to = self.record.loses_up_to.unwrap_or_default();
        Index(u64::try_from(up_to).unwrap_or_default())
    }
}

/// The highest index that may have been acknowledged, going by every report that this operator has
/// seen.
pub(crate) fn highest_at_risk(ctx: Context<'_>, view: &View) -> Index {
    ctx.observation
        .last_reports()
        .map(|report| report.highest_possibly_acknowledged(view))
        .fold(ctx.tracker.highest_acknowledged, Index::max)
}

/// Whether the node has every acknowledged write, as far as is known.
pub(crate) fn is_in_sync(ctx: Context<'_>, view: &View, report: &NodeReport) -> bool {
    view.complete.contains(&report.node)
        && ctx.tracker.committed.missing_from(view, report).is_none()
}

/// Whether a node reports now whose log is known to hold every acknowledged write, so that
/// [`highest_at_risk`] is an upper bound. Writes may have continued after an earlier report, and a
/// restarted node may have lost those that the operator never saw.
pub(crate) fn has_witness(ctx: Context<'_>, view: &View) -> bool {
    ctx.observation.live_reports().any(|report| {
        is_in_sync(ctx, view, report)
            && !report.refuses_own_volume()
            && !report.log_may_be_truncated(view)
    })
}

/// `<namespace>/<name>`, the form in which an approval must name the cluster.
pub(crate) fn qualified_name(observation: &Observation) -> String {
    let cluster = &observation.cluster;
    format!("{}/{}", cluster.namespace, cluster.name)
}

/// The nodes that could be promoted with data loss, smallest loss first.
pub(crate) fn forced_candidates<'a>(ctx: Context<'a>, view: &View) -> Vec<&'a NodeReport> {
    let mut reports: Vec<&NodeReport> = ctx
        .observation
        .live_reports()
        .filter(|report| !is_in_sync(ctx, view, report))
        .filter(|report| check_target(ctx.observation, view, &report.node.name).is_ok())
        .collect();
    reports.sort_by_key(|report| (Reverse(report.last), &report.node));
    reports
}

/// The forced promotion, if the cluster carries a data-loss approval that is valid now.
pub(crate) fn approved_loss(ctx: Context<'_>, view: &View) -> Option<ApprovedLoss> {
    let approval = ctx.observation.cluster.requests.accept_data_loss.as_ref()?;
    check_loss_approval(ctx, view, approval).ok()
}

/// Validates a data-loss approval. Whether a forced promotion is needed is up to the caller.
pub(crate) fn check_loss_approval(
    ctx: Context<'_>,
    view: &View,
    approval: &DataLossApproval,
) -> Result<ApprovedLoss, String> {
    let observation = ctx.observation;
    let name = &approval.node;
    let epoch = view.epoch;
    check_cluster(observation, &approval.cluster)?;
    if approval.epoch != epoch.0 {
        return Err(format!(
            "epoch must be the recorded one, {epoch}, was {}",
            approval.epoch
        ));
    }
    check_history_capacity(observation, 1)?;
    let needs_no_approval = view.complete.iter().any(|node| {
        node.name == *name
            && observation
                .live_by_name(name)
                .is_none_or(|report| report.node == *node && is_in_sync(ctx, view, report))
    });
    if needs_no_approval {
        return Err(format!(
            "{name} has every acknowledged write: use {}={name}@{epoch}",
            names::ANNOTATION_PROMOTE
        ));
    }
    let report = check_target(observation, view, name)?;
    let at_risk = highest_at_risk(ctx, view);
    if approval.up_to() < at_risk {
        return Err(format!(
            "losesUpTo must be at least {at_risk}, the highest entry that may be lost, was {}",
            approval.loses_up_to
        ));
    }
    let max = at_risk.0.saturating_add(limits::LOSS_BEYOND_KNOWN_MAX);
    if approval.loses_up_to > max {
        return Err(format!(
            "losesUpTo must be at most {max}, far more than is known to exist, was {}",
            approval.loses_up_to
        ));
    }
    Ok(ApprovedLoss {
        node: report.node.clone(),
        record: DataLoss {
            epoch: saturating_i64(epoch.next().0),
            node: name.clone(),
            from: saturating_i64(report.last.index.0),
            loses_up_to: Some(saturating_i64(approval.loses_up_to)),
            by: approval.by.clone(),
            why: approval.why.clone(),
            time: Time(observation.wall),
        },
    })
}

/// Validates a recovery approval against `highest`, the highest view that nodes report. `at_risk`
/// is set if no promotable node has every acknowledged write.
pub(crate) fn check_recovery_approval(
    observation: &Observation,
    approval: &RecoveryApproval,
    highest: &View,
    at_risk: Option<Index>,
) -> Result<(), String> {
    check_cluster(observation, &approval.cluster)?;
    if approval.epoch != highest.epoch.0 {
        return Err(format!(
            "epoch must be {}, the highest that nodes report, was {}",
            highest.epoch, approval.epoch
        ));
    }
    if let Some(at_risk) = at_risk
        && approval
            .loses_up_to
            .is_none_or(|approved| approved < at_risk.0)
    {
        let approved = approval
            .loses_up_to
            .map_or_else(|| "not set".to_owned(), |approved| approved.to_string());
        return Err(format!(
            "losesUpTo must be at least {at_risk}, the highest entry that may be lost, because no \
             node known to have every write acknowledged in epoch {} can be promoted; it was \
             {approved}",
            highest.epoch
        ));
    }
    check_history_capacity(observation, 1)
}

pub(super) fn check_cluster(observation: &Observation, named: &str) -> Result<(), String> {
    let cluster = qualified_name(observation);
    if named != cluster {
        return Err(format!("cluster must be {cluster:?}, was {named:?}"));
    }
    Ok(())
}

/// Loss records are never dropped, so no further approval is accepted once the list is full.
pub(super) fn check_history_capacity(observation: &Observation, new: usize) -> Result<(), String> {
    if observation.losses.len() + new > names::LOSSES_MAX {
        return Err(format!(
            "{} losses are already recorded, and records are never dropped: keep the volumes, and \
             move the data to a new cluster",
            observation.losses.len()
        ));
    }
    Ok(())
}

/// The permanent record of an approved recovery that results in the view `next`. Entries up to
/// `at_least` count as lost.
pub(crate) fn recovery_record(
    ctx: Context<'_>,
    approval: &RecoveryApproval,
    next: &View,
    at_least: Index,
) -> DataLoss {
    let primary = ctx.observation.live(&next.primary);
    DataLoss {
        epoch: saturating_i64(next.epoch.0),
        node: next.primary.name.clone(),
        from: saturating_i64(primary.map_or(0, |report| report.last.index.0)),
        // What the unreachable nodes acknowledged is unknown. `loss_summary` adds a margin for it.
        loses_up_to: Some(saturating_i64(highest_at_risk(ctx, next).max(at_least).0)),
        by: approval.by.clone(),
        why: approval.why.clone(),
        time: Time(ctx.observation.wall),
    }
}
