//! The conditions name a `ResourceQuota` that refuses Services or pods, and clear once it is gone.
//! With only one schedulable host, a cluster is Ready but not Safe. Its copies move apart once the other
//! hosts are schedulable.

use std::collections::BTreeSet;
use std::time::Instant;

use standby_api::reasons::ConditionReason;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::database::{Database, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT, POD_REPLACED_TIMEOUT};
use standby_e2e::load::records::Records;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let [_, b, c] = HOSTS.map(|host| env.cluster.layout.node_name(host));
    api.kubectl(&["cordon", &b, &c]).await?;

    set_quota(env, "requests.cpu=0").await?;
    let began = Instant::now();
    let db = Database::submit(&env.cluster, &env.namespace, &manifest("db")).await?;
    wait_for_refusal(&db, "Ready", "False", "requests.cpu").await?;
    wait_for_refusal(&db, "Stalled", "True", "requests.cpu").await?;
    eprintln!("       stalled after {} ms", began.elapsed().as_millis());

    set_quota(env, "services=0").await?;
    let remove = "kubectl delete service -l standby.dev/cluster=db";
    api.shell(&env.namespace, remove).await?;
    for condition in ["Available", "Ready"] {
        wait_for_refusal(&db, condition, "False", "services=0").await?;
    }

    api.shell(&env.namespace, "kubectl delete quota small")
        .await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    db.wait_for_condition("Stalled", ConditionReason::Progressing)
        .await?;
    let target = db.target().await?;
    let mut records = Records::new(100);
    records.write(&target, 1).await?;

    let conditions = db.status().await?.conditions;
    let safe = conditions
        .iter()
        .find(|condition| condition.type_ == "Safe");
    let single_host = ConditionReason::SingleHost.as_str();
    ensure(
        safe.is_some_and(|condition| {
            condition.status == "False" && condition.reason == single_host
        }),
        || format!("all nodes share a host, but Safe is {safe:?}"),
    )?;

    api.kubectl(&["uncordon", &b, &c]).await?;
    records.write_during(&target, wait_until_apart(&db)).await?;
    for (name, target) in db.targets_of_pods().await? {
        records.expect_copy(&name, &target).await?;
    }
    Ok(())
}

/// Waits until each node has a host of its own, and the cluster can fail over.
pub async fn wait_until_apart(db: &Database<'_>) -> Result<()> {
    db.wait_for_status("a host for each node", POD_REPLACED_TIMEOUT, |status| {
        let healthy = status.nodes.iter().filter(|node| node.healthy);
        let hosts: BTreeSet<_> = healthy.filter_map(|node| node.host.as_ref()).collect();
        (hosts.len() == HOSTS.len())
            .then_some(())
            .ok_or_else(|| format!("{:?}; next: {:?}", status.nodes, status.next))
    })
    .await?;
    db.wait_for_condition("Safe", ConditionReason::CanFailOver)
        .await
}

/// Replaces the namespace's quota, and waits until it is enforced.
pub async fn set_quota(env: &TestEnv, hard: &str) -> Result<()> {
    let commands = format!(
        "kubectl delete quota small --ignore-not-found\n\
         kubectl create quota small --hard={hard}\n\
         kubectl wait quota/small --for=jsonpath='{{.status.used}}'"
    );
    env.cluster
        .api
        .shell(&env.namespace, &commands)
        .await
        .map(drop)
}

pub async fn wait_for_refusal(
    db: &Database<'_>,
    kind: &str,
    value: &str,
    resource: &str,
) -> Result<()> {
    let what = format!("{kind}={value} because of {resource}");
    db.wait_for_status(&what, FAILOVER_TIMEOUT, |status| {
        let found = status
            .conditions
            .iter()
            .find(|condition| condition.type_ == kind);
        let names_quota = found.is_some_and(|condition| {
            condition.status == value
                && condition.reason == ConditionReason::ObjectRefused.as_str()
                && condition.message.contains("quota: small")
                && condition.message.contains(resource)
        });
        names_quota
            .then_some(())
            .ok_or_else(|| format!("{found:?}"))
    })
    .await
}
