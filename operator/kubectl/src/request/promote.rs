//! Manual promotion and view recovery, including data-loss approvals. The extent of a possible loss
//! always comes from the operator's `status.options`.

use kube::ResourceExt;
use serde::Serialize;
use standby_api::{OptionStatus, Promotion, StandbyCluster, StandbyClusterStatus, names};

use super::{Approval, Change, DataLossApproval, Goal, active_status, epoch, node_status};
use crate::cluster::{full_name, group_of, refused, replica_status, true_condition};
use crate::error::{Error, Result};

/// Maximum length of `--reason` in characters, so that the whole approval fits in the status.
pub const REASON_LENGTH_MAX: usize = 500;
/// The option to promote a node that may be missing acknowledged writes.
const ACTION_LOSS: &str = "acceptDataLoss";
/// The option to promote an in-sync node.
const ACTION_PROMOTE: &str = "promote";
/// The option to unfence a node.
const ACTION_UNFENCE: &str = "unfence";
/// The option to recover a lost view.
const ACTION_RECOVERY: &str = "acceptRecovery";

/// The hint for a request that the operator does not offer.
const SEE_OPTIONS: &str = "`kubectl standby status` lists the available options";

/// The value of `standby.dev/accept-data-loss`, or without a node, of `standby.dev/accept-recovery`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ApprovalAnnotation<'a> {
    cluster: &'a str,
    epoch: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    loses_up_to: Option<i64>,
    by: &'a str,
    why: &'a str,
}

/// Promotes a node that has every acknowledged write.
pub(super) fn promote(cluster: &StandbyCluster, node: &str) -> Result<Change> {
    let status = active_status(cluster, "changed")?;
    check_may_take_over(cluster, Some(node))?;
    let row = node_status(cluster, status, node)?;
    let offered = option(status, ACTION_PROMOTE, Some(node));
    if status.primary.as_deref() == Some(node) && offered.is_none() {
        let message = format!("{node} is already the primary");
        return Ok(Change::new("promote", message, Goal::Nothing));
    }
    if !row.promotable && offered.is_none() {
        return Err(refusal(cluster, status, node, &row.promotable_reason));
    }
    if offered.is_none() && true_condition(status, names::CONDITION_AVAILABLE).is_some() {
        let why = "the primary is accepting writes, so no promotion is needed".to_owned();
        let suggestion = format!(
            "for a switchover, run: kubectl standby -n {} switchover {} --to {node}",
            cluster.namespace().unwrap_or_default(),
            cluster.name_any(),
        );
        return Err(refused(why, suggestion));
    }
    let epoch = request_epoch(cluster, status, offered)?;
    let value = format!("{node}@{epoch}");
    let message = format!("promoting {node} without data loss (requested in epoch {epoch})");
    let change = Change::request("promote", message, names::ANNOTATION_PROMOTE, value);
    Ok(match offered {
        Some(option) => change.note(option.cost.clone()),
        None => change,
    })
}

/// Refuses a replica cluster, and a node of a group that never takes over.
pub(super) fn check_may_take_over(cluster: &StandbyCluster, node: Option<&str>) -> Result<()> {
    if replica_status(cluster).is_some() {
        let why = format!(
            "{} is a replica cluster and has no primary",
            full_name(cluster)
        );
        let suggestion = "`kubectl standby promote-site` makes it the home site";
        return Err(refused(why, suggestion));
    }
    match node.and_then(|node| Some((node, group_of(cluster, node)?))) {
        Some((node, (group, Promotion::Never))) => {
            let why = format!(
                "{node} never takes over, even with a data-loss approval: its replica group \
                 {group} has promotion: Never"
            );
            let suggestion = "`kubectl standby why` shows which nodes could take over";
            Err(refused(why, suggestion))
        }
        _ => Ok(()),
    }
}

/// Explains why a node cannot be promoted and, if the operator offers it, how to force the
/// promotion.
fn refusal(
    cluster: &StandbyCluster,
    status: &StandbyClusterStatus,
    node: &str,
    reason: &str,
) -> Error {
    let Some(option) = option(status, ACTION_LOSS, Some(node)) else {
        let why = format!("{node} cannot be promoted now: {reason}");
        let suggestion = if status.options.is_empty() {
            "no manual intervention is needed; `kubectl standby why` shows which nodes could \
             take over"
        } else {
            SEE_OPTIONS
        };
        return refused(why, suggestion);
    };
    let command = command(&full_name(cluster), option).unwrap_or_default();
    let why = format!(
        "{node} cannot be promoted without a data-loss approval ({reason}). Cost: {}",
        option.cost
    );
    refused(why, format!("to accept the loss, run: {command}"))
}

/// The plugin command that performs `option` on the cluster `NAMESPACE/NAME`, if there is one.
#[must_use]
pub fn command(cluster: &str, option: &OptionStatus) -> Option<String> {
    let node = option.node.as_deref();
    let arguments = match (option.action.as_str(), node) {
        (ACTION_PROMOTE, Some(node)) => format!("promote {cluster} {node}"),
        (ACTION_UNFENCE, Some(node)) => format!("unfence {cluster} {node}"),
        (ACTION_LOSS, Some(node)) => {
            let index = option.loses_up_to.map(|index| index.to_string());
            format!(
                "promote {cluster} {node} --accept-data-loss --loses-up-to {} --cluster {cluster} \
                 --reason TEXT",
                index.as_deref().unwrap_or("INDEX")
            )
        }
        (ACTION_RECOVERY, _) => {
            let index = option.loses_up_to;
            let loss = index.map_or_else(String::new, |index| format!(" --loses-up-to {index}"));
            format!("recover {cluster}{loss} --cluster {cluster} --reason TEXT")
        }
        _ => return None,
    };
    Some(format!("kubectl standby {arguments}"))
}

/// Promotes a node that may be missing acknowledged writes.
pub(super) fn promote_with_loss(
    cluster: &StandbyCluster,
    node: &str,
    loss: &DataLossApproval,
) -> Result<Change> {
    check_approval(cluster, &loss.approval)?;
    let status = active_status(cluster, "changed")?;
    check_may_take_over(cluster, Some(node))?;
    let row = node_status(cluster, status, node)?;
    if row.promotable {
        let why = format!("{node} can be promoted without data loss");
        return Err(refused(why, "omit --accept-data-loss"));
    }
    let Some(option) = option(status, ACTION_LOSS, Some(node)) else {
        let why = format!(
            "the operator does not offer a forced promotion of {node} now ({})",
            row.promotable_reason
        );
        return Err(refused(why, SEE_OPTIONS));
    };
    check_accepted_index(option, Some(loss.loses_up_to))?;
    let epoch = request_epoch(cluster, status, Some(option))?;
    let value = serde_json::to_string(&ApprovalAnnotation {
        cluster: &full_name(cluster),
        epoch,
        node: Some(node),
        loses_up_to: Some(loss.loses_up_to),
        by: &loss.approval.by,
        why: &loss.approval.reason,
    })?;
    let message = format!("promoting {node}; the writes it is missing will be lost");
    let annotation = names::ANNOTATION_ACCEPT_DATA_LOSS;
    let mut change = Change::request("promote", message, annotation, value).note(&option.cost);
    if option.loses_up_to.is_none() {
        change = change.note("the extent of the loss is unknown");
    }
    Ok(change.note_approval(&loss.approval))
}

/// Checks that the accepted index covers everything that may be lost.
fn check_accepted_index(option: &OptionStatus, accepted: Option<i64>) -> Result<()> {
    let Some(required) = option.loses_up_to else {
        return Ok(());
    };
    if accepted.is_some_and(|accepted| accepted >= required) {
        return Ok(());
    }
    let was = accepted.map_or_else(|| "not given".to_owned(), |index| index.to_string());
    let why = format!(
        "--loses-up-to must be at least {required}, was {was}: {}",
        option.cost
    );
    let suggestion = format!("to accept the loss, pass --loses-up-to {required}");
    Err(refused(why, suggestion))
}

/// Recovers a lost view.
pub(super) fn recover(
    cluster: &StandbyCluster,
    approval: &Approval,
    loses_up_to: Option<i64>,
) -> Result<Change> {
    check_approval(cluster, approval)?;
    let status = active_status(cluster, "recovered")?;
    let Some(option) = option(status, ACTION_RECOVERY, None) else {
        let why = "no lost view is waiting for approval".to_owned();
        return Err(refused(why, SEE_OPTIONS));
    };
    check_accepted_index(option, loses_up_to)?;
    let epoch = request_epoch(cluster, status, Some(option))?;
    let value = serde_json::to_string(&ApprovalAnnotation {
        cluster: &full_name(cluster),
        epoch,
        node: None,
        loses_up_to,
        by: &approval.by,
        why: &approval.reason,
    })?;
    let message = format!("recovering the view above epoch {epoch}");
    let change = Change::request("recover", message, names::ANNOTATION_ACCEPT_RECOVERY, value);
    Ok(change.note(&option.cost).note_approval(approval))
}

/// Checks that the user typed this cluster's full name.
pub(crate) fn check_confirmation(cluster: &StandbyCluster, confirm: &str) -> Result<()> {
    let expected = full_name(cluster);
    if confirm != expected {
        let why = format!("--cluster must match the target cluster {expected}, was {confirm}");
        return Err(refused(why, "check that this is the intended cluster"));
    }
    Ok(())
}

/// Checks that the approval names this cluster and gives a reason.
pub(super) fn check_approval(cluster: &StandbyCluster, approval: &Approval) -> Result<()> {
    check_confirmation(cluster, &approval.confirm)?;
    let length = approval.reason.trim().chars().count();
    if length == 0 || length > REASON_LENGTH_MAX {
        return Err(Error::Usage(format!(
            "--reason must have 1 to {REASON_LENGTH_MAX} characters, has {length}"
        )));
    }
    Ok(())
}

/// The epoch that a request must name: that of the operator's option, or else the recorded one.
fn request_epoch(
    cluster: &StandbyCluster,
    status: &StandbyClusterStatus,
    option: Option<&OptionStatus>,
) -> Result<i64> {
    option
        .and_then(|option| option.epoch)
        .map_or_else(|| epoch(cluster, status), Ok)
}

fn option<'a>(
    status: &'a StandbyClusterStatus,
    action: &str,
    node: Option<&str>,
) -> Option<&'a OptionStatus> {
    status.options.iter().find(|option| {
        option.action == action && (node.is_none() || option.node.as_deref() == node)
    })
}
