//! `spec.relay` runs a relay on every host without restarting a node. Each host keeps an endpoint
//! through an update, the relays follow a failover, and removing the field removes every object.

use std::collections::BTreeSet;

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::ListParams;
use serde_json::json;
use standby_api::reasons::RelayReason;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::command::poll_until;
use standby_e2e::database::{Database, NODE_CONTAINER};
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::records::{Reader, Records, position};

use crate::runner::TestEnv;

const NODES: &str =
    "kubectl get pods -l standby.dev/cluster=db -o 'jsonpath={.items[*].metadata.uid}'";
const OBJECTS: &str = "kubectl get daemonsets,pods,services,networkpolicies \
    -l app.kubernetes.io/component=relay -o name";

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let namespace = env.namespace.as_str();
    let restrict = format!(
        "kubectl label namespace {namespace} pod-security.kubernetes.io/enforce=restricted --overwrite"
    );
    api.shell(namespace, &restrict).await?;
    let db = env.database("db").await?;
    let nodes = api.shell(namespace, NODES).await?;

    // A fallback's endpoint would hide a host that has no relay.
    db.patch_spec(&json!({"relay": {"fallback": "Disabled"}}))
        .await?;
    db.wait_for_reason("RelayReady", RelayReason::Running.as_str())
        .await?;
    let mut records = Records::new(100);
    read_on_every_host(&db, &mut records).await?;

    update(&db).await?;
    let now = api.shell(namespace, NODES).await?;
    ensure(now == nodes, || format!("the nodes {nodes} became {now}"))?;

    let epoch = db.status().await?.epoch.unwrap_or_default();
    faults::kill_container(&env.cluster, &db.primary().await?, NODE_CONTAINER)?;
    db.wait_for_failover_after(epoch).await?;
    read_on_every_host(&db, &mut records).await?;

    db.patch_spec(&json!({"relay": null})).await?;
    poll_until(
        "the relay to be removed",
        CLUSTER_READY_TIMEOUT,
        async || match api.shell(namespace, OBJECTS).await {
            Ok(left) if left.trim().is_empty() => Ok(()),
            other => Err(format!("{other:?}")),
        },
    )
    .await?;
    let conditions = db.status().await?.conditions;
    let remains = conditions
        .iter()
        .any(|condition| condition.type_ == "RelayReady");
    ensure(!remains, || format!("RelayReady remains: {conditions:?}"))
}

/// Writes a record, and requires that a client on each host sees it through the relay's Service.
async fn read_on_every_host(db: &Database<'_>, records: &mut Records) -> Result<()> {
    let direct = db.target().await?;
    records.write(&direct, 1).await?;
    let floor = position(&direct).await?;
    let relay = db.target_of("relay").await?;
    for host in HOSTS {
        let namespace = db.cluster.layout.node_name(host);
        let reader = Reader::start(&namespace, relay.clone(), floor).await?;
        reader.finish().await?;
    }
    Ok(())
}

/// Replaces every relay, and requires a ready endpoint on each host throughout.
async fn update(db: &Database<'_>) -> Result<()> {
    let container = json!({"name": "relay", "resources": {"limits": {"memory": "64Mi"}}});
    let template = json!({"spec": {"containers": [container]}});
    db.patch_spec(&json!({"relay": {"podTemplate": template}}))
        .await?;
    let api = &db.cluster.api;
    let of_relay = ListParams::default().labels("kubernetes.io/service-name=db-relay");
    let fewest = poll_until(
        "the relays to be replaced",
        CLUSTER_READY_TIMEOUT,
        async || {
            let slices = api.objects::<EndpointSlice>(&db.namespace);
            let slices = slices
                .list(&of_relay)
                .await
                .map_err(|error| error.to_string())?;
            let endpoints = slices
                .items
                .into_iter()
                .flat_map(|slice| slice.endpoints.unwrap_or_default());
            let hosts: BTreeSet<String> = endpoints
                .filter(|endpoint| {
                    endpoint
                        .conditions
                        .as_ref()
                        .is_some_and(|conditions| conditions.ready == Some(true))
                })
                .filter_map(|endpoint| endpoint.node_name)
                .collect();
            let relays = api.objects::<DaemonSet>(&db.namespace);
            let relay = relays
                .get("db-relay")
                .await
                .map_err(|error| error.to_string())?;
            let status = relay.status.unwrap_or_default();
            let updated = status.updated_number_scheduled == Some(status.desired_number_scheduled);
            let is_done = status.observed_generation == Some(2) && updated;
            (is_done || hosts.len() < HOSTS.len())
                .then_some(hosts)
                .ok_or(format!("{status:?}"))
        },
    )
    .await?;
    ensure(fewest.len() == HOSTS.len(), || {
        format!("only {fewest:?} had a relay during the update")
    })
}
