//! The self-test names each planted fault, and blames nothing else.

use kube::ResourceExt;
use kube::api::ListParams;
use serde_json::json;
use standby_api::names::{LABEL_CLUSTER, LABEL_INSTANCE, LABEL_RELAY};
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::Result;
use standby_e2e::faults::{self, FaultGuard, Throttle};
use standby_e2e::{images, operator, paths};

use crate::runner::{OPERATORS, TestEnv};
use crate::support::backups::existing;
use crate::support::relays::ready_pod;
use crate::support::selftest::{Report, expect_nothing_left};

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    operator::scale_operator(cluster, 0).await?;
    let expected = [
        ("leftovers", "passed", ""),
        ("webhooks", "passed", ""),
        ("operator", "failed", "no operator"),
        ("cleanup", "passed", ""),
    ];
    Report::of_run(env, &[])
        .await?
        .expect(1, &expected, "skipped")?;

    allow_only_relays_and_replication(env).await?;
    let no_policy = ["--set=relaySidecar.enabled=false"];
    operator::deploy_with(cluster, &paths::chart(), images::TAG, OPERATORS, &no_policy).await?;
    let (report, slow_disk) = tokio::join!(
        Report::of_run(env, &["--client-label=app=shop"]),
        plant_in_scratch_cluster(env)
    );
    operator::deploy(cluster, &paths::chart(), images::TAG, OPERATORS).await?;
    let (slow_node, _guard) = slow_disk?;
    let expected = [
        (
            "endpoints",
            "failed",
            "EndpointSlice planted has the port 2384 instead of 2379",
        ),
        ("sidecar", "warning", "relaySidecar.enabled"),
        ("network-policy", "warning", "reached the replication port"),
        ("disk", "failed", &slow_node),
        ("fallback", "failed", "allow clients egress"),
    ];
    report?.expect(1, &expected, "passed")?;
    expect_nothing_left(env).await
}

/// Blocks the fallback. The open replication port imitates a network that enforces no policy.
async fn allow_only_relays_and_replication(env: &TestEnv) -> Result<()> {
    let with_label = |key| json!({"matchExpressions": [{"key": key, "operator": "Exists"}]});
    let of_clients = json!({
        "podSelector": {"matchLabels": {"app": "shop"}},
        "egress": [
            {"to": [{"podSelector": with_label(LABEL_RELAY)}]},
            {"ports": [{"port": 53, "protocol": "UDP"}, {"port": 5353, "protocol": "UDP"}, {"port": 2380}]},
        ],
    });
    let of_nodes = json!({"podSelector": with_label(LABEL_INSTANCE), "ingress": [{"ports": [{"port": 2380}]}]});
    for (name, spec) in [("clients", of_clients), ("nodes", of_nodes)] {
        let metadata = json!({"name": name, "namespace": env.namespace});
        let policy = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": spec});
        env.cluster.api.apply_text(&policy.to_string()).await?;
    }
    Ok(())
}

/// Adds a slice with a wrong port, and slows the disk of the returned node.
async fn plant_in_scratch_cluster(env: &TestEnv) -> Result<(String, FaultGuard)> {
    let any = existing(env, "unknown");
    let node = ready_pod(&any, &ListParams::default().labels(LABEL_INSTANCE)).await?;
    let service = format!("{}-relay", node.labels()[LABEL_CLUSTER]);
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": "planted", "namespace": env.namespace, "labels": {"kubernetes.io/service-name": service}},
        "addressType": "IPv4",
        "endpoints": [],
        "ports": [{"name": "client", "port": 2384}],
    });
    env.cluster.api.apply_text(&slice.to_string()).await?;
    let pvc = any.pvc(&node).await?;
    let guard = faults::throttle(
        &env.cluster,
        (&node, NODE_CONTAINER),
        &pvc,
        Throttle::WritesPerSecond(10),
    )?;
    Ok((node.name_any(), guard))
}
