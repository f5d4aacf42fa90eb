//! The administrator's steps to promote a lagging replica, shared by the tests of both interfaces.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::json;
use standby_api::OrderOutcome;
use standby_api::names::ANNOTATION_ACCEPT_DATA_LOSS;
use standby_e2e::database::Database;
use standby_e2e::error::Result;
use standby_e2e::faults;
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT};
use standby_e2e::operator::{OPERATOR_CONTAINER, operator_leader};

/// Kubernetes takes up to a minute to remove the pods of a deleted Node, and the operator waits as
/// long again for a recreated pod.
pub const DATA_LOSS_OPTION_TIMEOUT: Duration = Duration::from_mins(4);

/// Promotes the node `name` while the hosts of `primary` and its standby are off, and then powers
/// them on again.
pub async fn promote(db: &Database<'_>, primary: &Pod, name: &str) -> Result<()> {
    let cluster = db.cluster;
    // Restart the operator, so that the one that offers the forced promotion has never reached the
    // in-sync nodes.
    faults::kill_container(
        cluster,
        &operator_leader(cluster).await?,
        OPERATOR_CONTAINER,
    )?;
    confirm_primary_dead(db, primary).await?;
    approve_data_loss(db, name).await?;
    db.wait_for_status("the promotion", FAILOVER_TIMEOUT, |now| {
        let promoted = now.primary.as_deref() == Some(name);
        promoted
            .then_some(())
            .ok_or_else(|| format!("{:?}", now.why))
    })
    .await?;

    // With Strict durability, writes wait for a standby.
    faults::heal(cluster).await
}

/// Approves too small a loss, which is rejected, and then the loss that the status offers.
async fn approve_data_loss(db: &Database<'_>, name: &str) -> Result<()> {
    let offered = db
        .wait_for_status(
            "the acceptDataLoss option",
            DATA_LOSS_OPTION_TIMEOUT,
            |now| {
                let option = now.options.iter().find(|one| {
                    one.action == "acceptDataLoss" && one.node.as_deref() == Some(name)
                });
                option
                    .cloned()
                    .ok_or_else(|| format!("{:?}: {:?}", now.phase, now.options))
            },
        )
        .await?;
    let too_little = approval(db, name, offered.epoch, Some(1));
    db.annotate(ANNOTATION_ACCEPT_DATA_LOSS, &too_little)
        .await?;
    db.wait_for_status(
        "the insufficient approval to be rejected",
        FAILOVER_TIMEOUT,
        |now| {
            let refused = now
                .orders
                .iter()
                .find(|one| one.order == "accept-data-loss");
            match refused {
                Some(one) if one.outcome == OrderOutcome::Refused => Ok(()),
                other => Err(format!("{other:?}")),
            }
        },
    )
    .await?;
    let enough = approval(db, name, offered.epoch, offered.loses_up_to);
    db.annotate(ANNOTATION_ACCEPT_DATA_LOSS, &enough).await
}

/// Confirms that the unreachable primary is dead by deleting its Node. The status offers exactly
/// this command once Kubernetes reports the host as unreachable.
async fn confirm_primary_dead(db: &Database<'_>, primary: &Pod) -> Result<()> {
    let last = Some(primary.name_any());
    let host = primary
        .spec
        .as_ref()
        .and_then(|spec| spec.node_name.as_deref());
    let host = host.unwrap_or_default();
    let offered = format!("kubectl delete node {host}");
    db.wait_for_status(
        "the option to delete the primary's Node",
        CLUSTER_READY_TIMEOUT,
        |now| {
            let mut options = now.options.iter();
            options
                .any(|one| one.node == last && one.command.as_ref() == Some(&offered))
                .then_some(())
                .ok_or_else(|| format!("{:?}: {:?}", now.phase, now.options))
        },
    )
    .await?;
    let api = &db.cluster.api;
    api.kubectl(&["delete", "node", host]).await.map(drop)
}

fn approval(db: &Database<'_>, node: &str, epoch: Option<i64>, up_to: Option<i64>) -> String {
    let cluster = format!("{}/{}", db.namespace, db.name);
    json!({
        "cluster": cluster, "epoch": epoch, "node": node, "losesUpTo": up_to,
        "by": "a test", "why": "both in-sync hosts are lost",
    })
    .to_string()
}
