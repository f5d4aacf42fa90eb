//! Waits for a restored cluster, and reads the operator's verdict from its status.

use std::time::Duration;

use kube::ResourceExt as _;
use standby_api::backup::CONDITION_RESTORED;
use standby_api::reasons::{BackupReason, ConditionReason, Phase};
use standby_api::{OrderOutcome, StandbyCluster, names};

use super::checks::request;
use crate::client::ApiClient;
use crate::client::apply::poll;
use crate::cluster::{condition, true_condition};
use crate::document::OutcomeDocument;
use crate::error::Result;
use crate::request::Progress;

/// Waits until the cluster is ready, its restore has failed or the operator asks for a choice. Returns
/// the cluster with that outcome.
pub(crate) async fn wait(
    client: &ApiClient,
    name: &str,
    timeout: Duration,
) -> Result<(StandbyCluster, OutcomeDocument)> {
    let evaluate = |cluster: &StandbyCluster| {
        outcome(cluster).unwrap_or_else(|| {
            let why = (cluster.status.as_ref()).and_then(|status| status.why.as_deref());
            Progress::Pending(why.unwrap_or("waiting for the operator").to_owned())
        })
    };
    let namespace = &client.namespace;
    poll(client, namespace, name, "restore", timeout, evaluate).await
}

fn outcome(cluster: &StandbyCluster) -> Option<Progress> {
    let status = cluster.status.as_ref()?;
    if let Some(stalled) = true_condition(status, names::CONDITION_STALLED) {
        if stalled.reason == Phase::StartBlocked.as_str() {
            return Some(Progress::Finished(OutcomeDocument {
                outcome: OrderOutcome::Refused,
                reason: stalled.message.clone(),
                time: None,
                options: status.options.clone(),
            }));
        }
        let final_reasons = [
            BackupReason::RestoreFailed.as_str(),
            ConditionReason::Invalid.as_str(),
        ];
        if final_reasons.contains(&stalled.reason.as_str()) {
            return Some(Progress::inferred(OrderOutcome::Refused, &stalled.message));
        }
    }
    let restored = condition(status, CONDITION_RESTORED)?;
    let message = if restored.status == "True" {
        &restored.message
    } else if restored.reason != BackupReason::NotRestored.as_str() {
        return None;
    } else if asks_for_newest_data(cluster) {
        "the retained volumes had every write, so no backup was needed"
    } else {
        return Some(Progress::inferred(OrderOutcome::Refused, &restored.message));
    };
    true_condition(status, names::CONDITION_READY)?;
    Some(Progress::inferred(OrderOutcome::Done, message))
}

/// Whether the cluster asks for the newest data of its own name, and no user has chosen other data.
fn asks_for_newest_data(cluster: &StandbyCluster) -> bool {
    let metadata = &cluster.metadata;
    let is_chosen = cluster
        .annotations()
        .contains_key(names::ANNOTATION_START_FROM);
    !is_chosen
        && request(cluster).is_some_and(|request| {
            (request.name == metadata.name && request.namespace == metadata.namespace)
                && request.target.is_none()
                && request.cluster_id.is_none()
                && request.history.is_none()
        })
}
