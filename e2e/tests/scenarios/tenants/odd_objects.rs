//! A pod template of 600 kB, and times that Kubernetes accepts and `jiff` does not. No operator crashes,
//! and a cluster that has such a time fails over.

use serde_json::json;
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::operator::{OPERATOR_NAMESPACE, operator_pods, scale_operator};

use crate::runner::{OPERATORS, TestEnv};
use crate::support::tenants::{create_with_template, expect_no_restarts, wait_until_stalled};

const LAST_SECOND: &str = "9999-12-31T23:59:59Z";

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let namespace = &env.namespace;
    let mut fixture = env.fixture().await?;
    for (name, volumes, problem) in [
        (
            "huge",
            200_000,
            "spec.podTemplate brings the object to more than",
        ),
        (
            "large",
            10_000,
            "spec.podTemplate has a list of 10000 entries; the limit is 256",
        ),
    ] {
        let template = json!({"spec": {"volumes": vec![json!({}); volumes]}});
        create_with_template(env, name, &template).await?;
        wait_until_stalled(env, name, "Invalid", &[problem]).await?;
    }

    // The harness cannot parse these objects either, so the times are there only during the restart.
    let set_times = async |time: &str| {
        let entry = json!({"manager": "other", "operation": "Update", "apiVersion": "API", "time": time,
            "fieldsType": "FieldsV1", "fieldsV1": {"f:metadata": {"f:labels": {"f:other": {}}}}});
        let patch = json!({"metadata": {"managedFields": [entry]}}).to_string();
        for (object, api) in [
            ("standbycluster/db", "standby.dev/v1alpha1"),
            ("pod/db-1", "v1"),
            ("pvc/db-2", "v1"),
        ] {
            let patch = format!(
                "kubectl patch {object} --type merge --patch '{}'",
                patch.replace("API", api)
            );
            cluster.api.shell(namespace, &patch).await?;
        }
        Result::Ok(())
    };
    set_times(LAST_SECOND).await?;
    scale_operator(cluster, 0).await?;
    scale_operator(cluster, OPERATORS).await?;
    fixture.mark_fault();
    faults::kill_container(cluster, &fixture.primary, NODE_CONTAINER)?;
    fixture
        .wait_for_writes("primary killed beside odd objects")
        .await?;
    set_times("2026-01-01T00:00:00Z").await?;
    fixture.wait_for_failover().await?;

    let logs = "kubectl logs --tail=-1 --selector app.kubernetes.io/component=operator";
    let logs = cluster.api.shell(OPERATOR_NAMESPACE, logs).await?;
    ensure(
        logs.contains(&format!("the time {LAST_SECOND} is out of range")),
        || "no operator has reported the time".to_owned(),
    )?;
    expect_no_restarts(&operator_pods(cluster).await?)?;
    cluster
        .api
        .shell(namespace, "kubectl delete standbycluster huge large")
        .await?;
    fixture.finish().await.map(drop)
}
